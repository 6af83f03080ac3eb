//! The file with the shared values of a node, beside `nodes.conf`. Only its owner may read it, because it has passwords.
//!
//! The file is a sequence of RESP arrays:
//!
//! | words | content |
//! |---|---|
//! | `cairn-shared`, `1`, key | the format, and the key of this node |
//! | `entry`, name, version, value | see `Entry::words` |
//! | `line`, name, hash | a line of the configuration at the last start |
//! | `written`, name, hash | a line that CONFIG REWRITE or ACL SAVE has written since |

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use crate::acl::password;
use crate::acl::user::DEFAULT_NAME;
use crate::base::random;
use crate::cluster::shared::{Entry, Kind, Name, Value};
use crate::config::{Config, find_directive};
use crate::engine::cluster::shared::{Lines, Shared};
use crate::log::disk::Disk;
use crate::log::pending_file;
use crate::resp::parser::parse_arrays;
use crate::resp::write_command;

const SIGNATURE: &[u8] = b"cairn-shared";
const FORMAT: &[u8] = b"1";
const KEY_BYTES: usize = 32;
/// The rules of a default user that no line restricts.
const OPEN_RULES: [&str; 6] = ["on", "sanitize-payload", "~*", "&*", "alldbs", "+@all"];

fn path(config: &Config) -> PathBuf {
    let mut path = config.cluster_config_file.as_path().as_os_str().to_owned();
    path.push(".shared");
    path.into()
}

pub fn encode(shared: &Shared) -> Vec<u8> {
    let mut out = Vec::new();
    write_command(&mut out, &[SIGNATURE, FORMAT, shared.node_key.as_bytes()]);
    for entry in shared.values.all().filter(|entry| !entry.name.is(Kind::Script)) {
        let [name, version, value] = entry.words();
        write_command(&mut out, &[&b"entry"[..], &name, &version, &value]);
    }
    for (name, value) in &shared.file_lines {
        write_command(&mut out, &[&b"line"[..], &name.0, password::hash(value).as_bytes()]);
    }
    for (name, hash) in &shared.written_lines {
        write_command(&mut out, &[&b"written"[..], &name.0, hash.as_bytes()]);
    }
    out
}

/// Reads the bytes of the file. Each line of `file_lines` that has changed since the last start becomes a new change.
pub fn decode(bytes: &[u8], file_lines: Lines) -> Option<Shared> {
    let arrays = parse_arrays(bytes)?;
    let ([SIGNATURE, FORMAT, key], arrays) = arrays.split_first().map(|(first, rest)| (first.as_slice(), rest))? else {
        return None;
    };
    let mut shared = Shared { node_key: str::from_utf8(key).ok()?.into(), ..new(file_lines) };
    let (mut old_lines, mut written_lines) = (BTreeMap::new(), BTreeMap::new());
    for words in arrays {
        match *words.as_slice() {
            [b"entry", name, version, value] => match Entry::from_words([name, version, value])? {
                Entry { name, version: None, value } => shared.change(name, value),
                entry => shared.merge([entry]),
            },
            [b"line", name, hash] => _ = old_lines.insert(Name(name.to_vec()), hash),
            [b"written", name, hash] => _ = written_lines.insert(Name(name.to_vec()), hash),
            _ => return None,
        }
    }
    let names: BTreeSet<Name> = old_lines.keys().chain(shared.file_lines.keys()).cloned().collect();
    let hash_of = |line: Option<&Vec<u8>>| password::hash(line.map_or(&[], |line| line));
    let is_edited = |name: &Name, line: Option<&Vec<u8>>| {
        let (hash, old) = (hash_of(line), old_lines.get(name));
        let is_old = if line.is_some() { old == Some(&hash.as_bytes()) } else { old.is_none() };
        !is_old && written_lines.get(name) != Some(&hash.as_bytes())
    };
    let password_name = Name::new(Kind::Setting, "requirepass");
    let has_new_password = is_edited(&password_name, shared.file_lines.get(&password_name));
    // After CLUSTER RESET the digest is 0. Edited lines then stay local.
    for name in names.into_iter().filter(|_| shared.values.digest() != 0).collect::<Vec<_>>() {
        let (line, known) = (shared.file_lines.get(&name), shared.values.get(&name).map(|entry| &entry.value));
        let value: Value = match (line, known) {
            (Some(line), Some(Some(rules))) if has_new_password && name == Name::new(Kind::User, DEFAULT_NAME) => {
                Some(with_passwords_of(line, rules).into())
            }
            _ => line.cloned().or_else(|| default_of(&name)).map(Into::into),
        };
        if is_edited(&name, line) && known != Some(&value) {
            tracing::info!("The configuration has changed for the {}. All nodes get this change.", describe(&name));
            shared.change(name, value);
        }
    }
    shared.unapplied = shared.values.all().map(|entry| entry.name.clone()).filter(|name| !name.is_event()).collect();
    Some(shared)
}

