//! `cairn cluster rebalance` and `cairn cluster reshard`: decide which slots move. `transfer` moves them.

use std::collections::HashMap;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::client::{Client, in_parallel};
use super::plan::{self, Plan, Shard};
use super::transfer::{self, Pace, Transfer};
use super::view::{self, NodeView};
use super::{Credentials, NodeArguments, mark};
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::engine::command_keyspace::MEMORY_SAMPLES;
use crate::resp::Reply;
use crate::tool::ToolStatus;
use crate::tool::error::ToolError;

pub const TOLERANCE_PERCENT: u8 = 2;
/// Time for which the load is measured.
const LOAD_TIME: Duration = Duration::from_secs(5);
/// Number of slots in one request if the server has a low `client-output-buffer-limit`.
const SLOTS_PER_SMALL_REQUEST: usize = 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Measure {
    #[default]
    Slots,
    Keys,
    Memory,
    /// The CPU time of the commands in 5 seconds. It needs cluster-slot-stats-enabled
    Load,
}

impl Measure {
    fn unit(self) -> &'static str {
        match self {
            Measure::Slots => "slots",
            Measure::Keys => "keys",
            Measure::Memory => "bytes",
            Measure::Load => "microseconds",
        }
    }

    /// Returns the name in CLUSTER SLOT-STATS.
    pub fn metric(self) -> Option<&'static str> {
        match self {
            Measure::Slots => None,
            Measure::Keys => Some("key-count"),
            Measure::Memory => Some("memory-bytes"),
            Measure::Load => Some("cpu-usec"),
        }
    }
}

#[derive(Args)]
pub struct RebalanceArguments {
    /// What each primary gets an equal share of
    #[arg(long, value_enum, default_value_t)]
    by: Measure,
    /// The weight of a primary, if it is not 1. With 0, it gives up all slots. The start of an id is enough
    #[arg(long, value_name = "ID=WEIGHT", value_parser = parse_weight)]
    weight: Vec<(String, f64)>,
    /// Move nothing if each primary is this close to its share
    #[arg(long, value_name = "PERCENT", default_value_t = TOLERANCE_PERCENT)]
    threshold: u8,
    #[command(flatten)]
    pace: Pace,
}

impl RebalanceArguments {
    pub(super) fn with_pace(pace: Pace) -> RebalanceArguments {
        RebalanceArguments { pace, ..RebalanceArguments::default() }
    }

    pub(super) fn is_forced(&self) -> bool {
        self.pace.force
    }
}

impl Default for RebalanceArguments {
    fn default() -> RebalanceArguments {
        RebalanceArguments {
            by: Measure::Slots,
            weight: Vec::new(),
            threshold: TOLERANCE_PERCENT,
            pace: Pace::default(),
        }
    }
}

#[derive(Args)]
pub struct ReshardArguments {
    /// The slots to move, for example 0-999,1200
    #[arg(long, value_parser = parse_slots)]
    slots: Box<SlotSet>,
    /// Id of the primary that gets the slots. The start of the id is enough
    #[arg(long, value_name = "ID")]
    to: String,
    #[command(flatten)]
    pace: Pace,
}

fn parse_weight(text: &str) -> Result<(String, f64), String> {
    let parts = text.split_once('=').and_then(|(id, weight)| Some((id.to_owned(), weight.parse().ok()?)));
    parts
        .filter(|(_, weight)| (0.0..=1e6).contains(weight))
        .ok_or("use ID=WEIGHT, with a weight from 0 to 1000000".into())
}

fn parse_slots(text: &str) -> Result<Box<SlotSet>, String> {
    let slot = |text: &str| text.parse().ok().and_then(SlotId::new);
    let mut slots = Box::<SlotSet>::default();
    for range in text.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let ends = slot(first).zip(slot(last)).filter(|(first, last)| first <= last);
        let (first, last) = ends.ok_or("use slots from 0 to 16383 and ranges of them, for example 0-999,1200")?;
        slots.extend(SlotId::range(first, last));
    }
    Ok(slots)
}

