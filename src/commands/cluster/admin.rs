//! The CLUSTER commands that change the cluster.

use std::sync::Arc;

use cairn_search::Definitions;

use super::{error, parse_id, parse_slot, require_cluster, require_intact, slot_from};
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::cluster::Topology;
use crate::cluster::admin::{AdminResult, FailoverMode};
use crate::cluster::moves::by_key::slot_change::SlotChange;
use crate::cluster::shared::{Kind, Name};
use crate::cluster::{ClusterState, SlotSet};
use crate::commands::arguments::parse_integer;
use crate::commands::catalog::change_catalog;
use crate::commands::generic::discard_data_set;
use crate::commands::generic::with_database;
use crate::commands::shared::{begin_change, reply_after};
use crate::engine::clients::session::BlockedOn;
use crate::engine::cluster::BUS_PORT_OFFSET;
use crate::engine::cluster::slot_change::SlotChangeWait;
use crate::engine::cluster::source::Source;
use crate::engine::command_keyspace::Rerun;
use crate::execution::across::turns;
use crate::execution::blocking::deadline_from_ms;
use crate::execution::context::{CommandResult, Cx};
use crate::execution::{Refusal, effects};
use crate::resp::ReplyError;

/// Runs `change` on the cluster state. Replies OK, or returns the error of `change`.
pub(super) fn administer(cx: &mut Cx<'_>, change: impl FnOnce(&mut ClusterState) -> AdminResult) -> CommandResult {
    require_cluster(cx)?;
    cx.engine().administer_cluster(change).unwrap_or(Ok(())).map_err(error)?;
    cx.reply.ok();
    Ok(())
}

/// CLUSTER MEET ip port [bus-port]
pub fn meet(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    let text = |at: usize| String::from_utf8_lossy(args[at]).into_owned();
    if args.len() > 5 {
        return Err(cx.unknown_subcommand(args));
    }
    let port = parse_integer(args[3]).map_err(|_| error(format!("Invalid base port specified: {}", text(3))))?;
    let bus_port = match args.get(4) {
        Some(bus_port) => {
            parse_integer(bus_port).map_err(|_| error(format!("Invalid bus port specified: {}", text(4))))?
        }
        None => port.saturating_add(i64::from(BUS_PORT_OFFSET)),
    };
    let ports = u16::try_from(port).ok().zip(u16::try_from(bus_port).ok());
    administer(cx, |state| {
        let is_valid = ports.is_some_and(|(port, bus_port)| state.meet(&text(2), port, bus_port));
        if is_valid { Ok(()) } else { Err(format!("Invalid node address specified: {}:{}", text(2), text(3))) }
    })
}

/// CLUSTER FORGET node-id
pub fn forget(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    let id = parse_id(args[2], "Unknown node")?;
    administer(cx, |state| state.forget_node(&id))
}

/// Returns true if this node has keys in any database. A refused slot counts, because its keys are on the disk. The
/// command must have locked all slots.
fn has_keys(cx: &mut Cx<'_>) -> bool {
    cx.engine().slots.has_refused() || SlotId::all().any(|slot| cx.keyspace.slot_len_in_all_databases(slot) > 0)
}

/// Removes the keys and the catalog of this replica, and stops the replication. The command must have locked
/// all slots.
fn become_empty_primary(cx: &mut Cx<'_>) -> CommandResult {
    // The replication stream does not get the removal, so the old position must not count any more.
    cx.engine().require_full_sync();
    discard_data_set(cx)?;
    let removed = change_catalog(cx, |catalog| {
        catalog.clear_libraries();
        catalog.indexes = Definitions::default();
        Ok(())
    });
    // The caller saves `nodes.conf` next. After a crash, a primary with the old keys would claim their slots.
    let stored = effects::propagate_durably(cx);
    // The keys are gone, so the replication must end, even after an error.
    cx.engine().become_primary();
    removed.and(stored)
}