fn describe(name: &Name) -> String {
    name.0.escape_ascii().to_string().replacen(':', " ", 1)
}

/// Returns the rules of the default user after `requirepass` has changed. If the configuration does not restrict this user
/// in `line`, it keeps its `known` rights, as with CONFIG SET.
fn with_passwords_of(line: &[u8], known: &[u8]) -> Vec<u8> {
    let is_password = |word: &&[u8]| word.starts_with(b"#") || *word == b"nopass";
    let [line, known] = [line, known].map(|rules| rules.split(|byte| *byte == b' '));
    let is_open = line.clone().all(|word| is_password(&word) || OPEN_RULES.iter().any(|rule| rule.as_bytes() == word));
    let rights = if is_open { known } else { line.clone() };
    rights.filter(|word| !is_password(word)).chain(line.filter(is_password)).collect::<Vec<_>>().join(&b' ')
}

fn default_of(name: &Name) -> Option<Vec<u8>> {
    let (Kind::Setting, name) = name.parts()? else { return None };
    Some(find_directive(str::from_utf8(name).ok()?)?.0.value(&Config::default()))
}

fn new(file_lines: Lines) -> Shared {
    Shared { node_key: random::hex_id(KEY_BYTES), run: random::entropy_u64(), file_lines, ..Shared::default() }
}

pub fn load(config: &Config, file_lines: Lines) -> Result<Shared, String> {
    let path = path(config);
    let advice = "If the other nodes work, put their present password into the configuration, and remove the file";
    match std::fs::read(&path) {
        Ok(bytes) => decode(&bytes, file_lines).ok_or_else(|| format!("{} is damaged. {advice}", path.display())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(new(file_lines)),
        Err(error) => Err(format!("{}: {error}", path.display())),
    }
}

pub fn save(config: &Config, bytes: &[u8]) -> io::Result<()> {
    let (disk, name) = Disk::containing(&path(config))?;
    Ok(pending_file::replace(&disk.with_file_mode(0o600), &name, |file| file.write_all(bytes))?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;
    use crate::cluster::NodeId;

    const FIXTURE: &[u8] = include_bytes!("../../tests/fixtures/shared-v1");

    fn lines(settings: &[(&str, &str)]) -> Lines {
        settings.iter().map(|(name, value)| (Name::new(Kind::Setting, name), value.as_bytes().to_vec())).collect()
    }

    fn pending(shared: &Shared) -> Vec<String> {
        let text = |entry: &Entry| String::from_utf8(entry.words().join(&b' ')).unwrap();
        shared.values.all().filter(|entry| entry.version.is_none()).map(text).collect()
    }

    #[test]
    fn only_edited_lines_are_new_changes() {
        let mut shared = new(lines(&[("hz", "20"), ("timeout", "5"), ("maxmemory", "7")]));
        shared.change(Name::new(Kind::Setting, "hz"), Some(b"30"[..].into()));
        shared.values.order(1, NodeId::random(&mut Rng::from_seed(1)));
        shared.written_lines.insert(Name::new(Kind::Setting, "maxclients"), password::hash(b"9"));
        let read = decode(&encode(&shared), lines(&[("hz", "20"), ("timeout", "6"), ("maxclients", "9")])).unwrap();
        assert_eq!(pending(&read), ["setting:maxmemory  +0", "setting:timeout  +6"]);
        assert_eq!((&read.node_key, read.values.digest()), (&shared.node_key, shared.values.digest()));
        assert_eq!(pending(&decode(&encode(&read), read.file_lines.clone()).unwrap()), pending(&read));
    }

    #[test]
    fn the_fixture_opens_and_damage_is_no_panic() {
        let shared = decode(FIXTURE, lines(&[("hz", "20")])).unwrap();
        assert_eq!((encode(&shared), pending(&shared)), (FIXTURE.to_vec(), vec!["user:eve  ".to_owned()]));
        let mut rng = Rng::from_seed(1);
        for _ in 0..2000 {
            let mut bytes = FIXTURE.to_vec();
            bytes[rng.below(FIXTURE.len() as u64) as usize] = rng.next_u64() as u8;
            assert!(decode(&bytes, Lines::new()).is_none_or(|read| decode(&encode(&read), Lines::new()).is_some()));
        }
    }
}
