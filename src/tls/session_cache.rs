//! The sessions that clients can resume. The cache of rustls has no time limit, so each value begins with its deadline.

use std::sync::Arc;

use rustls::server::{ServerSessionMemoryCache, StoresServerSessions};

use crate::base::clock;
use crate::config::Config;

/// The cache allocates its table at once, so its size needs a limit.
const SESSIONS_MAX: u32 = 100_000;

#[derive(Debug)]
pub(super) struct SessionCache {
    sessions: Arc<ServerSessionMemoryCache>,
    lifetime_ms: u64,
}

impl SessionCache {
    pub fn new(config: &Config) -> SessionCache {
        let size = Some(config.tls_session_cache_size).filter(|size| (1..SESSIONS_MAX).contains(size));
        // A full cache of rustls keeps one entry free.
        let sessions = ServerSessionMemoryCache::new(size.unwrap_or(SESSIONS_MAX) as usize + 1);
        SessionCache { sessions, lifetime_ms: u64::from(config.tls_session_cache_timeout) * 1000 }
    }
}

fn if_current(stored: Vec<u8>) -> Option<Vec<u8>> {
    let (deadline_ms, session) = stored.split_first_chunk()?;
    (clock::steady_ms() < u64::from_le_bytes(*deadline_ms)).then(|| session.to_vec())
}

impl StoresServerSessions for SessionCache {
    fn put(&self, key: Vec<u8>, session: Vec<u8>) -> bool {
        let deadline_ms = clock::steady_ms() + self.lifetime_ms;
        self.sessions.put(key, [&deadline_ms.to_le_bytes(), &session[..]].concat())
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.sessions.get(key).and_then(if_current)
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.sessions.take(key).and_then(if_current)
    }

    fn can_cache(&self) -> bool {
        true
    }
}