/// CLUSTER REPLICATE (node-id | NO ONE)
pub fn replicate(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    match args {
        [_, _, id] => {
            let id = parse_id(id, "Unknown node")?;
            let has_keys = has_keys(cx);
            administer(cx, |state| state.replicate(&id, has_keys))
        }
        [_, _, no, one] if no.eq_ignore_ascii_case(b"no") && one.eq_ignore_ascii_case(b"one") => {
            if cx.engine().is_replica() {
                become_empty_primary(cx)?;
            }
            administer(cx, |state| {
                state.replicate_no_one();
                Ok(())
            })
        }
        _ => Err(cx.unknown_subcommand(args)),
    }
}

/// CLUSTER FAILOVER [FORCE | TAKEOVER]
pub fn failover(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    let mode = match args {
        [_, _] => FailoverMode::Default,
        [_, _, word] if word.eq_ignore_ascii_case(b"force") => FailoverMode::Force,
        [_, _, word] if word.eq_ignore_ascii_case(b"takeover") => FailoverMode::Takeover,
        [_, _, _] => return Err(ReplyError::Syntax),
        _ => return Err(cx.unknown_subcommand(args)),
    };
    administer(cx, |state| state.fail_over(mode))
}

/// CLUSTER FOLLOW host port [[user] password], CLUSTER FOLLOW NO ONE. See `engine/cluster/source.rs`.
pub fn follow(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let engine = cx.engine();
    if !engine.cluster.has_all_slots() || engine.is_replica() && engine.source().is_none() {
        // Each node gets the shared value, but only a primary acts on it.
        if cx.session.must_obey() {
            cx.reply.ok();
            return Ok(());
        }
        require_cluster(cx)?;
        return Err(error("Only a primary with all slots can follow another server"));
    }
    require_cluster(cx)?;
    // The server may have started to load a data set after it admitted this command.
    if engine.persistence.is_loading() {
        return Err(Refusal::Loading.into());
    }
    let _change = begin_change(cx)?;
    match args[2..] {
        [no, one] if no.eq_ignore_ascii_case(b"no") && one.eq_ignore_ascii_case(b"one") => {
            if engine.source().is_some() {
                engine.become_primary();
                tracing::warn!("This primary accepts writes again.");
            }
        }
        _ => engine.follow_source(Source::from_words(&args[2..]).ok_or(ReplyError::Syntax)?),
    }
    engine.administer_cluster(|_| ());
    let ticket = (!cx.session.must_obey()).then(|| engine.share([Name::new(Kind::Source, "")]));
    reply_after(cx, ticket, |reply| reply.ok())
}

/// CLUSTER RESET [HARD | SOFT]
pub fn reset(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    let is_hard = match args {
        [_, _] => false,
        [_, _, word] if word.eq_ignore_ascii_case(b"soft") => false,
        [_, _, word] if word.eq_ignore_ascii_case(b"hard") => true,
        [_, _, _] => return Err(ReplyError::Syntax),
        _ => return Err(cx.unknown_subcommand(args)),
    };
    if cx.engine().is_replica() {
        become_empty_primary(cx)?;
    } else if has_keys(cx) {
        return Err(ReplyError::new("ERR CLUSTER RESET can't be called with master nodes containing keys"));
    }
    leave_indexes(cx)?;
    cx.engine().cluster.shared.update(|shared| {
        shared.values.clear();
        (shared.run, shared.change_count) = (shared.run.wrapping_add(1), shared.change_count + 1);
    });
    administer(cx, |state| {
        state.reset(is_hard);
        Ok(())
    })
}

/// Forgets the indexes and the rules, and counts the reset. So neither this node nor a restore of its directory changes the indexes of
/// its next cluster.
fn leave_indexes(cx: &mut Cx<'_>) -> CommandResult {
    let catalog = cx.engine().catalog.current();
    let has_indexes = !catalog.indexes.is_empty() || !catalog.rules.all().is_empty();
    if !has_indexes && catalog.transactions.is_empty() && cx.keyspace.slots.slot(SlotId::CATALOG).sequence() == 0 {
        return Ok(());
    }
    let changed = change_catalog(cx, |catalog| {
        (catalog.indexes, catalog.rules) = (Definitions::default(), Default::default());
        catalog.transactions = Default::default();
        catalog.history.reset_count += 1;
        Ok(())
    });
    match changed.and_then(|()| effects::propagate_durably(cx)) {
        Err(error) if !has_indexes => tracing::warn!("The log lacks this CLUSTER RESET: {}", error.text()),
        stored => stored?,
    }
    Ok(())
}

