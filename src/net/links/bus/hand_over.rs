//! Hands a primary over to its best replica before the process ends, so that clients need not wait for an election.
//!
//! A Cairn replica gets the request on the bus, so the replication user needs no further permission. Other replicas get
//! the command CLUSTER FAILOVER, as from an operator. If the primary has lost writes, it adds the option FORCE.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::cluster::ClusterState;
use crate::cluster::manual_failover::{self, HandoverRequest};
use crate::cluster::node::NodeAddress;
use crate::engine::Engine;
use crate::net::client::{ClientError, Fault};
use crate::net::links::peer;
use crate::resp::ReplyLimits;

const TIME_LIMIT: Duration = Duration::from_millis(manual_failover::TIMEOUT_MS);
const POLL: Duration = Duration::from_millis(10);
const FAILOVER: &[&str] = &["CLUSTER", "FAILOVER"];

/// Asks the best replica to take over. Returns when this node is a replica, or at the latest after `TIME_LIMIT`.
/// Returns at once if there is no working replica.
pub async fn hand_over(engine: &Engine) {
    let Some(handover) = engine.administer_cluster(ClusterState::begin_handover).flatten() else { return };
    let replica = &handover.address;
    tracing::info!("Handing over to the replica {}:{} before exiting.", replica.ip, replica.port);
    let handed_over = timeout(TIME_LIMIT, async {
        match handover.request {
            HandoverRequest::Bus => {}
            HandoverRequest::Command => send_commands(engine, replica, &[FAILOVER]).await?,
        }
        while engine.cluster.read(|state| state.is_handing_over(&handover)) == Some(true) {
            sleep(POLL).await;
        }
        Ok::<(), String>(())
    });
    match handed_over.await {
        Ok(Ok(())) => {}
        Ok(Err(reason)) => tracing::warn!("The replica does not take over: {reason}"),
        Err(_) => tracing::warn!("The replica has not taken over in {} seconds.", TIME_LIMIT.as_secs()),
    }
}

/// Asks a replica to take over at once, with the data that it has.
pub(super) async fn force_failover(engine: Arc<Engine>, replica: NodeAddress) {
    // Send PING first, so that a paused replica does not get the command. It would run the command later, and might
    // then replace a new primary.
    let commands = [&["PING"][..], &["CLUSTER", "FAILOVER", "FORCE"]];
    let sent = timeout(TIME_LIMIT, send_commands(&engine, &replica, &commands)).await;
    if let Err(reason) = sent.unwrap_or_else(|_| Err("it does not answer".to_owned())) {
        let NodeAddress { ip, port, .. } = replica;
        tracing::warn!("The shard is down until the replica {ip}:{port} accepts CLUSTER FAILOVER FORCE: {reason}");
    }
}

/// Logs in as the replication user, and sends each command after the reply to the previous one. The caller limits the time.
///
/// Only the last reply decides, because the last command can succeed although AUTH or PING has failed.
async fn send_commands(engine: &Engine, replica: &NodeAddress, commands: &[&[&str]]) -> Result<(), String> {
    let failed = |error: ClientError| peer::explain_opening(&error.into());
    let mut connection = peer::open(engine, (&replica.ip, replica.port), Duration::MAX).await.map_err(failed)?;
    let mut errors = match peer::send_masterauth(engine, &mut connection).await {
        Err(ClientError::NotSent(Fault::Refused(text))) => vec![format!("-{text}")],
        other => other.map(|()| Vec::new()).map_err(failed)?,
    };
    for words in commands {
        match connection.call(words, ReplyLimits::LINE).await.map_err(failed)?.error() {
            Some(text) => errors.push(format!("-{text}")),
            None => errors.clear(),
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(errors.join(" ")) }
}
