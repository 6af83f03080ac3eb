//! The sessions that clients can resume. The cache of rustls has no time limit, and allocates its whole table at once.
//! This one grows with its content. A session includes the certificates of its client. This memory does not count for
//! `maxmemory`, so that new connections evict no keys.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use rustls::server::StoresServerSessions;

use crate::base::clock;
use crate::base::memory::Gauge;
use crate::config::Config;

/// The size of the cache if the directive sets no limit or a higher one.
const SESSIONS_MAX: u32 = 100_000;

#[derive(Debug)]
pub(super) struct SessionCache {
    sessions: Mutex<Sessions>,
    memory: Gauge,
    size: usize,
    lifetime_ms: u64,
}

#[derive(Debug, Default)]
struct Sessions {
    by_key: BTreeMap<Vec<u8>, StoredSession>,
    /// The keys by the numbers of their sessions, so the oldest is the first.
    keys: BTreeMap<u64, Vec<u8>>,
    last_number: u64,
}

#[derive(Debug)]
struct StoredSession {
    number: u64,
    deadline_ms: u64,
    bytes: Vec<u8>,
}

impl StoredSession {
    fn is_current(&self) -> bool {
        clock::steady_ms() < self.deadline_ms
    }
}

impl Sessions {
    fn remove(&mut self, key: &[u8]) -> Option<StoredSession> {
        self.by_key.remove(key).inspect(|session| drop(self.keys.remove(&session.number)))
    }

    /// Removes the oldest sessions, until at most `count` are left and none has expired.
    fn trim(&mut self, count: usize) {
        while let Some(oldest) = self.keys.first_entry()
            && (self.by_key.len() > count || !self.by_key[oldest.get()].is_current())
        {
            self.by_key.remove(&oldest.remove());
        }
    }
}

impl SessionCache {
    pub fn new(config: &Config) -> SessionCache {
        let size = Some(config.tls_session_cache_size).filter(|size| (1..SESSIONS_MAX).contains(size));
        let lifetime_ms = u64::from(config.tls_session_cache_timeout) * 1000;
        SessionCache {
            sessions: Mutex::default(),
            memory: Gauge::default(),
            size: size.unwrap_or(SESSIONS_MAX) as usize,
            lifetime_ms,
        }
    }
}

impl StoresServerSessions for SessionCache {
    fn put(&self, key: Vec<u8>, bytes: Vec<u8>) -> bool {
        let mut sessions = self.sessions.lock();
        // The copies have no spare capacity, and the gauge sees their allocation.
        self.memory.measure(|| {
            sessions.remove(&key);
            sessions.last_number += 1;
            let (number, deadline_ms) = (sessions.last_number, clock::steady_ms() + self.lifetime_ms);
            sessions.keys.insert(number, key.clone());
            sessions.by_key.insert(key.clone(), StoredSession { number, deadline_ms, bytes: bytes.clone() });
            sessions.trim(self.size);
        });
        true
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.sessions.lock().by_key.get(key).filter(|session| session.is_current()).map(|session| session.bytes.clone())
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        let bytes = self.get(key);
        // Only one caller may get a session.
        self.memory.measure(|| self.sessions.lock().remove(key).map(drop)).and(bytes)
    }

    fn can_cache(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_sessions_stay_until_they_are_taken_or_expire() {
        let cache = SessionCache::new(&Config { tls_session_cache_size: 2, ..Config::default() });
        for key in [1, 2, 1, 3] {
            cache.put(vec![key], vec![key * 10]);
        }
        assert_eq!([1, 2, 3].map(|key| cache.get(&[key])), [Some(vec![10]), None, Some(vec![30])]);
        assert_eq!([cache.take(&[1]), cache.take(&[1])], [Some(vec![10]), None]);
        let expired = SessionCache { lifetime_ms: 0, ..cache };
        expired.put(vec![4], vec![40]);
        assert_eq!([expired.get(&[4]), expired.take(&[4])], [None, None]);
    }

    #[test]
    fn the_gauge_has_the_memory_of_the_sessions() {
        let cache = SessionCache::new(&Config::default());
        cache.put(vec![1], vec![0; 100_000]);
        assert!(cache.memory.bytes() >= 100_000);
        assert!(cache.take(&[1]).is_some() && cache.memory.bytes() < 10_000);
    }
}
