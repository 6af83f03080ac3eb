//! Keyspace notifications: events about keys. They are published on channels that are named after the key or the event.
//!
//! A command records its events in its [`CommandKeyspace`]. When the command is done, the events are published in the
//! order in which they were recorded, before the slots are unlocked. Events that the directive `notify-keyspace-events`
//! does not select are not recorded.

use crate::base::number::DecimalText;
use crate::config::special_values::KeyspaceEvents;
use crate::engine::clients::mailbox::PendingWakes;
use crate::engine::{CommandKeyspace, Engine};
use crate::store::{DbIndex, ValueType};

pub const GENERIC: u32 = KeyspaceEvents::GENERIC;
pub const STRING: u32 = KeyspaceEvents::STRING;
pub const LIST: u32 = KeyspaceEvents::LIST;
pub const SET: u32 = KeyspaceEvents::SET;
pub const HASH: u32 = KeyspaceEvents::HASH;
pub const ZSET: u32 = KeyspaceEvents::SORTED_SET;
pub const STREAM: u32 = KeyspaceEvents::STREAM;
pub const ARRAY: u32 = KeyspaceEvents::ARRAY;
pub const EXPIRED: u32 = KeyspaceEvents::EXPIRED;
pub const EVICTED: u32 = KeyspaceEvents::EVICTED;
pub const KEY_MISS: u32 = KeyspaceEvents::KEY_MISS;
pub const NEW: u32 = KeyspaceEvents::NEW_KEY;
/// The classes of the events that a write causes itself.
pub const WRITE_CLASSES: u32 =
    KeyspaceEvents::ALL & !(EXPIRED | EVICTED) | NEW | KeyspaceEvents::OVERWRITTEN | KeyspaceEvents::TYPE_CHANGED;

/// An event of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyEvent {
    pub name: &'static str,
    pub db: DbIndex,
    pub key: Vec<u8>,
    /// The changed fields of a hash, if a selected kind of channel names them.
    pub fields: Vec<Vec<u8>>,
}

/// Returns the selected event classes and channel types as bits. Returns 0 if no channel type is selected.
#[inline]
pub fn enabled_events(directive: KeyspaceEvents) -> u32 {
    if directive.has(KeyspaceEvents::KEYSPACE | KeyspaceEvents::KEYEVENT | KeyspaceEvents::SUBKEY_CHANNELS) {
        directive.0
    } else {
        0
    }
}

/// Publishes an event on the channel types that `enabled_events` selects.
pub fn publish(
    engine: &Engine,
    enabled_events: u32,
    db: DbIndex,
    name: &str,
    key: &[u8],
    fields: &[impl AsRef<[u8]>],
    wakes: &mut PendingWakes,
) {
    let db = DecimalText::new(i64::from(db));
    let mut publish_on = |family: &[u8], name: &[u8], payload: &[u8]| {
        let channel = [b"__", family, b"@", db.as_bytes(), b"__:", name].concat();
        engine.publish_event(&channel, payload, wakes);
    };
    if enabled_events & KeyspaceEvents::KEYSPACE != 0 {
        publish_on(b"keyspace", key, name.as_bytes());
    }
    if enabled_events & KeyspaceEvents::KEYEVENT != 0 {
        publish_on(b"keyevent", name.as_bytes(), key);
    }
    if fields.is_empty() || enabled_events & KeyspaceEvents::SUBKEY_CHANNELS == 0 {
        return;
    }
    let with_length = |text: &[u8]| [DecimalText::new(text.len() as i64).as_bytes(), text].join(&b':');
    let list = fields.iter().map(|field| with_length(field.as_ref())).collect::<Vec<_>>().join(&b',');
    let name = name.as_bytes();
    if enabled_events & KeyspaceEvents::SUBKEYSPACE != 0 {
        publish_on(b"subkeyspace", key, &[name, &list].join(&b'|'));
    }
    if enabled_events & KeyspaceEvents::SUBKEYEVENT != 0 {
        publish_on(b"subkeyevent", name, &[&with_length(key)[..], &list].join(&b'|'));
    }
    // A line end in the key would make the name of this channel ambiguous.
    if enabled_events & KeyspaceEvents::SUBKEYSPACE_ITEM != 0 && !key.contains(&b'\n') {
        fields.iter().for_each(|field| publish_on(b"subkeyspaceitem", &[key, field.as_ref()].join(&b'\n'), name));
    }
    if enabled_events & KeyspaceEvents::SUBKEYSPACE_EVENT != 0 {
        publish_on(b"subkeyspaceevent", &[name, key].join(&b'|'), &list);
    }
}

impl CommandKeyspace<'_> {
    /// Records an event for a key of the selected database, if its class is selected.
    #[inline]
    pub fn notify(&mut self, class: u32, name: &'static str, key: &[u8]) {
        if self.notifications.enabled_events & class != 0 {
            self.notifications.add_event(KeyEvent { name, db: self.db, key: key.to_vec(), fields: Vec::new() });
        }
    }

    /// Records an event for some fields of a hash.
    #[inline]
    pub fn notify_fields(&mut self, name: &'static str, key: &[u8], fields: impl IntoIterator<Item: AsRef<[u8]>>) {
        let enabled_events = self.notifications.enabled_events;
        if enabled_events & HASH != 0 {
            let count = if enabled_events & KeyspaceEvents::SUBKEY_CHANNELS == 0 { 0 } else { usize::MAX };
            let fields = fields.into_iter().take(count).map(|field| field.as_ref().to_vec()).collect();
            self.notifications.add_event(KeyEvent { name, db: self.db, key: key.to_vec(), fields });
        }
    }

    /// Like [`CommandKeyspace::notify_edit`], for the removal of fields from a hash.
    #[inline]
    pub fn notify_removed_fields(&mut self, key: &[u8], fields: &[&[u8]]) {
        self.notify_fields("hdel", key, fields);
        if self.removed_empty_key {
            self.notify(GENERIC, "del", key);
        }
    }

    /// Records that a new value has replaced the whole value of a key.
    #[inline(always)]
    pub(in crate::engine) fn notify_replaced(&mut self, key: &[u8], old_type: ValueType, new_type: ValueType) {
        if self.notifications.enabled_events == 0 {
            return;
        }
        self.notify(KeyspaceEvents::OVERWRITTEN, "overwritten", key);
        if old_type != new_type {
            self.notify(KeyspaceEvents::TYPE_CHANGED, "type_changed", key);
        }
    }

    /// Records the event of the last change of a collection. If the collection became empty, also records that its key
    /// was deleted.
    #[inline]
    pub fn notify_edit(&mut self, class: u32, name: &'static str, key: &[u8]) {
        if self.notifications.enabled_events != 0 {
            self.notify(class, name, key);
            if self.removed_empty_key {
                self.notify(GENERIC, "del", key);
            }
        }
    }
}
