//! Spreads the definitions of indexes among the primaries of a cluster. [`Definitions`] has the rules of their versions.
//!
//! A command gets promises from a majority of the primaries (see [`cairn_search::Promise`]), and sends them its change. A
//! background thread brings the others up to date: nodes that were away, new shards, and replicas that have taken over.
//! It exists only on nodes that have had an index. Replicas learn only from their stream.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_search::{Decoder, Definitions, Encoder, Version};

use super::shards::{DAMAGED_MESSAGE, PendingReply, ShardError};
use crate::base::{clock, random};
use crate::cluster::NodeId;
use crate::engine::Engine;
use crate::resp::ReplyError;

/// A node that needs longer for its reply counts as unavailable.
const REPLY_MS_MAX: u64 = 3000;
/// After such a timeout, a node has a shorter limit for some time. Otherwise each queued change would wait for it.
const SILENT_REPLY_MS_MAX: u64 = 200;
const SILENT_MS: u64 = 10_000;
const STEP: Duration = Duration::from_secs(1);
/// Without a known change, one random primary is checked after this many steps.
const STEPS_PER_CHECK: u64 = 5;

/// The reply to FT._SHARD DEFINITIONS and PREPARE.
pub struct Report {
    pub definitions: Definitions,
    /// The reason why the node cannot take a new index.
    pub refusal: Option<ReplyError>,
    /// After PREPARE, the ballot that has the promise of the node.
    pub promised: Version,
}

impl Report {
    /// Leaves out the definitions if they have the digest of the node that asks.
    pub fn encode(
        definitions: &Definitions,
        their_digest: u64,
        refusal: Option<ReplyError>,
        promised: Version,
    ) -> Vec<u8> {
        let mut encoder = Encoder::default();
        promised.encode(&mut encoder);
        encoder.bytes(&if definitions.digest() == their_digest { Vec::new() } else { definitions.encode() });
        encoder.bytes(refusal.as_ref().map_or(&[][..], |error| error.bytes()));
        encoder.finish()
    }

    pub fn decode(message: &[u8], own: &Definitions) -> Option<Report> {
        let (promised, definitions, refusal) =
            Decoder::read_all(message, |it| Some((Version::decode(it)?, it.bytes()?, it.bytes()?)))?;
        Some(Report {
            promised,
            definitions: if definitions.is_empty() { own.clone() } else { Definitions::decode(definitions)? },
            refusal: (!refusal.is_empty()).then(|| ReplyError::Bytes(refusal.to_vec())),
        })
    }
}

pub type Outcomes<T> = BTreeMap<NodeId, Result<T, ShardError>>;

/// Returns true if the caller no longer waits. The missing nodes then count as unavailable.
pub type MustStop<'a> = &'a dyn Fn() -> bool;
pub const NEVER: MustStop<'static> = &|| false;

/// Sends FT._SHARD to several nodes at once, and waits for their replies.
pub fn ask_all<'a>(engine: &Engine, questions: impl Iterator<Item = (NodeId, Vec<&'a [u8]>)>) -> Outcomes<Vec<u8>> {
    ask_until(engine, questions, NEVER)
}

fn ask_until<'a>(
    engine: &Engine,
    questions: impl Iterator<Item = (NodeId, Vec<&'a [u8]>)>,
    must_stop: MustStop<'_>,
) -> Outcomes<Vec<u8>> {
    let pending: Vec<_> = questions.map(|(node, arguments)| (node, engine.ask_shard(node, &arguments))).collect();
    let (start_ms, timeouts) = (clock::steady_ms(), &engine.indexes.shards.timeouts);
    timeouts.lock().retain(|_, at_ms| start_ms < *at_ms + SILENT_MS);
    let outcome = |(node, wait): (NodeId, PendingReply<'_>)| {
        let end_ms = start_ms + if timeouts.lock().contains_key(&node) { SILENT_REPLY_MS_MAX } else { REPLY_MS_MAX };
        let reply = wait(&|| clock::steady_ms() > end_ms || must_stop());
        if reply.is_ok() {
            timeouts.lock().remove(&node);
        } else if clock::steady_ms() > start_ms + REPLY_MS_MAX {
            timeouts.lock().insert(node, clock::steady_ms());
        }
        (node, reply)
    };
    pending.into_iter().map(outcome).collect()
}

/// Asks nodes for their definitions. Those that equal `own` are not transferred.
pub fn fetch(
    engine: &Engine,
    nodes: impl IntoIterator<Item = NodeId>,
    own: &Definitions,
    must_stop: MustStop<'_>,
) -> Outcomes<Report> {
    ask_for_reports(engine, nodes, own, &[b"DEFINITIONS", &own.digest().to_le_bytes()], must_stop)
}

/// Like [`fetch`], and also asks each node for its promise.
pub fn prepare(
    engine: &Engine,
    nodes: impl IntoIterator<Item = NodeId>,
    own: &Definitions,
    ballot: Version,
) -> Outcomes<Report> {
    ask_for_reports(engine, nodes, own, &[b"PREPARE", &own.digest().to_le_bytes(), &encode_ballot(ballot)], NEVER)
}

pub fn encode_ballot(ballot: Version) -> Vec<u8> {
    let mut encoder = Encoder::default();
    ballot.encode(&mut encoder);
    encoder.finish()
}

