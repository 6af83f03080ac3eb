//! The scripts that clients have sent, by their SHA-1.
//!
//! Scripts of SCRIPT LOAD stay until SCRIPT FLUSH. Scripts that only EVAL has sent are limited in number and size,
//! because some clients put their arguments into the text. The least recently used one is evicted first.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;

use super::flags::{self, ScriptFlags};
use super::interface::{CodeKind, Isolation, ScriptEngine};
use crate::base::sha1;
use crate::metrics::counter::SharedCounter;

/// Maximum number of evictable scripts, as in Redis 7.4 and Valkey.
const EVICTABLE_SCRIPTS_MAX: usize = 500;
/// Maximum size of all evictable scripts. The newest one stays even if it is larger.
const EVICTABLE_BYTES_MAX: usize = 4 << 20;
const NOT_REGISTERED: u64 = u64::MAX;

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
    pub isolation: Isolation,
    /// See [`flags::names_publish`].
    pub names_publish: bool,
    /// Value of `Scripts::clock` at the last call, or `NOT_REGISTERED`.
    last_used: AtomicU64,
}

impl Script {
    /// Creates a script without registering it. Fails with an error reply if its first line or its code is invalid.
    pub fn new(engine: &dyn ScriptEngine, body: &[u8]) -> Result<Script, Vec<u8>> {
        let (flags, code_offset) = flags::parse_script_header(body).map_err(String::into_bytes)?;
        let isolation = engine.analyze(&body[code_offset..], CodeKind::Script);
        let isolation =
            isolation.map_err(|message| [&b"ERR Error compiling script (new function): "[..], &message].concat())?;
        let (sha, last_used) = (sha1::hex(body), AtomicU64::new(NOT_REGISTERED));
        let names_publish = flags::names_publish(body);
        Ok(Script { id: next_id(), sha, body: body.into(), code_offset, flags, isolation, names_publish, last_used })
    }

    /// Returns true if the script has never been registered.
    #[inline]
    pub fn is_new(&self) -> bool {
        self.last_used.load(Ordering::Relaxed) == NOT_REGISTERED
    }

    pub fn code(&self) -> &[u8] {
        &self.body[self.code_offset..]
    }
}

/// How long the server keeps a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    Evictable,
    UntilFlush,
}

#[derive(Default)]
pub struct Scripts {
    tables: RwLock<Tables>,
    /// Changes when scripts are removed.
    generation: AtomicU64,
    /// Logical clock that advances only when a script is added. So repeated calls of a known script do not write to
    /// shared memory.
    clock: AtomicU64,
}

#[derive(Default)]
struct Tables {
    by_sha: HashMap<String, Arc<Script>>,
    /// The scripts of `by_sha` that may be evicted, in the order in which they were added.
    evictable: Vec<Arc<Script>>,
}

impl Scripts {
    /// Returns a script by its SHA-1, in upper or lower case.
    pub fn get(&self, sha: &[u8]) -> Option<Arc<Script>> {
        let sha = std::str::from_utf8(sha).ok()?.to_ascii_lowercase();
        self.tables.read().by_sha.get(&sha).cloned()
    }

    /// Returns true if only EVAL has brought the script. Other nodes can lack it then.
    pub fn is_evictable(&self, script: &Script) -> bool {
        self.tables.read().evictable.iter().any(|other| other.id == script.id)
    }

    /// Registers a script, and evicts others if necessary. If it is already registered, returns the existing one, with
    /// the longer of the two retentions.
    pub fn add(&self, script: Arc<Script>, retention: Retention, evicted: &SharedCounter) -> Arc<Script> {
        let mut tables = self.tables.write();
        if let Some(known) = tables.by_sha.get(&script.sha).cloned() {
            if retention == Retention::UntilFlush {
                tables.evictable.retain(|other| other.id != known.id);
            }
            return known;
        }
        tables.by_sha.insert(script.sha.clone(), script.clone());
        if retention == Retention::Evictable {
            self.make_room(&mut tables, script.body.len(), evicted);
            self.clock.fetch_add(1, Ordering::Relaxed);
            tables.evictable.push(script.clone());
        }
        self.mark_used(&script);
        script
    }

    fn make_room(&self, tables: &mut Tables, new_bytes: usize, evicted: &SharedCounter) {
        let mut bytes = new_bytes + tables.evictable.iter().map(|script| script.body.len()).sum::<usize>();
        while tables.evictable.len() >= EVICTABLE_SCRIPTS_MAX || bytes > EVICTABLE_BYTES_MAX {
            let last_used = |at: &usize| tables.evictable[*at].last_used.load(Ordering::Relaxed);
            let Some(oldest) = (0..tables.evictable.len()).min_by_key(last_used) else { return };
            let script = tables.evictable.remove(oldest);
            tables.by_sha.remove(&script.sha);
            bytes -= script.body.len();
            evicted.add(1);
            self.generation.fetch_add(1, Ordering::Release);
        }
    }

    /// Records a call of the script, which delays its eviction.
    #[inline]
    pub fn mark_used(&self, script: &Script) {
        let now = self.clock.load(Ordering::Relaxed);
        if script.last_used.load(Ordering::Relaxed) != now {
            script.last_used.store(now, Ordering::Relaxed);
        }
    }

    pub fn flush(&self) {
        *self.tables.write() = Tables::default();
        self.generation.fetch_add(1, Ordering::Release);
    }

    #[inline]
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Returns the number of scripts and their size in bytes.
    pub fn size(&self) -> (usize, usize) {
        let scripts = &self.tables.read().by_sha;
        let bytes = |script: &Arc<Script>| size_of::<Script>() + 2 * script.sha.len() + script.body.len();
        (scripts.len(), scripts.values().map(bytes).sum())
    }
}
