//! Replicas that lack a [`Feature`], such as arrays or hash fields that expire.
//!
//! Such a replica ignores a command that it does not know, with its whole transaction, and still acknowledges it. So
//! while it is online, clients and moves cannot use the feature. A write can use it anyway, for example on the primary of
//! this server or during a full sync. Then the link is closed before the command reaches the stream. From then on the
//! replica needs a full sync, which fails while the data set needs the feature.
//!
//! If it is unknown whether a replica has a feature, clients may use the feature. Its first use closes the link. The
//! next full sync then has an RDB version that only a Redis with this feature loads.
//!
//! A write with [`Feature::JsonPaths`] is never refused, because the primary can send its result instead. The primary
//! also sends results for a Redis that has just lost its link, and for a Redis that follows one of its replicas.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::replica_list::Replica;
use crate::base::clock;
use crate::engine::clients::ClientHandle;
use crate::engine::{Engine, Session};
use crate::log::replication::NewerWrites;
use crate::replication::replica_options::{Probe, ReplicaOptions};
use crate::resp::ReplyError;
use crate::types::features::{Feature, FeatureSet};

/// For this time after a refused full sync, no other one begins for a replica that lacks the same feature.
const REFUSAL_MS: u64 = 3000;
/// INFO shows a refusal for this time. A replica that keeps trying is refused again sooner.
const REPORT_MS: u64 = 60_000;
/// The primary sends the results of JSON writes for this time after a Redis has left, or after a replica has asked.
const RESULTS_MS: u64 = 60_000;

struct Link {
    replica: Arc<Replica>,
    missing: FeatureSet,
    /// The features that the replica lacks or may lack. A write with one of them closes the link.
    avoided: FeatureSet,
}

impl Link {
    /// Returns an offset after which the stream has no write with [`Feature::JsonPaths`]. Returns `None` unless the
    /// replica is online and avoids this feature.
    fn first_safe_offset(&self) -> Option<u64> {
        self.replica.progress().online_offset().filter(|_| self.avoided.has(Feature::JsonPaths))
    }
}

/// Stands for all Redis servers with JSON that have lost their link, or that follow a replica.
struct AbsentRedis {
    /// A time of [`clock::steady_ms`].
    until_ms: u64,
    /// See [`Link::first_safe_offset`].
    first_safe_offset: Option<u64>,
}

#[derive(Default)]
struct Readers {
    links: Vec<Link>,
    absent: Option<AbsentRedis>,
}

impl Readers {
    /// Requests results for the next [`RESULTS_MS`].
    fn expect_redis(&mut self, first_safe_offset: Option<u64>) {
        let earlier = self.absent.take().and_then(|absent| absent.first_safe_offset);
        let first_safe_offset = earlier.into_iter().chain(first_safe_offset).min();
        self.absent = Some(AbsentRedis { until_ms: clock::steady_ms() + RESULTS_MS, first_safe_offset });
    }

    /// Removes and returns the matching links. A Redis with JSON among them becomes an [`AbsentRedis`].
    fn remove(&mut self, is_match: impl Fn(&Link) -> bool) -> Vec<Link> {
        let removed: Vec<Link> = self.links.extract_if(.., |link| is_match(link)).collect();
        for link in removed.iter().filter(|link| link.avoided.has(Feature::JsonPaths)) {
            self.expect_redis(link.first_safe_offset());
        }
        removed
    }

    fn first_safe_offset(&self) -> Option<u64> {
        let of_absent = self.absent.as_ref().and_then(|absent| absent.first_safe_offset);
        self.links.iter().filter_map(Link::first_safe_offset).chain(of_absent).min()
    }

    fn avoided(&self) -> u64 {
        let of_absent = if self.absent.is_some() { Feature::JsonPaths.bit() } else { 0 };
        self.links.iter().fold(of_absent, |all, link| all | link.avoided.0)
    }
}

/// The part of the stream that a replica can run.
pub(super) struct RunnableStream {
    /// `None` if the replica needs a full sync.
    pub first_offset: Option<u64>,
    /// False if the replica must not join a full sync that has already begun.
    pub may_share_sync: bool,
}

struct Refusal {
    time_ms: u64,
    feature: Feature,
    reason: String,
}

