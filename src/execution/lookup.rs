//! Finds the command of a call. [`CommandLookup`] contains the names that this server accepts, with renamed and removed
//! commands. It is built at start and never changes.

use super::name_index::NameIndex;
use super::registry::{self, Command, CommandId};
use crate::config::Config;
use crate::resp::ReplyError;

/// Maximum number of bytes that an error quotes from the command name. All arguments together have the same limit.
const QUOTED_BYTES_MAX: usize = 128;

/// Why no command was found for a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownCommand {
    Command,
    /// The command exists, but not the subcommand. Contains the id of the command.
    Subcommand(CommandId),
}

impl UnknownCommand {
    /// Returns the error reply, which quotes the beginning of the call.
    pub fn error(self, args: &[&[u8]]) -> ReplyError {
        let quoted = |arg: &'_ [u8], most: usize| {
            let end = arg.iter().position(|byte| *byte == 0).unwrap_or(arg.len()).min(most);
            arg[..end].to_vec()
        };
        let word = |index: usize| quoted(args.get(index).copied().unwrap_or_default(), QUOTED_BYTES_MAX);
        let text = match self {
            UnknownCommand::Command => {
                let mut rest = Vec::new();
                for arg in args.iter().skip(1) {
                    if rest.len() >= QUOTED_BYTES_MAX {
                        break;
                    }
                    let shown = quoted(arg, QUOTED_BYTES_MAX - rest.len());
                    rest.extend_from_slice(&[b"'", &shown[..], b"' "].concat());
                }
                let before_rest = if rest.is_empty() { "'" } else { "', with args beginning with: " };
                [b"ERR unknown command '", &word(0)[..], before_rest.as_bytes(), &rest].concat()
            }
            UnknownCommand::Subcommand(_) => {
                let parent = args[0].to_ascii_uppercase();
                [b"ERR unknown subcommand '", &word(1)[..], b"'. Try ", &parent, b" HELP."].concat()
            }
        };
        ReplyError::Bytes(text)
    }
}

/// Why the directive `rename-command` cannot be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenameError {
    NoSuchCommand,
    NameTaken,
}

impl From<RenameError> for String {
    fn from(error: RenameError) -> String {
        match error {
            RenameError::NoSuchCommand => "rename-command: there is no such command".into(),
            RenameError::NameTaken => "rename-command: another command has the new name".into(),
        }
    }
}

/// The commands of a server, by the names that its clients use.
pub struct CommandLookup {
    commands: &'static [Command],
    top_level_names: NameIndex<CommandId>,
    /// Top-level commands that were not removed, in the order of their ids.
    visible: Vec<CommandId>,
    /// Each renamed command with its new name.
    renamed: Vec<(&'static Command, Box<[u8]>)>,
}

type Names<'a> = Vec<(&'a [u8], CommandId)>;

fn default_names() -> Names<'static> {
    let top_level = registry::all().iter().filter(|command| command.parent.is_none());
    top_level.map(|command| (command.spec.name.as_bytes(), command.id)).collect()
}

/// Applies the lines of `rename-command` one after another. An empty new name removes the command.
fn configured_names(config: &Config) -> Result<Names<'_>, RenameError> {
    let mut names = default_names();
    for pair in &config.rename_command {
        let (old, new) = (&pair[0][..], &pair[1][..]);
        let renamed = position(&names, old).ok_or(RenameError::NoSuchCommand)?;
        match position(&names, new) {
            _ if new.is_empty() => drop(names.remove(renamed)),
            Some(other) if other != renamed => return Err(RenameError::NameTaken),
            _ => names[renamed].0 = new,
        }
    }
    Ok(names)
}

fn position(names: &Names<'_>, sought: &[u8]) -> Option<usize> {
    names.iter().position(|(name, _)| name.eq_ignore_ascii_case(sought))
}

impl CommandLookup {
    /// Creates a lookup without renamed commands.
    pub fn with_default_names() -> CommandLookup {
        CommandLookup::new(default_names(), Vec::new())
    }

    /// Creates the lookup for clients, with the directive `rename-command`.
    pub fn with_renames(config: &Config) -> Result<CommandLookup, RenameError> {
        Ok(CommandLookup::new(configured_names(config)?, Vec::new()))
    }

    /// Creates a lookup to read a stored stream or an append-only file. These have the names that clients use, and
    /// default names in rewritten commands. [`CommandLookup::with_renames`] must have accepted the configuration.
    pub fn for_stream(config: &Config) -> CommandLookup {
        CommandLookup::new(configured_names(config).expect("the renames are valid"), default_names())
    }

    /// Like [`CommandLookup::for_stream`], but prefers the default names. Only the logs of the releases d464066 and
    /// 3a857c1 have other names.
    pub fn for_log(config: &Config) -> CommandLookup {
        if config.rename_command.is_empty() {
            return CommandLookup::with_default_names();
        }
        CommandLookup::new(default_names(), configured_names(config).expect("the renames are valid"))
    }

