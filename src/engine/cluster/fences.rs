//! Keeps the messages of one client in their order if different nodes publish them.
//!
//! A *fence* is a message without subscribers. The node that has published last sends it behind its messages. The router
//! of the client waits until each other node has got the fence, and only then lets another node publish.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::base::clock;
use crate::engine::clients::ClientHandle;
use crate::engine::persistence_state::PendingJobResult;

/// The bus can lose a fence, together with the messages before it.
const LIFETIME_MS: u64 = 500;

enum Fence {
    Arrived,
    Awaited(PendingJobResult, Arc<ClientHandle>),
}

impl Fence {
    fn release(&self) {
        if let Fence::Awaited(outcome, client) = self {
            *outcome.lock() = Some(Ok(()));
            client.wake();
        }
    }
}

/// The fences that have either arrived or are awaited, by their random names. Each has the steady time of its end.
#[derive(Default)]
pub struct Fences(Mutex<HashMap<Vec<u8>, (Fence, u64)>>);

impl Fences {
    pub(super) fn on_arrival(&self, name: &[u8]) {
        self.meet(name, Fence::Arrived);
    }

    /// The result is set when the fence has arrived, or is overdue.
    pub fn wait_for(&self, name: &[u8], client: &Arc<ClientHandle>) -> PendingJobResult {
        let outcome = PendingJobResult::default();
        self.meet(name, Fence::Awaited(outcome.clone(), client.clone()));
        outcome
    }

    fn meet(&self, name: &[u8], new: Fence) {
        let mut fences = self.0.lock();
        match fences.remove(name) {
            Some((old, _)) => [old, new].iter().for_each(Fence::release),
            None => _ = fences.insert(name.to_vec(), (new, clock::steady_ms() + LIFETIME_MS)),
        }
    }

    pub fn remove_overdue(&self) {
        let now_ms = clock::steady_ms();
        self.0.lock().extract_if(|_, (_, end_ms)| *end_ms < now_ms).for_each(|(_, (fence, _))| fence.release());
    }
}