fn find_primary(primaries: &[NodeView], id: &str) -> Result<usize, ToolError> {
    match (0..primaries.len()).filter(|at| primaries[*at].id.starts_with(id)).collect::<Vec<_>>()[..] {
        [at] => Ok(at),
        [] => Err(format!(
            "no working primary has the id {id}. After a failover, name its successor: see cairn cluster status"
        )
        .into()),
        _ => Err(format!("the ids of several primaries begin with \"{id}\"").into()),
    }
}

/// Returns the value of a metric for each slot of a primary.
pub fn read_metric(primary: &NodeView, credentials: &Credentials, metric: &str) -> Result<Vec<(u16, u64)>, ToolError> {
    read_metric_with(&mut Client::connect(&primary.address, credentials)?, primary, metric)
}

fn read_metric_with(client: &mut Client, primary: &NodeView, metric: &str) -> Result<Vec<(u16, u64)>, ToolError> {
    match read_in_large_requests(client, primary, metric) {
        // A server closes the connection if a reply exceeds `client-output-buffer-limit`.
        Err(_) if client.is_broken() => read_in_small_requests(client, primary, metric),
        rows => rows,
    }
}

/// Returns the memory of each slot of a primary. For the slots in `exact`, the node reads all keys, if it can do that.
pub fn read_slot_sizes(
    primary: &NodeView,
    credentials: &Credentials,
    exact: &SlotSet,
) -> Result<HashMap<u16, u64>, ToolError> {
    let (metric, mut client) = ("memory-bytes", Client::connect(&primary.address, credentials)?);
    let mut sizes: HashMap<u16, u64> = read_metric_with(&mut client, primary, metric)?.into_iter().collect();
    for (slot, key_count) in read_metric_with(&mut client, primary, "key-count")? {
        if key_count > MEMORY_SAMPLES && SlotId::new(slot).is_some_and(|slot| exact.contains(slot)) {
            let slot = slot.to_string();
            let options = ["ORDERBY", metric, "SLOTSRANGE", &slot, &slot, "SAMPLES", "0"];
            // Redis and Valkey do not have these options. After an error, keep the estimated sizes.
            let Ok(rows) = read_rows(&mut client, primary, metric, &options) else { break };
            sizes.extend(rows);
        }
    }
    Ok(sizes)
}

fn read_in_large_requests(client: &mut Client, primary: &NodeView, metric: &str) -> Result<Vec<(u16, u64)>, ToolError> {
    let read_all = |client: &mut Client, metric: &str| read_rows(client, primary, metric, &["ORDERBY", metric]);
    if Some(metric) != Measure::Memory.metric() {
        return read_all(client, metric);
    }
    let mut rows = Vec::new();
    for range in memory_ranges(&read_all(client, "key-count")?) {
        let [first, last] = range.map(|slot| slot.to_string());
        match read_rows(client, primary, metric, &["ORDERBY", metric, "SLOTSRANGE", &first, &last]) {
            // Redis and Valkey refuse SLOTSRANGE after ORDERBY.
            Err(error) if error.reply().contains("syntax error") => return read_all(client, metric),
            part => rows.extend(part?),
        }
    }
    Ok(rows)
}

fn read_in_small_requests(client: &mut Client, primary: &NodeView, metric: &str) -> Result<Vec<(u16, u64)>, ToolError> {
    let mut rows = Vec::new();
    for slots in primary.slots().collect::<Vec<_>>().chunks(SLOTS_PER_SMALL_REQUEST) {
        let [first, last] = [slots[0], slots[slots.len() - 1]].map(|slot| slot.to_string());
        // With ORDERBY, Cairn reports the memory even if `cluster-slot-stats-enabled` is off.
        let words = ["ORDERBY", metric, "SLOTSRANGE", &first, &last];
        rows.extend(match read_rows(client, primary, metric, &words) {
            Err(error) if error.reply().contains("syntax error") => read_rows(client, primary, metric, &words[2..])?,
            part => part?,
        });
    }
    Ok(rows)
}

