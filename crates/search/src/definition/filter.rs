//! Decides whether a key belongs to an index. A property of the FILTER is the name of a field, or `__key`.

use cairn_json::{Limits, Path, Value, View, text};

use super::Definition;
use crate::expression::Scalar;
use crate::number::Number;

impl Definition {
    pub fn has_prefix_of(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// `get` returns the value of a field of the hash. The filter can also use fields that the schema lacks.
    pub fn accepts_hash<V: AsRef<[u8]>>(&self, key: &[u8], mut get: impl FnMut(&[u8]) -> Option<V>) -> bool {
        self.accepts(key, |name| Some(get(self.identifier(name).unwrap_or(name))?.as_ref().to_vec().into()))
    }

    pub fn accepts_json(&self, key: &[u8], root: Value<'_>) -> bool {
        self.accepts(key, |name| {
            let values =
                Path::parse(self.identifier(name)?, &Limits::CLIENT).ok()?.select(root, &Limits::CLIENT).ok()?;
            Some(match values.first()?.view() {
                View::Null => Scalar::Null,
                View::Bool(flag) => flag.into(),
                View::Number(number) => Scalar::Number(Number::of_json(number)),
                View::String(string) => Scalar::Text(string.into()),
                View::Array(_) | View::Object(_) => text::of(values[0]).into(),
            })
        })
    }

    fn identifier(&self, name: &[u8]) -> Option<&[u8]> {
        self.find_field(name).map(|index| &self.fields[index].identifier[..])
    }

    fn accepts<'v>(&self, key: &'v [u8], mut get: impl FnMut(&[u8]) -> Option<Scalar<'v>>) -> bool {
        let Some(filter) = &self.filter else { return true };
        let value = |name: &Vec<u8>| if name == b"__key" { Some(Scalar::Text(key.into())) } else { get(name) };
        filter.test(&filter.properties().iter().map(value).collect::<Vec<_>>()).unwrap_or(false)
    }
}
