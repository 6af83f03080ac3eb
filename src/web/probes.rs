//! Decides if a load balancer should send clients to this server. It needs no worker, so a busy script does not delay it.

use crate::base::clock;
use crate::engine::Engine;
use crate::replication::link_to_primary::{LinkState, ReplicaStatus, ShardData};
use crate::replication::takeover::Obstacle;

pub(super) fn why_not_ready(engine: &Engine) -> Option<&'static str> {
    let obstacle = engine.obstacle_to_choice();
    // During a failover, a member of a group holds the requests of its clients.
    let holds_requests =
        |status: &ReplicaStatus| status.data == ShardData::Synced && engine.config.load().has_standalone_port();
    let lacks_link = |status: ReplicaStatus| status.link_state != LinkState::Connected && !holds_requests(&status);
    if obstacle == Some(Obstacle::Loading) {
        obstacle.map(Obstacle::description)
    } else if engine.shutdown.is_scheduled() {
        Some("The server is shutting down.")
    } else if engine.replication.role.status().is_some_and(lacks_link) {
        Some("The replica has no link to its primary.")
    } else if let Some(obstacle) = obstacle {
        Some(obstacle.description())
    } else if engine.indexes.are_rebuilding() {
        Some("The indexes are being rebuilt.")
    } else if engine.cluster.read(|state| state.serves_clients(clock::steady_ms())) == Some(false) {
        Some("The cluster is down.")
    } else {
        None
    }
}