fn ask_for_reports(
    engine: &Engine,
    nodes: impl IntoIterator<Item = NodeId>,
    own: &Definitions,
    question: &[&[u8]],
    must_stop: MustStop<'_>,
) -> Outcomes<Report> {
    let replies = ask_until(engine, nodes.into_iter().map(|node| (node, question.to_vec())), must_stop);
    let decode = |reply: Vec<u8>| Report::decode(&reply, own).ok_or(ShardError::Failed(DAMAGED_MESSAGE));
    replies.into_iter().map(|(node, reply)| (node, reply.and_then(decode))).collect()
}

/// Returns the newest version of each name in `own` and in the reports.
pub fn newest(own: &Definitions, reports: &Outcomes<Report>) -> Definitions {
    let mut newest = own.clone();
    reports.values().flatten().for_each(|report| newest.merge(&report.definitions));
    newest
}

/// Sends the missing definitions to each node that has replied.
pub fn update(engine: &Engine, reports: &Outcomes<Report>, definitions: &Definitions) -> Outcomes<()> {
    update_until(engine, reports, definitions, NEVER)
}

pub fn update_until(
    engine: &Engine,
    reports: &Outcomes<Report>,
    definitions: &Definitions,
    must_stop: MustStop<'_>,
) -> Outcomes<()> {
    send_missing(engine, reports, definitions, &[b"MERGE"], must_stop, |_, missing| !missing.is_empty())
}

/// Ends a change on each node that has given it a promise, and sends this node the missing definitions.
pub fn commit(engine: &Engine, reports: &Outcomes<Report>, definitions: &Definitions, ballot: Version) -> Outcomes<()> {
    send_missing(engine, reports, definitions, &[b"COMMIT", &encode_ballot(ballot)], NEVER, |report, _| {
        report.promised == ballot
    })
}

fn send_missing(
    engine: &Engine,
    reports: &Outcomes<Report>,
    definitions: &Definitions,
    command: &[&[u8]],
    must_stop: MustStop<'_>,
    is_wanted: impl Fn(&Report, &Definitions) -> bool,
) -> Outcomes<()> {
    let messages = reports.iter().filter_map(|(node, report)| {
        let report = report.as_ref().ok()?;
        let missing = definitions.newer_than(&report.definitions);
        is_wanted(report, &missing).then(|| (*node, missing.encode()))
    });
    let messages: Vec<(NodeId, Vec<u8>)> = messages.collect();
    let questions = messages.iter().map(|(node, missing)| (*node, [command, &[missing]].concat()));
    let mut replies = ask_until(engine, questions, must_stop);
    let outcome = |(node, report): (&NodeId, &Result<Report, ShardError>)| {
        (*node, report.as_ref().map_err(Clone::clone).and_then(|_| replies.remove(node).transpose()).map(drop))
    };
    reports.iter().map(outcome).collect()
}

/// Lets the background thread look for work. Starts it at the first call.
pub(super) fn wake(engine: &Arc<Engine>) {
    let start = || {
        let engine = Arc::downgrade(engine);
        let started = std::thread::Builder::new().name("index-exchange".into()).spawn(move || run(&engine));
        let warn = |error: &_| tracing::warn!("Other shards get the indexes only when a query needs them: {error}");
        started.inspect_err(warn).ok().map(|handle| handle.thread().clone())
    };
    engine.indexes.shards.exchange_thread.get_or_init(start).iter().for_each(std::thread::Thread::unpark);
}

fn run(engine: &Weak<Engine>) {
    let mut exchange = Exchange::default();
    while let Some(engine) = engine.upgrade() {
        exchange.step(&engine);
        engine.indexes.shards.links.get().iter().for_each(|links| links.close_idle());
        drop(engine);
        std::thread::park_timeout(STEP);
    }
}

#[derive(Default)]
struct Exchange {
    digest: u64,
    /// The primaries that have all definitions with this digest.
    informed: BTreeSet<NodeId>,
    /// The primaries whose refusal is in the server log.
    refusing: BTreeSet<NodeId>,
    step_count: u64,
}

impl Exchange {
    fn step(&mut self, engine: &Engine) {
        let (Some(layout), catalog) = (engine.layout(), engine.catalog.committed()) else { return };
        let own = &catalog.indexes;
        let is_source = layout.shards.contains_key(&layout.myself) && !own.is_empty();
        let is_same = std::mem::replace(&mut self.digest, own.digest()) == self.digest;
        self.informed.retain(|node| is_source && is_same && layout.shards.contains_key(node));
        self.step_count += 1;
        let is_check_due = self.step_count.is_multiple_of(STEPS_PER_CHECK);
        if is_check_due && !self.informed.is_empty() {
            let checked = self.informed.iter().nth(random::below(self.informed.len() as u64) as usize).copied();
            self.informed.retain(|node| Some(*node) != checked);
        }
        let is_due = |node: &NodeId| !self.informed.contains(node) && (is_check_due || !self.refusing.contains(node));
        let nodes = layout.shards.keys().copied().filter(|node| is_source && *node != layout.myself && is_due(node));
        for (node, outcome) in update(engine, &fetch(engine, nodes, own, NEVER), own) {
            match outcome {
                Ok(()) => {
                    self.informed.insert(node);
                    self.refusing.remove(&node);
                }
                Err(ShardError::Failed(error)) if self.refusing.insert(node) => {
                    let reason = String::from_utf8_lossy(error.bytes());
                    tracing::warn!("The node {} does not take the indexes: {reason}", node.as_str());
                }
                Err(ShardError::Failed(_) | ShardError::Unavailable(_)) => {}
            }
        }
    }
}