/// Divides the slots into ranges, one for each request. Returns the first and the last slot of each range.
/// Other clients wait while a node measures the memory of a range. So the number of keys in a range is limited.
fn memory_ranges(key_counts: &[(u16, u64)]) -> Vec<[u16; 2]> {
    const KEYS_PER_REQUEST: u64 = 64 * MEMORY_SAMPLES;
    let (mut ranges, mut free_keys) = (Vec::<[u16; 2]>::new(), 0);
    for &(slot, count) in key_counts {
        let read_keys = count.min(MEMORY_SAMPLES);
        match ranges.last_mut() {
            Some([_, last]) if read_keys <= free_keys => *last = slot,
            _ => {
                ranges.push([slot, slot]);
                free_keys = KEYS_PER_REQUEST;
            }
        }
        free_keys -= read_keys;
    }
    ranges
}

fn read_rows(
    client: &mut Client,
    primary: &NodeView,
    metric: &str,
    options: &[&str],
) -> Result<Vec<(u16, u64)>, ToolError> {
    let reply = client.run(&[&["CLUSTER", "SLOT-STATS"][..], options].concat());
    let advice = if metric == "cpu-usec" { " It needs cluster-slot-stats-enabled yes." } else { "" };
    let reply = reply.map_err(|error: ToolError| {
        error.with_note(format!("The node does not report the {metric} of its slots.{advice}"))
    })?;
    let row = |row: &Reply| {
        let [Reply::Integer(slot), fields] = row.items() else { return None };
        let Reply::Integer(value) = fields.entry(metric)? else { return None };
        Some((u16::try_from(*slot).ok()?, u64::try_from(*value).ok()?))
    };
    let rows: Option<Vec<_>> = reply.items().iter().map(row).collect();
    let mut rows = rows.ok_or(format!("{}: unexpected reply to CLUSTER SLOT-STATS", primary.address))?;
    rows.retain(|(slot, _)| primary.owns(*slot));
    rows.sort_unstable();
    Ok(rows)
}

/// Returns the slots of each primary with their sizes.
fn measure(primaries: &[NodeView], credentials: &Credentials, by: Measure) -> Result<Vec<Vec<(u16, u64)>>, ToolError> {
    let Some(metric) = by.metric() else {
        return Ok(primaries.iter().map(|primary| primary.slots().map(|slot| (slot, 1)).collect()).collect());
    };
    let read = || {
        in_parallel(primaries, |primary| read_metric(primary, credentials, metric))
            .into_iter()
            .collect::<Result<Vec<_>, _>>()
    };
    let mut sizes = read()?;
    if by == Measure::Load {
        std::thread::sleep(LOAD_TIME);
        let before = std::mem::replace(&mut sizes, read()?);
        for ((_, size), (_, before)) in sizes.iter_mut().flatten().zip(before.iter().flatten()) {
            *size = size.saturating_sub(*before);
        }
    }
    Ok(sizes)
}

pub fn rebalance(node: &NodeArguments, arguments: &RebalanceArguments) -> Result<ToolStatus, ToolError> {
    let primaries = view::read_primaries(&node.node, &node.credentials)?;
    let mut weights = vec![1.0; primaries.len()];
    for (id, weight) in &arguments.weight {
        weights[find_primary(&primaries, id)?] = *weight;
    }
    let status = balance(&node.credentials, &primaries, &weights, arguments)?;
    if !arguments.pace.dry_run {
        // A rebalance needs no permission for FUNCTION, so errors are ignored.
        in_parallel(&primaries, |primary| mark::remove(&mut Client::connect(&primary.address, &node.credentials)?));
    }
    Ok(status)
}

/// Gives all slots of a primary to the other primaries with slots.
pub fn drain(node: &NodeArguments, id: &str) -> Result<ToolStatus, ToolError> {
    let primaries = view::read_primaries(&node.node, &node.credentials)?;
    // Weights that follow the present sizes move no slot between the other primaries.
    let weight = |primary: &NodeView| if primary.id == id { 0.0 } else { primary.slot_count() as f64 };
    balance(
        &node.credentials,
        &primaries,
        &primaries.iter().map(weight).collect::<Vec<_>>(),
        &RebalanceArguments::default(),
    )
}