/// CLUSTER SAVECONFIG
pub fn saveconfig(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    administer(cx, |state| {
        state.save();
        Ok(())
    })
}

// ---- epochs -------------------------------------------------------------------------------------------------------

/// CLUSTER BUMPEPOCH
pub fn bumpepoch(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    let bumped = cx.engine().administer_cluster(|state| (state.raise_epoch(), state.my_epoch()));
    let (is_new, epoch) = bumped.unwrap_or_default();
    cx.reply.simple(&format!("{} {epoch}", if is_new { "BUMPED" } else { "STILL" }));
    Ok(())
}

/// CLUSTER SET-CONFIG-EPOCH epoch
pub fn set_config_epoch(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    let epoch = parse_integer(args[2])?;
    let epoch = u64::try_from(epoch).map_err(|_| error(format!("Invalid config epoch specified: {epoch}")))?;
    administer(cx, |state| state.set_config_epoch(epoch))
}

// ---- slots --------------------------------------------------------------------------------------------------------

/// Checks the slot `number` and adds it to `slots`. For DELSLOTS (`removes` is true), the slot must have an owner. For
/// ADDSLOTS, it must be unassigned.
fn add_checked(state: &ClusterState, slots: &mut SlotSet, number: i64, removes: bool) -> AdminResult {
    let slot = slot_from(Some(number)).ok_or("Invalid or out of range slot")?;
    match (removes, state.owner(slot)) {
        (true, None) => Err(format!("Slot {number} is already unassigned")),
        (false, Some(_)) => Err(format!("Slot {number} is already busy")),
        _ if !slots.insert(slot) => Err(format!("Slot {number} specified multiple times")),
        _ => Ok(()),
    }
}

fn change_slots(cx: &mut Cx<'_>, ranges: &[(i64, i64)], removes: bool) -> CommandResult {
    administer(cx, |state| {
        let mut slots = SlotSet::default();
        for (first, last) in ranges {
            if first > last {
                return Err(format!("start slot number {first} is greater than end slot number {last}"));
            }
            (*first..=*last).try_for_each(|number| add_checked(state, &mut slots, number, removes))?;
        }
        if removes {
            state.remove_slots(&slots)
        } else {
            state.check_may_have_data()?;
            state.add_slots(&slots)
        }
        Ok(())
    })
}

fn listed_slots(args: &[&[u8]]) -> Result<Vec<(i64, i64)>, ReplyError> {
    args[2..]
        .iter()
        .map(|text| parse_slot(text).map(|slot| (i64::from(slot.number()), i64::from(slot.number()))))
        .collect()
}

fn slot_ranges(cx: &Cx<'_>, args: &[&[u8]]) -> Result<Vec<(i64, i64)>, ReplyError> {
    let (pairs, rest) = args[2..].as_chunks::<2>();
    if !rest.is_empty() {
        return Err(ReplyError::wrong_arity(&cx.command.full_name));
    }
    let number = |text| parse_slot(text).map(|slot| i64::from(slot.number()));
    pairs.iter().map(|[first, last]| Ok((number(first)?, number(last)?))).collect()
}

/// CLUSTER ADDSLOTS slot [slot ...]
pub fn addslots(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    change_slots(cx, &listed_slots(args)?, false)
}

/// CLUSTER DELSLOTS slot [slot ...]
pub fn delslots(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    change_slots(cx, &listed_slots(args)?, true)
}

/// CLUSTER ADDSLOTSRANGE first last [first last ...]
pub fn addslotsrange(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    change_slots(cx, &slot_ranges(cx, args)?, false)
}

/// CLUSTER DELSLOTSRANGE first last [first last ...]
pub fn delslotsrange(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    change_slots(cx, &slot_ranges(cx, args)?, true)
}

