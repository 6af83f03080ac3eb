//! Shows names of keys in messages, unless `hide-user-data-from-log` is on.

use std::sync::atomic::{AtomicBool, Ordering};

static IS_HIDDEN: AtomicBool = AtomicBool::new(false);

pub fn set_hidden(is_hidden: bool) {
    IS_HIDDEN.store(is_hidden, Ordering::Relaxed);
}

/// Returns the text for a key in a message that can reach the server log.
pub fn shown(key: &[u8]) -> String {
    if IS_HIDDEN.load(Ordering::Relaxed) { "*redacted*".to_owned() } else { key.escape_ascii().to_string() }
}
