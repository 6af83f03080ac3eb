//! Hands a primary over to its best replica before the process ends, so that clients need not wait for an election.
//!
//! The replica gets the command CLUSTER FAILOVER, as from an operator. So this works with replicas of Redis and Valkey,
//! too.

use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::cluster::ClusterState;
use crate::cluster::node::NodeAddress;
use crate::engine::Engine;
use crate::resp::write_command;

const TIME_LIMIT: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(10);

/// Asks the best replica to take over. Returns when this node is a replica, or at the latest after `TIME_LIMIT`.
/// Returns at once if there is no working replica.
pub async fn hand_over(engine: &Engine) {
    let replica = engine.cluster.read(|state| {
        let replica = state.best_replica().filter(|_| state.has_slots_or_imports())?;
        Some(state.node(replica).address.clone())
    });
    let Some(replica) = replica.flatten() else { return };
    tracing::info!("Handing over to the replica {}:{} before exiting.", replica.ip, replica.port);
    let handed_over = timeout(TIME_LIMIT, async {
        request_failover(engine, &replica).await?;
        // Stop waiting if the replica disconnects. It may be shutting down, too.
        let must_wait = |state: &mut ClusterState| {
            state.myself().is_primary() && state.nodes().any(|(_, node)| node.address == replica && node.is_connected)
        };
        while engine.cluster.read(must_wait) == Some(true) {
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
    if !config.masterauth.is_empty() {
        let words = ["AUTH", &config.masteruser, &config.masterauth];
        let words: Vec<&str> = words.into_iter().filter(|word| !word.is_empty()).collect();
        write_command(&mut commands, &words);
        command_count += 1;
    }
    write_command(&mut commands, &["CLUSTER", "FAILOVER"]);
    let failed = |error: std::io::Error| error.to_string();
    let mut stream = TcpStream::connect((replica.ip.as_str(), replica.port)).await.map_err(failed)?;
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