/// CLUSTER FLUSHSLOTS
pub fn flushslots(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let has_keys = has_keys(cx);
    administer(cx, |state| {
        if has_keys {
            return Err("DB must be empty to perform CLUSTER FLUSHSLOTS.".into());
        }
        let slots = state.myself().slots.clone();
        state.remove_slots(&slots);
        Ok(())
    })
}

/// Parses the arguments of CLUSTER SETSLOT.
pub fn parse_slot_change(args: &[&[u8]]) -> Result<(SlotId, SlotChange), ReplyError> {
    let slot = parse_slot(args[2])?;
    let change = match (args[3].to_ascii_lowercase().as_slice(), &args[4..]) {
        (b"migrating", [id]) => SlotChange::MigratingTo(parse_id(id, "I don't know about node")?),
        (b"importing", [id]) => SlotChange::ImportingFrom(parse_id(id, "I don't know about node")?),
        (b"node", [id]) => SlotChange::OwnedBy(parse_id(id, "Unknown node")?),
        (b"stable", []) => SlotChange::Stable,
        _ => {
            return Err(ReplyError::new("ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP"));
        }
    };
    Ok((slot, change))
}

/// Returns the arguments of CLUSTER SETSLOT without the option TIMEOUT, and the value of this option.
pub fn split_timeout<'a>(args: &'a [&'a [u8]]) -> (&'a [&'a [u8]], Option<&'a [u8]>) {
    match args {
        [rest @ .., option, value] if rest.len() >= 4 && option.eq_ignore_ascii_case(b"TIMEOUT") => (rest, Some(value)),
        _ => (args, None),
    }
}

/// CLUSTER SETSLOT slot (IMPORTING node-id | MIGRATING node-id | STABLE | NODE node-id) [TIMEOUT milliseconds]
pub fn setslot(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (is_replica, has_valkey_replica) =
        super::read(cx, |state| (state.myself().is_replica(), state.has_valkey_replica()))?;
    if is_replica {
        return Err(ReplyError::new("ERR Please use SETSLOT only with masters."));
    }
    let (args, timeout) = split_timeout(args);
    let deadline_ms = timeout.map(|timeout| deadline_from_ms(clock::steady_ms(), timeout)).transpose()?.flatten();
    let (slot, change) = parse_slot_change(args)?;
    if change != SlotChange::Stable {
        require_intact(cx, slot)?;
    }
    // A prepared transaction can still create a key in the slot.
    if matches!(change, SlotChange::MigratingTo(_)) && turns::must_wait_for_slot(cx, slot) {
        cx.keyspace.slots.rerun = Some(Rerun::Held);
        return Ok(());
    }
    let key_count = cx.keyspace.slot_len_in_all_databases(slot);
    let (has_keys, first_db_count) = (key_count > 0, with_database(&mut cx.keyspace, 0, |space| space.slot_len(slot)));
    if cx.keyspace.slots.rerun.is_some() {
        // A long command holds the slot lock, so the keys were not counted. Change nothing now: this command must run
        // again.
        return Ok(());
    }
    let engine = cx.engine();
    // Such a cluster has several databases by default.
    let begins_move = |topology: Arc<Topology>| topology.has_standalone_port() && topology.has_whole_slot(slot);
    if matches!(change, SlotChange::MigratingTo(_))
        && key_count > first_db_count
        && engine.cluster.topology().is_some_and(begins_move)
    {
        return Err(error(
            "The slot has keys outside of database 0, which redis-cli would leave behind. Use 'cairn cluster reshard'",
        ));
    }
    let pending = engine.administer_cluster(|state| match cx.denies_blocking() {
        true => state.set_slot(slot, change, has_keys).map(|()| None),
        false => state.begin_slot_change(slot, change, has_keys),
    });
    let pending = pending.unwrap_or(Ok(None)).map_err(error)?;
    // The replica learns from the bus if this node has taken the slot.
    if has_valkey_replica && !pending.is_some_and(|pending| pending.may_take_slot()) {
        engine.feeds.replication_stream.append_control(args);
    }
    match pending {
        Some(pending) => {
            cx.session.blocked_on = Some(BlockedOn::SlotChange(SlotChangeWait::begin(engine, pending, deadline_ms)))
        }
        None => cx.reply.ok(),
    }
    Ok(())
}
