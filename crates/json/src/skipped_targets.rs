//! Finds the writes for which Redis skips a selected value.
//!
//! JSON.SET, JSON.MSET and JSON.DEL of Redis skip a value if it seems to be inside another selected value. The *text* of
//! a location is its names and indexes, joined by commas. Redis 8 skips a value if its text begins with the text of
//! another one and a comma. So it takes the member `a,b` for a part of the member `a`. RedisJSON 2.8 needs no comma, and
//! takes the element 10 for a part of the element 1.
//!
//! The texts can be much larger than the document, so only their hashes are compared. A collision changes no
//! data. It causes a needless full sync, or a failed import.

use crate::{Container, Dialect, Location, Value};

/// The constants of the hash function FNV-1a.
const EMPTY_HASH: u64 = 0xcbf2_9ce4_8422_2325;
const PRIME: u64 = 0x0100_0000_01b3;

/// Returns true if a server with this dialect can skip one of the locations. They must be in the order of the
/// document, and none may be inside another one.
pub(crate) fn can_skip(root: Value<'_>, locations: impl FnOnce() -> Vec<Location>, dialect: Dialect) -> bool {
    if !dialect.can_be_redis_8() && !dialect.can_be_redis_7() {
        return false;
    }
    let locations @ [_, _, ..] = &locations()[..] else { return false };
    let mut whole_texts = Vec::with_capacity(locations.len());
    for_each_prefix(root, locations, 0, EMPTY_HASH, &mut |hash, next| {
        whole_texts.extend(next.is_none().then_some(hash))
    });
    whole_texts.sort_unstable();
    let mut is_found = false;
    for_each_prefix(root, locations, 0, EMPTY_HASH, &mut |hash, next| {
        let is_compared = next.is_some_and(|byte| byte == b',' || dialect.can_be_redis_7());
        is_found |= is_compared && whole_texts.binary_search(&hash).is_ok();
    });
    is_found
}

/// Returns the name of a member, or the digits of the index of an element.
pub(crate) fn step_text<'t>(container: Container<'t>, index: usize, digits: &'t mut itoa::Buffer) -> &'t [u8] {
    match container.is_object() {
        true => container.sequence_from(index).next_member().expect("the member exists").0,
        false => digits.format(index).as_bytes(),
    }
}

/// Calls `visit` with the hash of each prefix of each text, and with the byte after this prefix. All locations lead
/// through `value`, which is `depth` steps below the root. `hash` is the hash of the text of these steps.
fn for_each_prefix(
    value: Value<'_>,
    locations: &[Location],
    depth: usize,
    hash: u64,
    visit: &mut impl FnMut(u64, Option<u8>),
) {
    let container = value.as_container().expect("the locations exist");
    let separator = (depth > 0).then_some(&b',');
    for group in locations.chunk_by(|one, other| one[depth] == other[depth]) {
        let (index, mut digits) = (group[0][depth] as usize, itoa::Buffer::new());
        let step = step_text(container, index, &mut digits);
        let hash = separator.into_iter().chain(step).fold(hash, |hash, &byte| {
            visit(hash, Some(byte));
            (hash ^ u64::from(byte)).wrapping_mul(PRIME)
        });
        if group[0].len() == depth + 1 {
            visit(hash, None);
        } else {
            for_each_prefix(container.get(index).expect("the item exists"), group, depth + 1, hash, visit);
        }
    }
}
