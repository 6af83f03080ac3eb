//! Hands a primary over to its best replica before the process ends, so that clients need not wait for an election.
//!
//! A Cairn replica gets the request on the bus, so the replication user needs no further permission. Other replicas get
//! the command CLUSTER FAILOVER, as from an operator.

use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::cluster::ClusterState;
use crate::cluster::manual_failover::HandoverRequest;
use crate::cluster::node::NodeAddress;
use crate::engine::Engine;
use crate::replication::replica::auth_words;
use crate::resp::write_command;

const TIME_LIMIT: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(10);

/// Asks the best replica to take over. Returns when this node is a replica, or at the latest after `TIME_LIMIT`.
/// Returns at once if there is no working replica.
pub async fn hand_over(engine: &Engine) {
    let Some(handover) = engine.administer_cluster(ClusterState::begin_handover).flatten() else { return };
    let replica = &handover.address;
    tracing::info!("Handing over to the replica {}:{} before exiting.", replica.ip, replica.port);
    let handed_over = timeout(TIME_LIMIT, async {
        match handover.request {
            HandoverRequest::Bus => {}
            HandoverRequest::BusAndCommand => drop(request_failover(engine, replica).await),
            HandoverRequest::Command => request_failover(engine, replica).await?,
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

async fn request_failover(engine: &Engine, replica: &NodeAddress) -> Result<(), String> {
    let config = engine.config.load();
    let (mut commands, mut command_count) = (Vec::new(), 1);
    if let Some(words) = auth_words(&config.masteruser, &config.masterauth) {
        write_command(&mut commands, &words);
        command_count += 1;
    }
    write_command(&mut commands, &["CLUSTER", "FAILOVER"]);
    let failed = |error: std::io::Error| error.to_string();
    let socket = TcpStream::connect((replica.ip.as_str(), replica.port)).await.map_err(failed)?;
    let tls = engine.tls.connector(config.tls_replication).map_err(failed)?;
    let mut stream = tls.connect(&replica.ip, socket).await.map_err(failed)?;
    stream.write_all(&commands).await.map_err(failed)?;
    // The reply of each command is one line.
    let mut replies = BufReader::new(stream).lines();
    for _ in 0..command_count {
        match replies.next_line().await.map_err(failed)? {
            Some(line) if line.starts_with('-') => return Err(line),
            Some(_) => {}
            None => return Err("the connection was closed".to_owned()),
        }
    }
    Ok(())
}
