//! The definition of an index with its name and aliases. Files and full syncs store it in this format:
//!
//! ```text
//! whole  "#!index 1\n"; a list with the name and the aliases; a list with the arguments of FT.CREATE
//! list   the number of its texts; for each text its length and its bytes. Numbers have 4 bytes, little-endian
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Definition;

const START: &[u8] = b"#!index 1\n";

#[derive(Clone, Debug, PartialEq)]
pub struct NamedDefinition {
    pub name: Vec<u8>,
    pub aliases: BTreeSet<Vec<u8>>,
    pub definition: Arc<Definition>,
}

impl NamedDefinition {
    /// Returns true if the bytes begin like the result of [`NamedDefinition::encode`].
    pub(super) fn is_encoded(bytes: &[u8]) -> bool {
        bytes.starts_with(START)
    }

    /// Returns the commands that create the index with its aliases. `create` is the name of the first command.
    pub fn commands<'a>(&'a self, create: &'a str) -> impl Iterator<Item = Vec<&'a [u8]>> {
        let arguments = self.definition.arguments.iter().map(Vec::as_slice);
        let first = [create.as_bytes(), &self.name].into_iter().chain(arguments).collect();
        [first].into_iter().chain(self.aliases.iter().map(|alias| vec![&b"FT.ALIASUPDATE"[..], alias, &self.name]))
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = START.to_vec();
        write_list(&mut bytes, &[&self.name].into_iter().chain(&self.aliases).collect::<Vec<_>>());
        write_list(&mut bytes, &self.definition.arguments);
        bytes
    }

    /// Returns `None` if the bytes are damaged, or if they have an option that this version lacks.
    pub fn decode(bytes: &[u8]) -> Option<NamedDefinition> {
        let mut rest = bytes.strip_prefix(START)?;
        let (mut names, arguments) = (take_list(&mut rest)?.into_iter(), take_list(&mut rest)?);
        let (name, definition) = (names.next()?, Arc::new(Definition::parse(arguments).ok()?));
        rest.is_empty().then(|| NamedDefinition { name, aliases: names.collect(), definition })
    }
}

fn write_list(bytes: &mut Vec<u8>, texts: &[impl AsRef<[u8]>]) {
    let number = |number: usize| u32::try_from(number).expect("a request is shorter than 4 GB").to_le_bytes();
    bytes.extend(number(texts.len()));
    for text in texts {
        bytes.extend(number(text.as_ref().len()));
        bytes.extend(text.as_ref());
    }
}

fn take_list(rest: &mut &[u8]) -> Option<Vec<Vec<u8>>> {
    let take_number = |rest: &mut &[u8]| Some(u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?) as usize);
    let count = take_number(rest)?;
    (0..count).map(|_| take_number(rest).and_then(|length| rest.split_off(..length)).map(<[u8]>::to_vec)).collect()
}
