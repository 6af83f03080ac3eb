//! Reads the values of a key that an index needs.

use cairn_search::{Definition, KeyType, Row, RowError};

use crate::base::key_slot::SlotId;
use crate::store::hash::HashRef;
use crate::store::{Keyspace, StoredEntry, UnreadableValue, ValueType};
use crate::types::json::root_of;

/// The reason why a key cannot be indexed.
#[derive(Clone)]
pub enum RowFailure {
    Unreadable(UnreadableValue),
    Invalid(RowError),
}

impl From<UnreadableValue> for RowFailure {
    fn from(error: UnreadableValue) -> RowFailure {
        RowFailure::Unreadable(error)
    }
}

/// Like [`read_row`], for an entry of the locked slot `id` whose value may be cold.
pub fn read_stored_row(
    keyspace: &Keyspace,
    id: SlotId,
    definition: &Definition,
    entry: StoredEntry<'_>,
    now_ms: u64,
) -> Result<Option<Row>, RowFailure> {
    match read_row(definition, entry, now_ms) {
        Err(RowFailure::Unreadable(_)) => {
            keyspace.with_value(id, entry, |it| read_row(definition, it.into(), now_ms))?
        }
        other => other,
    }
}

/// Returns `None` if the key does not belong to the index at this time. Its prefix must already be checked.
pub fn read_row(definition: &Definition, entry: StoredEntry<'_>, now_ms: u64) -> Result<Option<Row>, RowFailure> {
    let (mut row, key, mut expiry_ms) = (Row::default(), entry.key(), entry.expiry_ms());
    match (definition.key_type, entry.value_type()) {
        _ if entry.is_expired(now_ms) => return Ok(None),
        (KeyType::Json, ValueType::Json) if definition.accepts_json(key, root_of(entry.load()?)) => {
            row.read_json(definition, root_of(entry.load()?)).map_err(RowFailure::Invalid)?;
        }
        (KeyType::Hash, ValueType::Hash) => {
            let hash = HashRef::new(entry.load()?);
            if hash.may_have_expiries() {
                if hash.unexpired_len(now_ms) == 0 {
                    return Ok(None);
                }
                // Use the earliest expiry of all fields, because the key is removed with its last field. If that field
                // has already expired, each later query reads the key again.
                let earliest_ms = hash.earliest_expiry_ms().map(|earliest_ms| earliest_ms.max(now_ms));
                expiry_ms = expiry_ms.into_iter().chain(earliest_ms).min();
            }
            let get =
                |name: &[u8]| hash.get(name).filter(|field| !field.is_expired(now_ms)).map(|field| field.value.text());
            if !definition.accepts_hash(key, get) {
                return Ok(None);
            }
            row.read_hash(definition, get).map_err(RowFailure::Invalid)?;
        }
        _ => return Ok(None),
    }
    row.expiry_ms = expiry_ms;
    Ok(Some(row))
}
