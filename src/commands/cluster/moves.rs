//! The commands for atomic moves of slots: those of Valkey 9, and CLUSTER MIGRATION of Redis 8.4. `cluster::moves` has the
//! rules.

use super::admin::administer;
use super::{error, parse_id, read, require_cluster, require_intact};
use crate::base::slot_set::SlotSet;
use crate::cluster::NodeId;
use crate::cluster::moves::protocol::{Signal, SyncCommand, parse_ranges};
use crate::cluster::moves::{ExportPhase, ImportPhase, Move, MoveEvent, Outcome, Phase};
use crate::execution::context::{CommandResult, Cx};
use crate::execution::import_checks;
use crate::resp::{ReplyError, ReplyWriter};

/// CLUSTER MIGRATESLOTS SLOTSRANGE first last [first last ...] NODE node-id [SLOTSRANGE ... NODE node-id ...]
pub fn migrateslots(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    let (mut rest, mut exports) = (&args[2..], Vec::new());
    while let [option, ranges @ ..] = rest {
        // valkey-cli 9.1 sends a zero byte after this word.
        if !option.strip_suffix(b"\0").unwrap_or(option).eq_ignore_ascii_case(b"slotsrange") {
            return Err(ReplyError::Syntax);
        }
        let (slots, [node, id, more @ ..]) = parse_intact_ranges(cx, ranges)? else { return Err(ReplyError::Syntax) };
        if !node.eq_ignore_ascii_case(b"node") {
            return Err(ReplyError::Syntax);
        }
        exports.push((slots, parse_id(id, "Invalid node name:")?));
        rest = more;
    }
    administer(cx, |state| state.begin_exports(&exports))
}

