//! Handler of CLUSTERSCAN, which scans the keys of a whole cluster.
//!
//! A cursor has the form `fingerprint-{tag}-position`. Clients route it like a key, so the tag selects the slot. The
//! position depends on the hash function of a server. If the fingerprint belongs to another one, the slot is scanned from
//! its start. So a key can be returned twice after an atomic move or a failover, but is not missed. As in Valkey, the scan
//! misses the keys that MIGRATE has taken from a slot whose move has not ended.

use std::sync::{Arc, LazyLock};

use super::{DISABLED, parse_slot, require_intact};
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::number::parse_u64;
use crate::base::sha1;
use crate::cluster::Topology;
use crate::commands::generic::scan::ScanPage;
use crate::commands::generic::scan_options::{ExtraOption, ScanOptions};
use crate::execution::Refusal;
use crate::execution::context::{CommandResult, Cx};
use crate::execution::redirect;
use crate::execution::redirect::Unserved;
use crate::resp::ReplyError;

/// For each slot, the lowest number whose text has this slot.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let (mut tags, mut missing, mut number) = (vec![None; SLOT_COUNT], SLOT_COUNT, 0u32);
    while missing > 0 {
        let tag = &mut tags[SlotId::of_key(number.to_string().as_bytes()).index()];
        missing -= usize::from(tag.is_none());
        tag.get_or_insert(number);
        number += 1;
    }
    tags.into_iter().flatten().collect()
});

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cursor {
    fingerprint: u64,
    slot: SlotId,
    position: u64,
}

impl Cursor {
    fn parse(text: &[u8]) -> Option<Cursor> {
        let open = memchr::memmem::find(text, b"-{")?;
        let close = open + memchr::memmem::find(&text[open..], b"}-")?;
        let (fingerprint, position) = (parse_u64(&text[..open])?, parse_u64(&text[close + 2..])?);
        Some(Cursor { fingerprint, slot: SlotId::of_key(text), position })
    }

    fn start_of(slot: SlotId) -> Cursor {
        Cursor { fingerprint: 0, slot, position: 0 }
    }

    fn to_text(self) -> String {
        format!("{}-{{{}}}-{}", self.fingerprint, TAGS[self.slot.index()], self.position)
    }
}

fn own_fingerprint(cx: &Cx<'_>) -> u64 {
    let seed = cx.config().hash_seed.as_bytes();
    let seed = if seed.is_empty() { cx.engine().statistics.run_id.as_bytes() } else { seed };
    u64::from(crc32fast::hash(&sha1::digest(seed))) + 1
}

/// CLUSTERSCAN cursor [MATCH pattern] [COUNT count] [TYPE type] [SLOT slot]
pub fn clusterscan(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    super::require_cluster(cx)?;
    let topology = cx.engine().cluster.topology().ok_or(DISABLED)?;
    let cursor =
        (args[1] != b"0").then(|| Cursor::parse(args[1]).ok_or(ReplyError::new("ERR Invalid cursor"))).transpose()?;
    let (mut chosen, mut others) = (None, Vec::new());
    for option in args[2..].chunks(2) {
        match option {
            [word, _] if word.eq_ignore_ascii_case(b"SLOT") && chosen.is_some() => {
                return Err(ReplyError::new("ERR SLOT option can only be specified once"));
            }
            [word, slot] if word.eq_ignore_ascii_case(b"SLOT") => chosen = Some(parse_slot(slot)?),
            _ => others.extend(option),
        }
    }
    let options = ScanOptions::parse(&others, ExtraOption::Type)?;
    if cursor.zip(chosen).is_some_and(|(cursor, slot)| cursor.slot != slot) {
        return Err(ReplyError::new("ERR Cursor slot mismatch with SLOT argument"));
    }
    let matching = options.pattern.and_then(|pattern| cx.keyspace.placement().slot_of_pattern(pattern));
    let (only, mut page) = (chosen.or(matching), ScanPage::default());
    let next = match cursor {
        _ if matching.is_some() && matching != only => None,
        Some(cursor) if only.is_none_or(|slot| slot == cursor.slot) => {
            let next = scan_from(cx, &topology, cursor, &options, only.is_some(), &mut page)?;
            // If the owners have changed meanwhile, a slot may have lost keys. Then the client must scan it again.
            let is_current = cx.engine().cluster.topology().is_some_and(|now| Arc::ptr_eq(&now, &topology));
            if is_current { next } else { Some(cursor) }
        }
        // The client must send its next request to the owner of the first slot.
        _ => only.or(SlotId::new(0)).map(Cursor::start_of),
    };
    cx.reply.array(2);
    cx.reply.bulk_text(&next.map_or("0".into(), Cursor::to_text));
    cx.reply.array(page.found);
    cx.reply.raw(&page.keys);
    Ok(())
}

/// Scans the slot of the cursor, and the slots after it that have the same owner. Returns the next cursor.
fn scan_from(
    cx: &mut Cx<'_>,
    topology: &Topology,
    cursor: Cursor,
    options: &ScanOptions<'_>,
    is_one_slot: bool,
    page: &mut ScanPage,
) -> Result<Option<Cursor>, ReplyError> {
    match redirect::check_read(cx.engine(), topology, cx.session, cx.command, cursor.slot) {
        // The keys stay here until the handover has ended.
        Ok(()) | Err(Unserved::Refused(Refusal::HandingOver)) => {}
        Err(unserved) => return Err(unserved.into_reply(cx.engine(), &cx.session.handle)),
    }
    let (fingerprint, mut slot) = (own_fingerprint(cx), cursor.slot);
    let mut position = u32::try_from(cursor.position).ok().filter(|_| cursor.fingerprint == fingerprint).unwrap_or(0);
    loop {
        require_intact(cx, slot)?;
        match page.scan_slot(cx, options, slot, position) {
            Some(next) => position = next,
            None => {
                let Some(next) = SlotId::new(slot.number() + 1).filter(|_| !is_one_slot) else { return Ok(None) };
                if topology.owner(next) != topology.owner(slot) {
                    return Ok(Some(Cursor::start_of(next)));
                }
                (slot, position) = (next, 0);
            }
        }
        if page.is_full(options) {
            return Ok(Some(Cursor { fingerprint, slot, position: position.into() }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    #[test]
    fn cursors_are_read_back_equal_and_other_texts_are_refused() {
        let mut rng = Rng::from_seed(1);
        for slot in SlotId::all() {
            let cursor = Cursor { fingerprint: rng.next_u64(), slot, position: rng.next_u64() };
            assert_eq!(Cursor::parse(cursor.to_text().as_bytes()), Some(cursor));
        }
        for text in ["", "1", "-{a}-0", "0-{a}-", "0-{a}-x", "0}--{a", "0-{a}0"] {
            assert_eq!(Cursor::parse(text.as_bytes()), None, "{text}");
        }
    }
}