#[derive(Default)]
pub struct OlderReplicas {
    /// The features that commands have used since the start, also during the replay of the log.
    written: AtomicU64,
    /// The writes of earlier processes in the stored stream. After a compaction, the log no longer shows them.
    before_start: Mutex<NewerWrites>,
    /// The features that any reader avoids. It changes only under the lock of `readers`.
    avoided: AtomicU64,
    readers: Mutex<Readers>,
    last_refusal: Mutex<Option<Refusal>>,
}

impl OlderReplicas {
    /// Must be called before the replica gets a position in the stream. Sets the RDB version in `options`.
    pub(super) fn add(&self, replica: &Arc<Replica>, options: &mut ReplicaOptions) -> RunnableStream {
        let (missing, unknown) = (options.features().missing(), options.unknown_features());
        let needed = FeatureSet(self.written.load(Ordering::SeqCst) & unknown.0);
        let version = needed.iter().filter_map(Feature::rdb_version).max();
        options.set_rdb_version(version);
        let still_unknown = unknown.iter().filter(|feature| feature.rdb_version() > version);
        let avoided: FeatureSet = missing.iter().chain(still_unknown).collect();
        let first_safe_offset = self.change_readers(|readers| {
            if !avoided.is_empty() {
                readers.links.push(Link { replica: replica.clone(), missing, avoided });
            }
            readers.first_safe_offset()
        });
        // Read `written` again: a write before this point may not have seen the link.
        let (before_start, may_lack) = (*self.before_start.lock(), missing.0 | unknown.0);
        let first_offset = if before_start.features & may_lack == 0 { 0 } else { before_start.end_offset };
        let written = self.written.load(Ordering::SeqCst) & may_lack;
        let first_offset = match written {
            0 => Some(first_offset),
            _ => {
                first_safe_offset.filter(|_| written == Feature::JsonPaths.bit()).map(|offset| offset.max(first_offset))
            }
        };
        RunnableStream { first_offset, may_share_sync: written == 0 }
    }

    /// Remembers the newer writes from before the restart. `stream_end` is the end of the stored stream.
    pub(super) fn resume(&self, stored: NewerWrites, stream_end: u64) {
        *self.before_start.lock() = NewerWrites { end_offset: stored.end_offset.min(stream_end), ..stored };
    }

    /// Returns the newer writes of this process and of earlier ones.
    pub(super) fn newer_writes(&self) -> NewerWrites {
        self.before_start.lock().with(self.written.load(Ordering::SeqCst))
    }

    pub(super) fn remove(&self, client: &ClientHandle) {
        self.change_readers(|readers| readers.remove(|link| link.replica.client.id == client.id));
    }

    /// Requests results for the next [`RESULTS_MS`], because a Redis follows a replica.
    pub fn expect_redis(&self) {
        self.change_readers(|readers| readers.expect_redis(None));
    }

    /// Removes an expired [`AbsentRedis`], calls `change`, and updates `avoided`.
    fn change_readers<R>(&self, change: impl FnOnce(&mut Readers) -> R) -> R {
        let mut readers = self.readers.lock();
        readers.absent.take_if(|absent| absent.until_ms <= clock::steady_ms());
        let result = change(&mut readers);
        self.avoided.store(readers.avoided(), Ordering::SeqCst);
        result
    }

    /// Records that a full sync has failed, because `subject` needs a feature. Returns the reason.
    pub fn on_refused_sync(&self, subject: &str, feature: Feature) -> String {
        let reason = format!("{subject} needs a replica that is {}", feature.row().servers);
        *self.last_refusal.lock() = Some(Refusal { time_ms: clock::steady_ms(), feature, reason: reason.clone() });
        reason
    }

    /// Fails soon after a refused full sync. A replica logs an error with this code, and tries again after a second.
    pub fn check_sync(&self, missing: FeatureSet) -> Result<(), ReplyError> {
        match self.refusal_within(REFUSAL_MS).filter(|(feature, _)| missing.has(*feature)) {
            Some((_, reason)) => Err(ReplyError::Text(format!("NOMASTERLINK Can't SYNC: {reason}").into())),
            None => Ok(()),
        }
    }

