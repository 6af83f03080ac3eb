//! A cache of scripts for one worker. It finds a script by a fast hash, without the lock of the registry. So EVAL does
//! not have to compute the SHA-1 of the script.

use std::collections::HashMap;
use std::sync::Arc;

use super::registry::{Script, Scripts};
use crate::base::hash::KeyHasher;
use crate::base::sha1;

/// If the cache reaches this size, it is emptied.
const SCRIPTS_MAX: usize = 4096;

#[derive(Default)]
pub struct ScriptCache {
    generation: u64,
    /// Contains each script twice: by the hash of its source, and by the hash of its SHA-1. A search also compares the
    /// source or the SHA-1, because two hashes can be equal.
    by_hash: HashMap<u64, Arc<Script>, foldhash::fast::FixedState>,
}

impl ScriptCache {
    /// Returns the script with this source, if it is registered.
    pub fn find_by_body(&mut self, scripts: &Scripts, hasher: &KeyHasher, body: &[u8]) -> Option<Arc<Script>> {
        self.clear_if_outdated(scripts);
        let hash = hasher.hash(body);
        if let Some(found) = self.by_hash.get(&hash).filter(|found| *found.body == *body) {
            return Some(found.clone());
        }
        let found = scripts.get(sha1::hex(body).as_bytes())?;
        self.insert(hash, &found);
        Some(found)
    }

    /// Returns the script with this SHA-1, if it is registered.
    pub fn find_by_sha(&mut self, scripts: &Scripts, hasher: &KeyHasher, sha: &[u8]) -> Option<Arc<Script>> {
        self.clear_if_outdated(scripts);
        let hash = hasher.hash(sha);
        if let Some(found) = self.by_hash.get(&hash).filter(|found| found.sha.as_bytes() == sha) {
            return Some(found.clone());
        }
        let found = scripts.get(sha)?;
        self.insert(hash, &found);
        Some(found)
    }

    fn insert(&mut self, hash: u64, script: &Arc<Script>) {
        if self.by_hash.len() >= SCRIPTS_MAX {
            self.by_hash.clear();
        }
        self.by_hash.insert(hash, script.clone());
    }

    /// Empties the cache if scripts were removed from the registry.
    fn clear_if_outdated(&mut self, scripts: &Scripts) {
        let generation = scripts.generation();
        if generation != self.generation {
            self.generation = generation;
            self.by_hash.clear();
        }
    }
}
