//! The scripts that clients have sent, by their SHA-1, and which slots each of them needs.
//!
//! ```text
//! Unknown --run used only declared keys--> DeclaredKeys --run used another key--> AllSlots
//!    |                                                                               ^
//!    +-----------------------------run used another key------------------------------+
//! ```
//! - `DeclaredKeys`: the script runs with the locks of its declared keys.
//! - `Unknown`: the script also runs with the locks of its declared keys, but gets the permission to lock further
//!   slots, see [`lock_extension`](super::lock_extension).
//! - `AllSlots`: the script runs under the exclusive global lock, because it may use undeclared keys again.
//!
//! The scope never becomes smaller. So a script has to be restarted at most once.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use parking_lot::RwLock;

use super::flags::{self, ScriptFlags};
use crate::base::sha1;

/// Which slots a script needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum KeyScope {
    Unknown,
    /// Only the slots of the keys that the call declares.
    DeclaredKeys,
    AllSlots,
}

/// The scope of a script or function, as far as it is known from previous runs.
#[derive(Debug)]
pub struct LearnedScope(AtomicU8);

impl LearnedScope {
    /// Returns the scope of code that has not run yet. Code without the word `redis` cannot call commands, so it uses
    /// no keys.
    pub fn from_code(code: &[u8]) -> LearnedScope {
        let has_no_commands = memchr::memmem::find(code, b"redis").is_none();
        LearnedScope(AtomicU8::new(if has_no_commands { KeyScope::DeclaredKeys } else { KeyScope::Unknown } as u8))
    }

    pub fn get(&self) -> KeyScope {
        match self.0.load(Ordering::Relaxed) {
            0 => KeyScope::Unknown,
            1 => KeyScope::DeclaredKeys,
            _ => KeyScope::AllSlots,
        }
    }

    /// Called after a run that used only the declared keys.
    pub fn learn_declared_keys(&self) {
        if self.get() == KeyScope::Unknown {
            let _ = self.0.compare_exchange(
                KeyScope::Unknown as u8,
                KeyScope::DeclaredKeys as u8,
                Ordering::Relaxed,
                Ordering::Relaxed,
            );
        }
    }

    /// Called when a run uses an undeclared key.
    pub fn learn_all_slots(&self) {
        self.0.store(KeyScope::AllSlots as u8, Ordering::Relaxed);
    }
}

/// Returns a new id for a script or library. Ids increase and are never used twice by a process.
pub fn next_id() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::Relaxed) + 1
}

#[derive(Debug)]
pub struct Script {
    pub id: u64,
    pub sha: String,
    pub body: Box<[u8]>,
    /// Offset of the code in `body`. 0 if the script has no first line with flags.
    pub code_offset: usize,
    pub flags: ScriptFlags,
    pub key_scope: LearnedScope,
}

impl Script {
    /// Creates a script without registering it. Fails if its first line is invalid.
    pub fn new(body: &[u8]) -> Result<Script, String> {
        let (flags, code_at) = flags::parse_script_header(body)?;
        Ok(Script {
            id: next_id(),
            sha: sha1::hex(body),
            body: body.into(),
            code_offset: code_at,
            flags,
            key_scope: LearnedScope::from_code(body),
        })
    }

    pub fn code(&self) -> &[u8] {
        &self.body[self.code_offset..]
    }
}

#[derive(Default)]
pub struct Scripts {
    by_sha: RwLock<HashMap<String, Arc<Script>>>,
    /// Changes when scripts are removed.
    generation: AtomicU64,
}

impl Scripts {
    /// Returns a script by its SHA-1, in upper or lower case.
    pub fn get(&self, sha: &[u8]) -> Option<Arc<Script>> {
        let sha = std::str::from_utf8(sha).ok()?.to_ascii_lowercase();
        self.by_sha.read().get(&sha).cloned()
    }

    /// Registers a script. If it is already registered, returns the existing one.
    pub fn add(&self, script: Arc<Script>) -> Arc<Script> {
        self.by_sha.write().entry(script.sha.clone()).or_insert(script).clone()
    }

    pub fn flush(&self) {
        self.by_sha.write().clear();
        self.generation.fetch_add(1, Ordering::Release);
    }

    #[inline]
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Returns the number of scripts and their size in bytes.
    pub fn size(&self) -> (usize, usize) {
        let scripts = self.by_sha.read();
        let bytes = |script: &Arc<Script>| size_of::<Script>() + 2 * script.sha.len() + script.body.len();
        (scripts.len(), scripts.values().map(bytes).sum())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_known_of_a_script() {
        let scripts = Scripts::default();
        let script = scripts.add(Arc::new(Script::new(b"return redis.call('get', KEYS[1])").unwrap()));
        assert_eq!(script.key_scope.get(), KeyScope::Unknown);
        script.key_scope.learn_declared_keys();
        assert_eq!(script.key_scope.get(), KeyScope::DeclaredKeys);
        script.key_scope.learn_all_slots();
        script.key_scope.learn_declared_keys();
        let again = scripts.add(Arc::new(Script::new(&script.body).unwrap()));
        assert_eq!((again.id, again.key_scope.get()), (script.id, KeyScope::AllSlots));
        assert_eq!(Script::new(b"return 1 + 1").unwrap().key_scope.get(), KeyScope::DeclaredKeys);
        assert!(scripts.get(script.sha.to_uppercase().as_bytes()).is_some() && scripts.get(b"\xff").is_none());
        let before = scripts.generation();
        scripts.flush();
        assert!(scripts.get(script.sha.as_bytes()).is_none() && scripts.generation() > before);
    }
}