fn parse_intact_ranges<'w, 'b>(cx: &Cx<'_>, words: &'w [&'b [u8]]) -> Result<(SlotSet, &'w [&'b [u8]]), ReplyError> {
    let (slots, rest) = parse_ranges(words).map_err(error)?;
    slots.iter().try_for_each(|slot| require_intact(cx, slot))?;
    Ok((slots, rest))
}

/// CLUSTER CANCELSLOTMIGRATIONS
pub fn cancelslotmigrations(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    administer(cx, |state| {
        if !state.moves().iter().any(|one| matches!(one.phase, Phase::Export(_))) {
            return Err("No migrations ongoing".into());
        }
        state.cancel_moves(|one| !one.is_import);
        Ok(())
    })
}

/// CLUSTER SYNCSLOTS, from the source of a move.
pub fn syncslots(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    import_checks::check_progress(cx.engine(), cx.session);
    let (engine, import) = (cx.engine(), cx.session.slot_import().cloned());
    match (SyncCommand::parse(&args[2..]).map_err(error), import) {
        (Ok(SyncCommand::Capabilities), _) => cx.reply.ok(),
        (Ok(SyncCommand::Establish(establish)), None) if !cx.denies_blocking() => {
            establish.slots.iter().try_for_each(|slot| require_intact(cx, slot))?;
            let import = engine.begin_slot_import(&cx.session.handle, establish).map_err(error)?;
            cx.session.begin_import(import);
        }
        (Ok(SyncCommand::Signal(signal)), Some(import)) if import.is_open() && !cx.in_exec => {
            if signal == Signal::SnapshotEof {
                // Valkey does not select database 0 for the changes that follow its keys.
                cx.session.db = 0;
            }
            engine.report_move_event(import.name, MoveEvent::Received(signal));
        }
        (_, Some(import)) => import.close(Some("The source has sent an unexpected command".into())),
        (parsed, None) => {
            return parsed.and(Err(error("CLUSTER SYNCSLOTS should only be used by slot migration clients")));
        }
    }
    Ok(())
}

/// Returns the id of this node, and its moves that match. The newest is first.
fn list_moves(cx: &Cx<'_>, matches: impl Fn(&Move) -> bool) -> Result<(NodeId, Vec<Move>), ReplyError> {
    // A record that only asks to remove keys is no move for the operator.
    let is_listed = |one: &&Move| matches(one) && (one.outcome.is_some() || one.is_running());
    read(cx, |state| (state.myself().id, state.moves().into_iter().filter(is_listed).cloned().collect()))
}

/// Returns the name of the state in Valkey.
fn state_name(one: &Move) -> &'static str {
    match (&one.outcome, one.phase) {
        (Some(Outcome::Success), _) => "success",
        (_, Phase::Decided | Phase::Removing) => "cleaning-up",
        (Some(Outcome::Cancelled), _) => "cancelled",
        (Some(Outcome::Failed(_)), _) | (None, Phase::Finishing | Phase::Ended) => "failed",
        (None, Phase::Export(ExportPhase::Announcing | ExportPhase::Connecting)) => "connecting",
        (None, Phase::Export(ExportPhase::Snapshotting)) => "snapshotting",
        (None, Phase::Export(ExportPhase::Replicating)) => "replicating",
        (None, Phase::Export(ExportPhase::Pausing)) => "waiting-to-pause",
        (None, Phase::Export(ExportPhase::Paused | ExportPhase::Asked | ExportPhase::Granting)) => "failover-paused",
        (None, Phase::Export(ExportPhase::Granted) | Phase::Import(ImportPhase::Granted | ImportPhase::Claimed)) => {
            "failover-granted"
        }
        (None, Phase::Import(ImportPhase::Requested | ImportPhase::Preparing)) => "waiting-for-ack",
        (None, Phase::Import(ImportPhase::Receiving | ImportPhase::Storing)) => "receiving-snapshot",
        (None, Phase::Import(ImportPhase::WaitingForPause | ImportPhase::StoringRest)) => "waiting-for-paused",
        (None, Phase::Import(ImportPhase::Ready)) => "failover-requested",
        (None, Phase::Inherited(_)) => "occurring-on-primary",
    }
}

fn failure_of(one: &Move) -> &str {
    if let Some(Outcome::Failed(reason)) = &one.outcome { reason } else { "" }
}

/// Writes a map with the texts first, and then the numbers.
fn write_fields(reply: &mut ReplyWriter<'_>, texts: &[(&str, &str)], numbers: &[(&str, u64)]) {
    reply.map(texts.len() + numbers.len());
    texts.iter().flat_map(|(name, text)| [name, text]).for_each(|text| reply.bulk_text(text));
    for (name, number) in numbers {
        reply.bulk_text(name);
        reply.integer(*number as i64);
    }
}

/// CLUSTER GETSLOTMIGRATIONS
pub fn getslotmigrations(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let (myself, moves) = list_moves(cx, |_| true)?;
    cx.reply.array(moves.len());
    for one in &moves {
        let (source, target) = one.source_and_target(myself);
        let texts = [
            ("name", one.name.as_str()),
            ("operation", if one.is_import { "IMPORT" } else { "EXPORT" }),
            ("slot_ranges", &one.requested_slots.range_text()),
            ("target_node", target.as_str()),
            ("source_node", source.as_str()),
            ("state", state_name(one)),
            ("message", failure_of(one)),
        ];
        let times =
            [("create_time", one.created_ms), ("last_update_time", one.since_ms), ("last_ack_time", one.heard_ms)];
        let [created, updated, heard] = times.map(|(name, time_ms)| (name, time_ms / 1000));
        let mut numbers = vec![created, updated, heard, ("cow_size", 0)];
        if let Some(progress) = cx.engine().cluster.exports.lock().get(&one.name) {
            numbers.extend([("sent_keys", progress.sent_keys), ("total_keys", progress.total_keys)]);
        }
        write_fields(&mut cx.reply, &texts, &numbers);
    }
    Ok(())
}

/// CLUSTER MIGRATION (IMPORT first last [first last ...] | STATUS (ID id | ALL) | CANCEL (ID id | ALL))
pub fn migration(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    let subcommand = args[2].to_ascii_lowercase();
    if subcommand == b"import" {
        let (slots, []) = parse_intact_ranges(cx, &args[3..])? else { return Err(ReplyError::Syntax) };
        let id = cx.engine().administer_cluster(|state| state.request_import(slots)).expect("cluster mode is on");
        cx.reply.bulk_text(id.map_err(error)?.as_str());
        return Ok(());
    }
    let id = match args[3..] {
        [all] if all.eq_ignore_ascii_case(b"all") => None,
        [option, id] if option.eq_ignore_ascii_case(b"id") => Some(id),
        _ => return Err(ReplyError::Syntax),
    };
    let matches = |one: &Move| id.is_none_or(|id| id == one.id.as_bytes());
    match subcommand.as_slice() {
        b"cancel" => {
            let count = cx.engine().administer_cluster(|state| state.cancel_moves(matches));
            cx.reply.integer(count.unwrap_or(0) as i64);
        }
        b"status" => {
            let (myself, moves) = list_moves(cx, matches)?;
            cx.reply.array(moves.len());
            moves.iter().for_each(|one| write_task(&mut cx.reply, myself, one));
        }
        _ => return Err(ReplyError::Syntax),
    }
    Ok(())
}

/// Describes a move with the fields of Redis.
fn write_task(reply: &mut ReplyWriter<'_>, myself: NodeId, one: &Move) {
    let (source, target) = one.source_and_target(myself);
    let state = match state_name(one) {
        "success" => "completed",
        "cancelled" => "canceled",
        other => other,
    };
    let texts = [
        ("id", one.id.as_str()),
        ("slots", &one.requested_slots.range_text()),
        ("source", source.as_str()),
        ("dest", target.as_str()),
        ("operation", if one.is_import { "import" } else { "migrate" }),
        ("state", state),
        ("last_error", failure_of(one)),
    ];
    let numbers = [
        ("retries", 0),
        ("create_time", one.created_ms),
        ("start_time", one.created_ms),
        ("end_time", if one.outcome.is_some() { one.since_ms } else { 0 }),
        ("write_pause_ms", one.pause_ms),
    ];
    write_fields(reply, &texts, &numbers);
}
