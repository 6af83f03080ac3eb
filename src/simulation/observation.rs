//! The state of a server at one moment, as the checks need it.

use super::{volatile, writes};
use crate::base::digest::Digest;
use crate::base::key_slot::SlotId;
use crate::engine::Engine;
use crate::persistence::simulation::visit_digests;
use crate::replication::history::History;

pub struct Observation {
    /// The digest of all stored keys and hash fields, including those that have expired.
    pub all_keys: Digest,
    /// The digest of the keys that have marks.
    pub marked_keys: Digest,
    /// `None` while the server has no stream.
    pub history: Option<History>,
    /// True if the server knows that its keys differ from its stream.
    pub is_inexact: bool,
    /// The offset after the last write, if the server is a primary whose writes are paused.
    pub paused_offset: Option<u64>,
}

impl Observation {
    pub fn of(engine: &Engine) -> Observation {
        Observation::of_slots(engine, writes::slots())
    }

    /// `slots` must contain all slots with keys.
    pub fn of_slots(engine: &Engine, slots: impl Iterator<Item = SlotId>) -> Observation {
        let (mut all_keys, mut marked_keys) = (Digest::default(), Digest::default());
        for slot in slots {
            visit_digests(engine, slot, |db, digest| {
                all_keys.combine(digest);
                if db != volatile::DATABASE {
                    marked_keys.combine(digest);
                }
            });
        }
        let stream = &engine.feeds.replication_stream;
        let is_paused = !engine.is_replica() && engine.pause.current().is_some();
        Observation {
            all_keys,
            marked_keys,
            history: (engine.is_replica() || stream.accepts_effects()).then(|| engine.stream_history()),
            is_inexact: engine.is_inexact_copy(),
            paused_offset: is_paused.then(|| stream.written_offset()),
        }
    }
}
