//! Finds the databases that a call uses, for users who may use only some databases.

use super::registry::Command;
use super::spec::{self, category};
use crate::acl::databases::Databases;
use crate::base::number::parse_i64;
use crate::store::DbIndex;

/// Checks a call in the database `db`. The error is the index of the argument with a forbidden database, or 0 if the call
/// does not name this database. An invalid number passes, because the handler refuses it.
pub(super) fn check(allowed: &Databases, command: &Command, args: &[&[u8]], db: DbIndex) -> Result<(), usize> {
    if *allowed == Databases::All {
        return Ok(());
    }
    let (uses_current, named): (bool, Vec<usize>) = match command.spec.databases {
        spec::Databases::Selects => (false, vec![1]),
        spec::Databases::Swaps => (false, vec![1, 2]),
        spec::Databases::AlsoNamed(find) => (true, find(args)),
        spec::Databases::Selected => (true, Vec::new()),
        spec::Databases::All => return Err(0),
        spec::Databases::OfKeys => {
            let uses_data = command.denying_categories() & (category::KEYSPACE | category::READ | category::WRITE) != 0;
            (uses_data || command.has_keys(), Vec::new())
        }
    };
    if uses_current && !allowed.allows(db.into()) {
        return Err(0);
    }
    let is_forbidden =
        |at: &usize| args.get(*at).and_then(|text| parse_i64(text)).is_some_and(|db| !allowed.allows(db));
    named.into_iter().find(is_forbidden).map_or(Ok(()), Err)
}
