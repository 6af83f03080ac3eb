//! The background work for transactions across shards. It runs on the first worker, and sleeps without them.
//!
//! - It ends the holds whose lease is over.
//! - On a primary, it becomes the coordinator of each record that has waited too long.
//! - It tells the shards which records the coordinators of this node have finished.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use super::attempt::{about_record, read_state};
use crate::base::clock;
use crate::cluster::NodeId;
use crate::cluster::transactions::coordinator::{Answer, Coordinator, Outcome, Then};
use crate::cluster::transactions::record::{RecordHead, Stage};
use crate::cluster::transactions::{KEPT_MS, TransactionId};
use crate::engine::Engine;
use crate::engine::clients::{ClientHandle, Peer};
use crate::net::forwarding::LinkPurpose;
use crate::net::routing::route::Route;
use crate::net::worker::with_links;
use crate::resp::encode_command;

const PERIOD: Duration = Duration::from_millis(20);
/// Time for which a message waits for its link.
const LINK_TIME: Duration = Duration::from_millis(100);
/// The pauses between two attempts grow within this range.
const RETRY_MS: std::ops::RangeInclusive<u64> = 50..=2000;
/// A shard that the cluster has not known for this time has no record, because it could not have left with one.
const GONE_MS: u64 = 10_000;
/// Number of records that this node takes over at the same time.
const RUNNING_MAX: usize = 64;

pub fn start(engine: &Arc<Engine>) {
    if engine.cluster.is_enabled() {
        spawn_local(watch(engine.clone()));
    }
}

async fn watch(engine: Arc<Engine>) {
    let (holds, running) = (&engine.cluster.holds, Rc::new(RefCell::new(BTreeSet::new())));
    // The steady time since which this primary has seen each record in its stage.
    let mut seen: BTreeMap<TransactionId, (Stage, u64)> = BTreeMap::new();
    loop {
        if holds.is_empty() && engine.catalog.current().transactions.is_empty() {
            holds.needs_care.notified().await;
        }
        sleep(PERIOD).await;
        let (catalog, now_ms) = (engine.catalog.current(), clock::steady_ms());
        holds.end_overdue(now_ms);
        for (shard, ids) in std::mem::take(&mut *engine.cluster.transactions.finished.lock()) {
            let engine = engine.clone();
            spawn_local(async move { forget(&engine, shard, &ids).await });
        }
        let heads: Vec<_> = catalog.transactions.values().map(|it| &it.head).filter(|_| !engine.is_replica()).collect();
        let since_of = |head: &RecordHead| seen.get(&head.id).filter(|it| it.0 == head.stage).map_or(now_ms, |it| it.1);
        seen = heads.iter().map(|head| (head.id, (head.stage, since_of(head)))).collect();
        for (head, (_, since_ms)) in heads.into_iter().zip(seen.values()) {
            let wait_ms = if head.stage == Stage::Prepared { head.patience_ms } else { KEPT_MS };
            let has_room = head.stage == Stage::Prepared || running.borrow().len() < RUNNING_MAX;
            if now_ms >= since_ms.saturating_add(wait_ms) && has_room && running.borrow_mut().insert(head.id) {
                let (engine, head, running) = (engine.clone(), head.clone(), running.clone());
                spawn_local(async move {
                    take_over(&engine, &head).await;
                    running.borrow_mut().remove(&head.id);
                });
            }
        }
    }
}

/// Ends early if the record changes, or if this node is no longer a primary.
async fn take_over(engine: &Arc<Engine>, head: &RecordHead) {
    let Some(own) = engine.cluster.topology().map(|it| it.nodes()[usize::from(it.myself())].shard_id) else { return };
    // The directory of this node may come from another cluster.
    let shards: Vec<NodeId> = head.shards.iter().copied().filter(|shard| *shard != own).chain([own]).collect();
    let ((mut coordinator, mut round), mut known_ms) =
        (Coordinator::resume(shards.len()), vec![clock::steady_ms(); shards.len()]);
    let began_ms = clock::steady_ms();
    let outcome = loop {
        if round.then == Then::AnswersAgain {
            sleep(Duration::from_millis(
                ((clock::steady_ms() - began_ms) / 16).clamp(*RETRY_MS.start(), *RETRY_MS.end()),
            ))
            .await;
            let stage = engine.catalog.current().transactions.get(&head.id).map(|record| record.head.stage);
            if stage != Some(head.stage) || engine.is_replica() {
                return;
            }
        }
        let mut next = None;
        // This node comes first, so that a silent shard does not keep its slots held.
        for (number, message) in round.messages.iter().copied().rev() {
            let (shard, now_ms) = (shards[number], clock::steady_ms());
            if engine.cluster.topology().is_some_and(|it| !it.is_ok || it.primary_of_shard(shard).is_some()) {
                known_ms[number] = now_ms;
            }
            let answer =
                match call(engine, shard, about_record(head.id, shard, message, |words| encode_command(words))).await {
                    Some(reply) => read_state(&reply),
                    None if now_ms > known_ms[number] + GONE_MS => Answer::NoRecord,
                    None => Answer::Lost,
                };
            if message.needs_answer() {
                next = coordinator.answer(number, answer);
            }
        }
        match (round.then, next) {
            (Then::End(outcome), _) => break outcome,
            (_, next) => round = next.expect("each message has its answer"),
        }
    };
    if head.stage == Stage::Prepared {
        engine.statistics.totals.cross_shard_takeovers.add(1);
        tracing::debug!("The transaction {} has lost its coordinator. Its outcome is {outcome:?}.", head.id);
    } else if outcome == Outcome::Committed {
        forget(engine, own, &[head.id]).await;
    }
}

/// If this fails, the shard removes the records later by itself.
async fn forget(engine: &Arc<Engine>, shard: NodeId, ids: &[TransactionId]) {
    let words = ["CLUSTER", "TXEND", "FORGET"].map(String::from).into_iter().chain(ids.iter().map(u64::to_string));
    call(engine, shard, encode_command(&words.collect::<Vec<_>>())).await;
}

/// Sends one request to the primary of a shard, in a session of its own.
async fn call(engine: &Arc<Engine>, shard: NodeId, request: Vec<u8>) -> Option<Vec<u8>> {
    let topology = engine.cluster.topology()?;
    let node =
        Some(&topology.nodes()[usize::from(topology.primary_of_shard(shard)?)]).filter(|node| !node.is_failed)?;
    let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
    let mut route = Route::new(node, with_links(|links| links.channel(engine, node.id, LinkPurpose::Routing, &waker))?);
    timeout(LINK_TIME, poll_fn(|_| if route.is_ready() { Poll::Ready(()) } else { Poll::Pending })).await.ok()?;
    let nowhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    route.open(&ClientHandle::new(u64::MAX, Peer::Tcp { peer: nowhere, local: nowhere }, -1, 0, 0), None, &[]);
    route.push_request(&request);
    let mut reply = Vec::new();
    let read = poll_fn(|_| {
        let outcome = route.read(Some(&mut reply), &mut Vec::new());
        route.send();
        outcome
    });
    read.await.ok().map(|()| reply)
}
