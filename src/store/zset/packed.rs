//! Small sorted sets: a listpack of members, each followed by its score, in the order of the sorted set.

use std::ops::Range;

use super::large::ZsetBuilder;
use crate::base::number::{DOUBLE_AS_INTEGER_MAX, format_double};
use crate::store::encoding_limits::PackedLimits;
use crate::store::listpack::edit::{self, PackedBytes};
use crate::store::listpack::{Element, Listpack, unframe};
use crate::store::{CollectionValue, Encoding, ValueType};

/// A score as it is stored in a listpack. A negative zero becomes zero.
enum PackedScore {
    Integer(i64),
    Text(String),
}

impl PackedScore {
    fn new(score: f64) -> PackedScore {
        if score.abs() <= DOUBLE_AS_INTEGER_MAX && score.trunc() == score {
            PackedScore::Integer(score as i64)
        } else {
            PackedScore::Text(format_double(score))
        }
    }

    fn element(&self) -> Element<'_> {
        match self {
            PackedScore::Integer(value) => Element::Integer(*value),
            PackedScore::Text(text) => Element::Bytes(text.as_bytes()),
        }
    }
}

/// Returns the score in a listpack element. The fallback 0 is never used in practice, because scores are validated when
/// a listpack is loaded.
#[inline]
pub fn score_or_zero(element: Element<'_>) -> f64 {
    parse_score(element).unwrap_or(0.0)
}

/// Returns the score that a listpack element contains, or `None` if it is no score.
pub fn parse_score(element: Element<'_>) -> Option<f64> {
    match element {
        Element::Integer(value) => Some(value as f64),
        Element::Bytes(bytes) => std::str::from_utf8(bytes).ok()?.parse().ok().filter(|score: &f64| !score.is_nan()),
    }
}

/// Iterates over the members and their scores in order.
pub fn pairs<'a>(list: Listpack<'a>) -> impl Iterator<Item = (Element<'a>, f64)> {
    list.pairs().map(|(member, score)| (member, score_or_zero(score)))
}

/// Returns the offset and the score of a member.
pub fn find(list: Listpack<'_>, member: &[u8]) -> Option<(usize, f64)> {
    let at = list.find(member, list.first_offset(), 2)?;
    let score = list.get(list.next_offset(at)?)?;
    Some((at, score_or_zero(score)))
}

/// Inserts a member. The listpack must not contain it.
pub fn insert(list: &mut impl PackedBytes, score: f64, member: &[u8]) {
    let view = Listpack::new(list.bytes());
    let (mut at, mut elements) = (view.end_offset(), view.iter());
    while let (Some((offset, other)), Some(other_score)) = (elements.next_with_offset(), elements.next()) {
        let other_score = score_or_zero(other_score);
        if other_score > score || other_score == score && *other.text() > *member {
            at = offset;
            break;
        }
    }
    edit::insert(list, at, &[Element::from_text(member), PackedScore::new(score).element()]);
}

/// Removes the member at an offset, and its score.
pub fn remove_at(list: &mut impl PackedBytes, at: usize) {
    edit::remove(list, at, 2);
}

/// Removes the members in a range of ranks, and their scores. The range must be within the listpack.
pub fn remove_ranks(list: &mut impl PackedBytes, ranks: Range<u64>) {
    let view = Listpack::new(list.bytes());
    let at = view.offset_after(view.first_offset(), 2 * ranks.start as usize).unwrap_or(view.end_offset());
    edit::remove(list, at, 2 * (ranks.end - ranks.start) as usize);
}

/// Returns the sorted set in a listpack from a file. Returns `None` if the listpack is invalid or empty, or contains a
/// member twice.
pub fn from_listpack(framed: &[u8], limits: PackedLimits) -> Option<CollectionValue> {
    let bytes = unframe(framed)?;
    let (mut builder, mut last) = (ZsetBuilder::default(), None);
    let (mut elements, mut in_order) = (Listpack::new(bytes).iter(), true);
    while let Some(member) = elements.next() {
        let (member, score) = (member.text(), parse_score(elements.next()?)?);
        builder.add_new(score, &member).then_some(())?;
        if let Some((last_score, last_member)) = last.replace((score, member)) {
            let (_, member) = last.as_ref()?;
            in_order &= last_score < score || last_score == score && *last_member < **member;
        }
    }
    let fits = builder.len() <= limits.entries && builder.longest_member_bytes() <= limits.value_bytes;
    match builder.len() {
        0 => None,
        _ if in_order && fits => Some(CollectionValue::Packed(ValueType::Zset, Encoding::Packed, bytes.to_vec())),
        _ => Some(builder.finish().into_value(limits)),
    }
}

/// Returns a listpack of scores and members, which must be in order.
pub fn pack<'e>(pairs: impl IntoIterator<Item = (f64, &'e [u8])>) -> Vec<u8> {
    let pairs: Vec<(&[u8], PackedScore)> =
        pairs.into_iter().map(|(score, member)| (member, PackedScore::new(score))).collect();
    edit::pack(pairs.iter().flat_map(|(member, score)| [Element::from_text(member), score.element()]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::listpack::EMPTY;

    #[test]
    fn members_are_sorted_by_score_and_bytes() {
        let mut list = EMPTY.to_vec();
        let scores = [
            ("b", 2.0),
            ("a", 2.0),
            ("10", -0.5),
            ("9", -0.5),
            ("inf", f64::INFINITY),
            ("minus", f64::NEG_INFINITY),
            ("zero", 0.0),
            ("large", 1e300),
            ("long", 4e18),
        ];
        for (member, score) in scores {
            insert(&mut list, score, member.as_bytes());
            assert!(unframe(&Listpack::new(&list).framed()).is_some());
        }
        let view = Listpack::new(&list);
        let order: Vec<Vec<u8>> = pairs(view).map(|(member, _)| member.to_vec()).collect();
        let expected = ["minus", "10", "9", "zero", "a", "b", "long", "large", "inf"];
        assert_eq!(order, expected.map(|member| member.as_bytes().to_vec()));
        for (member, score) in scores {
            assert_eq!(find(view, member.as_bytes()).unwrap().1.to_bits(), score.to_bits());
        }
        assert!(find(view, b"-inf").is_none());
        let whole: Vec<(f64, Vec<u8>)> = pairs(view).map(|(member, score)| (score, member.to_vec())).collect();
        assert_eq!(pack(whole.iter().map(|(score, member)| (*score, &member[..]))), list);
        remove_ranks(&mut list, 1..8);
        let (at, _) = find(Listpack::new(&list), b"minus").unwrap();
        remove_at(&mut list, at);
        assert_eq!(pairs(Listpack::new(&list)).count(), 1);
    }
}