    /// The lookup also finds each name of `fallbacks` that `names` lacks.
    fn new<'a>(mut names: Names<'a>, mut fallbacks: Names<'a>) -> CommandLookup {
        let (commands, visible) = (registry::all(), names.iter().map(|(_, id)| *id).collect());
        fallbacks.retain(|(name, _)| position(&names, name).is_none());
        names.extend(fallbacks);
        let named = names.iter().map(|(name, id)| (&commands[id.index()], *name));
        let renamed = named.filter(|(command, name)| *name != command.spec.name.as_bytes());
        let renamed = renamed.map(|(command, name)| (command, name.into())).collect();
        CommandLookup { commands, top_level_names: NameIndex::new(&names), visible, renamed }
    }

    /// Returns the default name of the command that was renamed to `name`.
    #[inline]
    pub(super) fn default_name(&self, name: &[u8]) -> Option<&'static [u8]> {
        let found = self.renamed.iter().find(|(_, new_name)| new_name.eq_ignore_ascii_case(name));
        found.map(|(command, _)| command.spec.name.as_bytes())
    }

    /// Returns the new name of a command if it was renamed.
    #[inline]
    pub(super) fn new_name(&self, default_name: &[u8]) -> Option<&[u8]> {
        let found =
            self.renamed.iter().find(|(command, _)| command.spec.name.as_bytes().eq_ignore_ascii_case(default_name));
        found.map(|(_, name)| &**name)
    }

    /// Finds a renamed command by its default name. Other servers use this name, for example to delete an expired key.
    #[cold]
    pub(super) fn resolve_renamed(&self, args: &[&[u8]]) -> Option<&'static Command> {
        let (name, rest) = args.split_first()?;
        self.resolve(&[&[self.new_name(name)?], rest].concat()).ok()
    }

    #[inline]
    pub fn top_level(&self, name: &[u8]) -> Option<&'static Command> {
        self.top_level_names.get(name).map(|id| &self.commands[id.index()])
    }

    /// Finds the command of a call. If it has subcommands, the second argument selects one of them. Without a second
    /// argument, returns the parent command. The arity check rejects such a call later.
    #[inline]
    pub fn resolve(&self, args: &[&[u8]]) -> Result<&'static Command, UnknownCommand> {
        let name = args.first().ok_or(UnknownCommand::Command)?;
        let command = self.top_level(name).ok_or(UnknownCommand::Command)?;
        match args.get(1) {
            Some(sub) if !command.spec.subcommands.is_empty() => {
                let id = command.subcommand_index.get(sub).ok_or(UnknownCommand::Subcommand(command.id))?;
                Ok(&self.commands[id.index()])
            }
            _ => Ok(command),
        }
    }

    /// Finds a command by its full name, for example "get" or "client|list".
    pub fn by_full_name(&self, name: &[u8]) -> Option<&'static Command> {
        let mut words = name.splitn(2, |byte| *byte == b'|');
        let command = self.top_level(words.next()?)?;
        match words.next() {
            None => Some(command),
            Some(sub) => command.subcommand_index.get(sub).map(|id| &self.commands[id.index()]),
        }
    }

    /// Returns the top-level commands that clients can call, in the order of their ids.
    pub fn visible(&self) -> impl ExactSizeIterator<Item = &'static Command> {
        self.visible.iter().map(|id| &self.commands[id.index()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config_with(renames: &[(&[u8], &[u8])]) -> Config {
        Config {
            rename_command: renames.iter().map(|(old, new)| vec![old.to_vec(), new.to_vec()]).collect(),
            ..Config::default()
        }
    }

    #[test]
    fn stored_commands_are_found_by_both_names() {
        let config = config_with(&[(b"set", b"put"), (b"del", b""), (b"unlink", b"del")]);
        let find_all = |lookup| ["set", "put", "del", "unlink"].map(|name| found(&lookup, name).unwrap());
        assert_eq!(find_all(CommandLookup::for_stream(&config)), ["set", "set", "unlink", "unlink"]);
        assert_eq!(find_all(CommandLookup::for_log(&config)), ["set", "set", "del", "unlink"]);
    }

    fn found(lookup: &CommandLookup, name: &str) -> Option<String> {
        lookup.by_full_name(name.as_bytes()).map(|command| command.full_name.clone())
    }

    #[test]
    fn commands_are_found_in_any_case() {
        let lookup = CommandLookup::with_default_names();
        for command in registry::all() {
            let name = &command.full_name;
            let mixed: String =
                name.char_indices().map(|(at, c)| if at % 2 == 0 { c.to_ascii_uppercase() } else { c }).collect();
            for spelled in [name.clone(), name.to_ascii_uppercase(), mixed] {
                assert_eq!(found(&lookup, &spelled).as_ref(), Some(name), "{spelled}");
            }
            let words: Vec<&[u8]> = name.split('|').map(str::as_bytes).collect();
            assert_eq!(lookup.resolve(&words).map(|command| command.id), Ok(command.id));
        }
    }

    #[test]
    fn other_names_are_not_found() {
        let lookup = CommandLookup::with_default_names();
        let known: Vec<&str> = registry::all().iter().map(|command| command.full_name.as_str()).collect();
        for name in &known {
            let bytes = name.as_bytes();
            for cut in 0..bytes.len() {
                let (prefix, suffix) = (&name[..cut], &name[cut + 1..]);
                assert!(known.contains(&prefix) || lookup.by_full_name(prefix.as_bytes()).is_none(), "{prefix}");
                assert!(known.contains(&suffix) || lookup.by_full_name(suffix.as_bytes()).is_none(), "{suffix}");
                // Replaces one byte by each other byte. Some of them differ only in the lower-case bit.
                let mut other = bytes.to_vec();
                for byte in (0..=255).filter(|byte| !bytes[cut].eq_ignore_ascii_case(byte)) {
                    other[cut] = byte;
                    let is_known = known.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(&other));
                    assert_eq!(lookup.by_full_name(&other).is_some(), is_known, "{}", other.escape_ascii());
                }
            }
            assert!(lookup.by_full_name(format!("{name} ").as_bytes()).is_none());
            assert!(lookup.by_full_name(format!("{name}{}", "x".repeat(300)).as_bytes()).is_none());
        }
        assert!(lookup.by_full_name(b"").is_none());
        assert!(lookup.by_full_name(b"client|").is_none());
        assert!(lookup.by_full_name(b"client|list|x").is_none());
        assert!(lookup.top_level(b"client|list").is_none());
        assert!(lookup.top_level(&[b'g'; 1 << 16]).is_none());
    }

    #[test]
    fn unknown_calls_are_quoted() {
        let lookup = CommandLookup::with_default_names();
        let error = |args: &[&[u8]]| lookup.resolve(args).err().unwrap().error(args).text().into_owned();
        assert_eq!(error(&[b"nosuch"]), "ERR unknown command 'nosuch'");
        assert_eq!(error(&[b"Foo", b"a", b"b"]), "ERR unknown command 'Foo', with args beginning with: 'a' 'b' ");
        assert_eq!(error(&[b"config", b"Foo"]), "ERR unknown subcommand 'Foo'. Try CONFIG HELP.");
        let long = [b'x'; 200];
        let quoted = "x".repeat(128);
        let expected = format!("ERR unknown command '{quoted}', with args beginning with: '{quoted}' ");
        assert_eq!(error(&[&long, &long, b"more"]), expected);
        assert!(lookup.resolve(&[]).is_err());
        // CONFIG without a subcommand is found, but its arity rejects the call.
        assert!(lookup.resolve(&[b"config"]).is_ok_and(|command| !command.spec.accepts(1)));
    }

    #[test]
    fn renamed_and_removed() {
        let long = "a-name-well-beyond-sixteen-bytes";
        let twin = "a-name-whose-end-is-sixteen-bytes";
        let renames: &[(&[u8], &[u8])] = &[
            (b"CONFIG", b"hidden"),
            (b"debug", b""),
            (b"get", long.as_bytes()),
            (b"set", b"GET"),
            (b"ping", twin.as_bytes()),
            (b"echo", b"Echo"),
        ];
        let lookup = CommandLookup::with_renames(&config_with(renames)).ok().unwrap();
        assert_eq!(found(&lookup, "config"), None);
        assert_eq!(found(&lookup, "HIDDEN|get").as_deref(), Some("config|get"));
        assert_eq!(found(&lookup, "debug"), None);
        assert_eq!(found(&lookup, long).as_deref(), Some("get"));
        assert_eq!(found(&lookup, &long.to_uppercase()).as_deref(), Some("get"));
        assert_eq!(found(&lookup, "get").as_deref(), Some("set"));
        assert_eq!(found(&lookup, twin).as_deref(), Some("ping"));
        assert_eq!(found(&lookup, "echo").as_deref(), Some("echo"));
        assert_eq!(lookup.visible().len(), CommandLookup::with_default_names().visible().len() - 1);
        let error = |renames: &[(&[u8], &[u8])]| CommandLookup::with_renames(&config_with(renames)).err();
        assert_eq!(error(&[(b"nosuch", b"x")]), Some(RenameError::NoSuchCommand));
        assert_eq!(error(&[(b"get", b"set")]), Some(RenameError::NameTaken));
        assert_eq!(error(&[(b"get", b""), (b"get", b"x")]), Some(RenameError::NoSuchCommand));
    }
}