    /// Returns the feature that has caused a recent refusal, unless a replica without this feature has synced since.
    pub fn refused_feature(&self) -> Option<Feature> {
        let (feature, _) = self.refusal_within(REPORT_MS)?;
        self.online_without(feature).is_empty().then_some(feature)
    }

    fn refusal_within(&self, age_ms: u64) -> Option<(Feature, String)> {
        let refusal = self.last_refusal.lock();
        let recent = refusal.as_ref().filter(|refusal| clock::steady_ms() < refusal.time_ms + age_ms)?;
        Some((recent.feature, recent.reason.clone()))
    }

    pub fn online_without(&self, feature: Feature) -> Vec<Arc<Replica>> {
        let is_match = |link: &&Link| link.missing.has(feature) && link.replica.progress().is_online();
        self.readers.lock().links.iter().filter(is_match).map(|link| link.replica.clone()).collect()
    }

    #[cold]
    fn refuse_if_online(&self, feature: Feature) -> Result<(), ReplyError> {
        let Some(replica) = self.online_without(feature).into_iter().next() else { return Ok(()) };
        let ((host, port), data, servers) = (replica.address(), feature.row().description, feature.row().servers);
        let hint = if replica.options.lock().probe == Probe::Failed {
            ". Let this server reach its port to check it"
        } else {
            ""
        };
        Err(ReplyError::Text(
            format!("ERR the replica {host}:{port} cannot hold {data}. Remove it, or use {servers}{hint}").into(),
        ))
    }

    #[cold]
    fn close_links(&self, feature: Feature) {
        self.change_readers(|readers| {
            for Link { replica, missing, .. } in readers.remove(|link| link.avoided.has(feature)) {
                replica.client.kill();
                let (peer, data) = (replica.client.peer.address(), feature.row().description);
                let verb = if missing.has(feature) { "cannot hold" } else { "may be too old for" };
                tracing::warn!("Closed the link to the replica {peer}: it {verb} {data}.");
            }
            if let (Feature::JsonPaths, Some(absent)) = (feature, &mut readers.absent) {
                absent.first_safe_offset = None;
            }
        });
    }
}

impl Engine {
    /// Returns true if a replica or an absent Redis lacks or may lack the feature.
    #[inline]
    pub fn is_avoided(&self, feature: Feature) -> bool {
        FeatureSet(self.replication.replicas.older.avoided.load(Ordering::Relaxed)).has(feature)
    }

    /// Returns true if the stream must have the results of the writes with [`Feature::JsonPaths`].
    pub fn needs_json_results(&self) -> bool {
        // Remove an absent Redis whose time is over.
        if self.is_avoided(Feature::JsonPaths) {
            self.replication.replicas.older.change_readers(|_| ());
        }
        self.is_avoided(Feature::JsonPaths)
    }

    /// Fails if an online replica lacks the feature. A command must call this before it uses the feature.
    /// Closing the link would be worse: the replica could take over without the later writes.
    #[inline]
    pub fn check_newer_write(&self, feature: Feature, session: &Session) -> Result<(), ReplyError> {
        let may_refuse = self.is_avoided(feature) && !session.is_from_primary_or_file();
        if may_refuse { self.replication.replicas.older.refuse_if_online(feature) } else { Ok(()) }
    }

    /// A command must call this if it has used a feature, before its effect is propagated.
    #[inline]
    pub fn on_newer_write(&self, feature: Feature) {
        let older = &self.replication.replicas.older;
        if !FeatureSet(older.written.load(Ordering::SeqCst)).has(feature) {
            // Update the file first. When `written` has the feature, other threads assume that the file has it too.
            self.feeds.replication_stream.store_features(feature.bit());
            older.written.fetch_or(feature.bit(), Ordering::SeqCst);
        }
        if FeatureSet(older.avoided.load(Ordering::SeqCst)).has(feature) {
            older.close_links(feature);
        }
    }

    /// Does both steps, for a command that will use the feature unless this call fails.
    pub fn begin_newer_write(&self, feature: Feature, session: &Session) -> Result<(), ReplyError> {
        self.check_newer_write(feature, session).map(|()| self.on_newer_write(feature))
    }
}
