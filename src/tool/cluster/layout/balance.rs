//! The moves of `create` and `shrink`: which share each primary gets, and what it needs before it gets slots.

use super::memory::MemoryReports;
use super::obstacle::Obstacle;
use super::turn::LayoutCommand;
use crate::base::key_slot::SLOT_COUNT;
use crate::tool::cluster::client::Client;
use crate::tool::cluster::leaving::keep_roles;
use crate::tool::cluster::rebalance::{self, RebalanceArguments};
use crate::tool::cluster::transfer::Pace;
use crate::tool::cluster::view::{self, NodeView};
use crate::tool::cluster::{Credentials, functions, mark, members};
use crate::tool::error::ToolError;

/// Gives all slots to the primaries with these ids. If the keys do not fit, `shrink` gets an obstacle and moves nothing.
/// A full cache must be able to grow, so `create` does not check this.
pub(super) fn run(
    seed: &str,
    ids: &[String],
    leaving: &[NodeView],
    command: LayoutCommand,
    credentials: &Credentials,
    timeout: u32,
) -> Result<Option<Obstacle>, ToolError> {
    let primaries = view::read_primaries(seed, credentials)?;
    // After a failover since the survey, the new primary would get the weight 0.
    if let Some(id) = ids.iter().find(|id| primaries.iter().all(|primary| primary.id != **id)) {
        return Err(format!("{id} is no longer a working primary").into());
    }
    let connect = |primary: &NodeView| Client::connect(&primary.address, credentials);
    let is_kept = |primary: &&NodeView| ids.contains(&primary.id);
    let mut limits = Vec::new();
    for primary in &primaries {
        limits.push(match primary.slot_count() {
            _ if !is_kept(&primary) => 0,
            // A primary with few slots can be full, so `create` gives it no further ones.
            count @ 1.. if command == LayoutCommand::Create && !mark::exists(&mut connect(primary)?)? => count,
            _ => SLOT_COUNT,
        });
    }
    let weights = shares(&limits);
    if command == LayoutCommand::Shrink
        && let Some(shortage) = MemoryReports::read(&primaries, credentials)?.find_shortage(&weights)?
    {
        return Ok(Some(shortage));
    }
    // A move waits for all replicas of its target.
    let replicas: Vec<NodeView> =
        leaving.iter().filter(|node| node.primary.as_ref().is_some_and(|id| ids.contains(id))).cloned().collect();
    for (replica, report) in replicas.iter().zip(view::read_reports(&replicas, credentials)) {
        if report.ok().is_none_or(|report| report.is_link_down()) {
            members::remove_node(seed, credentials, &replica.id)?;
        }
    }
    let source = primaries.iter().find(|primary| primary.slot_count() > 0).ok_or("no primary has slots")?;
    for primary in primaries.iter().filter(|primary| is_kept(primary) && primary.slot_count() == 0) {
        let new = &mut connect(primary)?;
        // A node that was a member before still has the functions of that time.
        functions::run(new, &["FLUSH"])?;
        functions::copy(&mut connect(source)?, new)?;
        mark::set(new)?;
    }
    // The survey has checked the rules.
    let arguments = RebalanceArguments::with_pace(Pace { timeout, force: true, ..Pace::default() });
    let drained: Vec<NodeView> = leaving.iter().filter(|node| !replicas.contains(node)).cloned().collect();
    keep_roles(&drained, credentials, || rebalance::balance(credentials, &primaries, &weights, &arguments))?;
    primaries.iter().filter(is_kept).try_for_each(|primary| mark::remove(&mut connect(primary)?))?;
    Ok(None)
}

/// Divides all slots as equally as the limit of each primary allows.
fn shares(limits: &[usize]) -> Vec<f64> {
    let capped = |level: usize| limits.iter().map(move |limit| level.min(*limit));
    let level = (1..SLOT_COUNT).find(|level| capped(*level).sum::<usize>() >= SLOT_COUNT).unwrap_or(SLOT_COUNT);
    capped(level).map(|share| share as f64).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_share_exceeds_its_limit() {
        assert_eq!(shares(&[2000, 14_384, SLOT_COUNT]), [2000.0, 7192.0, 7192.0]);
        assert_eq!(shares(&[4096, 5461, 5461, SLOT_COUNT]), [4096.0; 4]);
        assert_eq!(shares(&[SLOT_COUNT, 0]), [16_384.0, 0.0]);
    }
}
