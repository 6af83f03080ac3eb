//! The databases that a selector allows: the rules `alldbs`, `resetdbs` and `db=1,2` of Valkey.

use std::collections::BTreeSet;

use super::rule::RuleError;
use crate::base::number::parse_i64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Databases {
    All,
    Only(BTreeSet<i64>),
}

impl Databases {
    /// Parses the list after `db=`.
    pub(super) fn parse(list: &[u8]) -> Result<Databases, RuleError> {
        let parse = |text| match parse_i64(text).ok_or(RuleError::Syntax)? {
            number @ 0..=0x7fff_ffff => Ok(number),
            _ => Err(RuleError::DatabaseOutOfRange),
        };
        list.split(|byte| *byte == b',').map(parse).collect::<Result<_, _>>().map(Databases::Only)
    }

    pub fn allows(&self, number: i64) -> bool {
        match self {
            Databases::All => true,
            Databases::Only(numbers) => numbers.contains(&number),
        }
    }

    /// Returns the rule for these databases. All databases need no rule, so Redis can read the rules of such a user.
    pub fn rule(&self) -> Option<String> {
        let Databases::Only(numbers) = self else { return None };
        Some(if numbers.is_empty() { "resetdbs".to_owned() } else { self.describe() })
    }

    /// Returns the text for ACL GETUSER.
    pub fn describe(&self) -> String {
        let Databases::Only(numbers) = self else { return "alldbs".to_owned() };
        let numbers: Vec<String> = numbers.iter().map(i64::to_string).collect();
        if numbers.is_empty() { String::new() } else { format!("db={}", numbers.join(",")) }
    }
}