/// Measures the primaries. Returns their shards as they are now, and the plan that balances them.
pub fn make_plan(
    primaries: &[NodeView],
    weights: &[f64],
    credentials: &Credentials,
    by: Measure,
    tolerance_percent: u8,
) -> Result<(Vec<Shard>, Plan), ToolError> {
    if weights.iter().all(|weight| *weight == 0.0) {
        return Err("no primary is left for the slots".into());
    }
    let sizes = measure(primaries, credentials, by)?;
    let shards: Vec<Shard> =
        sizes.into_iter().zip(weights).map(|(slots, weight)| Shard { weight: *weight, slots }).collect();
    let plan = plan::make(&shards, f64::from(tolerance_percent) / 100.0);
    Ok((shards, plan))
}

/// Prints the plan that gives each primary the share of its weight, and moves the slots.
pub(super) fn balance(
    credentials: &Credentials,
    primaries: &[NodeView],
    weights: &[f64],
    arguments: &RebalanceArguments,
) -> Result<ToolStatus, ToolError> {
    let (shards, plan) = make_plan(primaries, weights, credentials, arguments.by, arguments.threshold)?;
    let unit = arguments.by.unit();
    for ((primary, shard), after) in primaries.iter().zip(&shards).zip(&plan.sizes) {
        println!("{} {}: {} {unit} now, {after} afterwards", &primary.id[..8], primary.address, shard.size());
    }
    for (slot, size) in &plan.oversized {
        println!("The slot {slot} alone has {size} {unit}, more than the share of its node. A slot cannot be split.");
    }
    let transfer = |((source, target), slots): (&(usize, usize), &Vec<u16>)| Transfer {
        source: &primaries[*source],
        target: &primaries[*target],
        slots: slots.iter().copied().filter_map(SlotId::new).collect(),
    };
    transfer::run(&plan.moves.iter().map(transfer).collect::<Vec<_>>(), credentials, &arguments.pace)
}

pub fn reshard(node: &NodeArguments, arguments: &ReshardArguments) -> Result<ToolStatus, ToolError> {
    let primaries = view::read_primaries(&node.node, &node.credentials)?;
    let (target, wanted) = (&primaries[find_primary(&primaries, &arguments.to)?], &arguments.slots);
    if let Some(slot) = wanted.iter().find(|slot| !primaries.iter().any(|primary| primary.owns(slot.number()))) {
        return Err(format!("the slot {} has no owner", slot.number()).into());
    }
    let sources = primaries.iter().filter(|source| source.id != target.id);
    let slots_of = |source: &NodeView| wanted.iter().filter(|slot| source.owns(slot.number())).collect();
    let mut transfers: Vec<_> = sources.map(|source| Transfer { source, target, slots: slots_of(source) }).collect();
    transfers.retain(|transfer| !transfer.slots.is_empty());
    transfer::run(&transfers, &node.credentials, &arguments.pace)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_and_weights_are_parsed() {
        assert_eq!(parse_slots("5,0-3,2-4,16383").unwrap().range_text(), "0-5 16383-16383");
        for text in ["", "1,", "3-2", "16384", "1-2-3", "-1", "x"] {
            assert!(parse_slots(text).is_err(), "{text}");
        }
        assert_eq!(parse_weight("ab=1.5"), Ok(("ab".into(), 1.5)));
        for text in ["ab", "ab=", "ab=-1", "ab=nan", "ab=inf"] {
            assert!(parse_weight(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_many_keys_need_several_requests_for_their_memory() {
        let ranges = |count| memory_ranges(&(0..130).map(|at| (at * 2, count)).collect::<Vec<_>>());
        assert!(memory_ranges(&[]).is_empty());
        assert_eq!([ranges(0), ranges(100)], [[[0, 258]]; 2]);
        assert_eq!(ranges(1_000_000), [[0, 126], [128, 254], [256, 258]]);
    }
}
