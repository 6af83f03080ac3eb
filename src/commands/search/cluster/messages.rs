//! The question and the answer of FT._SHARD QUERY.

use std::collections::BTreeSet;

use cairn_search::{Decoder, Encoder, Version, Warnings};

use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::cluster::NodeId;
use crate::cluster::coverage::{Assignment, Remainder};
use crate::commands::search::call::Call;
use crate::commands::search::series::SeriesSubject;
use crate::commands::search::task::Kind;
use crate::commands::series::selection;
use crate::config::choices::{Choice, ScorerName};
use crate::resp::Protocol;

/// The version of the message format. Increase it if the encoding of a question changes.
const FORMAT: u64 = 6;
/// The first number of a subject. Choose a higher one if the encoding or the meaning of its parts changes.
const INDEX_FORMAT: u64 = 2;
const SERIES_FORMAT: u64 = 1;
/// The encoding of `None` for a limit.
const MISSING_LIMIT: u64 = u64::MAX;
/// The last number of a question after CLIENT NO-TOUCH. Other questions lack it.
const NO_TOUCH: u64 = 1;

/// What a shard needs beside the arguments of the client.
pub(super) struct Question {
    pub subject: Subject,
    pub assignment: Assignment,
}

#[derive(Clone)]
pub(super) enum Subject {
    Index(IndexSubject),
    Series(SeriesSubject),
}

#[derive(Clone)]
pub(super) struct IndexSubject {
    pub kind: Kind,
    /// The name of the index, and the version of its definition.
    pub name: Vec<u8>,
    pub version: Version,
    /// Definitions from the files of Redis have no versions. This hash shows if they differ.
    pub fingerprint: u64,
}

impl Subject {
    fn encode(&self, encoder: &mut Encoder) {
        match self {
            Subject::Index(IndexSubject { kind, name, version, fingerprint }) => {
                [INDEX_FORMAT, *kind as u64, *fingerprint].into_iter().for_each(|number| encoder.number(number));
                encoder.bytes(name);
                version.encode(encoder);
            }
            Subject::Series(SeriesSubject { kind, db }) => {
                [SERIES_FORMAT, *kind as u64, (*db).into()].into_iter().for_each(|number| encoder.number(number));
            }
        }
    }

    fn decode(decoder: &mut Decoder<'_>) -> Option<Subject> {
        match (decoder.number()?, decoder.number()? as usize, decoder.number()?) {
            (INDEX_FORMAT, kind, fingerprint) => {
                let (name, version) = (decoder.bytes()?.to_vec(), Version::decode(decoder)?);
                Some(Subject::Index(IndexSubject { kind: *Kind::ALL.get(kind)?, name, version, fingerprint }))
            }
            (SERIES_FORMAT, kind, db) => {
                Some(Subject::Series(SeriesSubject { kind: *selection::Kind::ALL.get(kind)?, db: db.try_into().ok()? }))
            }
            _ => None,
        }
    }
}

impl Question {
    /// Encodes the question, and also the protocol, the key patterns and the settings of `call`.
    pub fn encode(&self, call: &Call) -> Vec<u8> {
        let mut encoder = Encoder::default();
        encoder.number(FORMAT);
        self.subject.encode(&mut encoder);
        encode_assignment(&mut encoder, &self.assignment);
        encoder.number((call.protocol == Protocol::Resp3).into());
        encoder.list(&call.key_patterns, |encoder, patterns| encoder.list(patterns, |encoder, it| encoder.bytes(it)));
        let settings = call.settings;
        encoder.number(settings.dialect as u64);
        encoder.number(settings.timeout_ms);
        encoder.number(settings.results_max as u64);
        encoder.number(settings.allows_part.into());
        encoder.bytes(settings.scorer.name().as_bytes());
        encoder.number(settings.tanh_factor);
        encoder.number(settings.pattern_limits.affix_bytes_min as u64);
        for limit in [settings.pattern_limits.terms_max, settings.rows_max] {
            encoder.number(limit.map_or(MISSING_LIMIT, |limit| limit as u64));
        }
        if !call.touches_keys {
            encoder.number(NO_TOUCH);
        }
        encoder.finish()
    }

    /// Sets the values of the client in `call`.
    pub fn decode(message: &[u8], call: &mut Call) -> Option<Question> {
        Decoder::read_all(message, |decoder| {
            decoder.number().filter(|format| *format == FORMAT)?;
            let (subject, assignment) = (Subject::decode(decoder)?, decode_assignment(decoder)?);
            call.protocol = if decoder.number()? == 1 { Protocol::Resp3 } else { Protocol::Resp2 };
            let mut patterns: Vec<_> = decoder.list(|decoder| decoder.list(|it| it.bytes().map(<[u8]>::to_vec)))?;
            call.key_patterns = patterns.pop();
            call.settings.dialect = decoder.number()? as usize;
            call.settings.timeout_ms = decoder.number()?;
            call.settings.results_max = decoder.number().filter(|count| *count <= i64::MAX as u64)? as usize;
            call.settings.allows_part = decoder.number()? == 1;
            call.settings.scorer = ScorerName::from_name(str::from_utf8(decoder.bytes()?).ok()?)?;
            call.settings.tanh_factor = decoder.number().filter(|factor| *factor > 0)?;
            call.settings.pattern_limits.affix_bytes_min = decoder.number()? as usize;
            for limit in [&mut call.settings.pattern_limits.terms_max, &mut call.settings.rows_max] {
                *limit = Some(decoder.number()?).filter(|limit| *limit != MISSING_LIMIT).map(|limit| limit as usize);
            }
            call.touches_keys = decoder.is_at_end() || decoder.number()? != NO_TOUCH;
            Some(Question { subject, assignment })
        })
    }
}

pub(super) enum ShardAnswer {
    Part {
        remainder: Box<Remainder>,
        bytes: Vec<u8>,
        warnings: Warnings,
    },
    /// The node serves none of the slots now.
    NotServed,
    /// The index still lacks keys.
    Building,
    /// The node has another version of the definition, or none.
    OtherVersion,
}

impl ShardAnswer {
    pub fn encode(&self) -> Vec<u8> {
        let mut encoder = Encoder::default();
        match self {
            ShardAnswer::Part { remainder, bytes, warnings } => {
                encoder.number(0);
                encode_remainder(&mut encoder, remainder);
                encoder.bytes(bytes);
                encoder.number(warnings.is_timed_out.into());
                encoder.number(warnings.has_truncated_pattern.into());
            }
            ShardAnswer::NotServed => encoder.number(1),
            ShardAnswer::Building => encoder.number(2),
            ShardAnswer::OtherVersion => encoder.number(3),
        }
        encoder.finish()
    }

    pub fn decode(message: &[u8]) -> Option<ShardAnswer> {
        Decoder::read_all(message, |decoder| match decoder.number()? {
            0 => Some(ShardAnswer::Part {
                remainder: Box::new(decode_remainder(decoder)?),
                bytes: decoder.bytes()?.to_vec(),
                warnings: Warnings {
                    is_timed_out: decoder.number()? == 1,
                    has_truncated_pattern: decoder.number()? == 1,
                },
            }),
            1 => Some(ShardAnswer::NotServed),
            2 => Some(ShardAnswer::Building),
            3 => Some(ShardAnswer::OtherVersion),
            _ => None,
        })
    }
}

fn encode_slots(encoder: &mut Encoder, slots: &SlotSet) {
    let mut bitmap = Vec::new();
    if !slots.is_empty() {
        slots.write_to(&mut bitmap);
    }
    encoder.bytes(&bitmap);
}

fn decode_slots(decoder: &mut Decoder<'_>) -> Option<SlotSet> {
    match decoder.bytes()? {
        [] => Some(SlotSet::default()),
        bitmap => Some(SlotSet::from_bytes(bitmap.try_into().ok()?)),
    }
}

fn decode_keys(decoder: &mut Decoder<'_>) -> Option<BTreeSet<Vec<u8>>> {
    decoder.list(|decoder| decoder.bytes().map(<[u8]>::to_vec))
}

fn encode_assignment(encoder: &mut Encoder, assignment: &Assignment) {
    encode_slots(encoder, &assignment.slots);
    encode_slots(encoder, &assignment.imported);
    encoder.list(&assignment.counted_keys, |encoder, key| encoder.bytes(key));
}

fn decode_assignment(decoder: &mut Decoder<'_>) -> Option<Assignment> {
    let (slots, imported) = (decode_slots(decoder)?, decode_slots(decoder)?);
    Some(Assignment { imported: imported.common(&slots), slots, counted_keys: decode_keys(decoder)? })
}

fn encode_remainder(encoder: &mut Encoder, remainder: &Remainder) {
    encode_slots(encoder, &remainder.slots);
    encoder.list(&remainder.targets, |encoder, (slot, target)| {
        encoder.number(slot.number().into());
        encoder.bytes(target.as_bytes());
    });
    encoder.list(&remainder.counted_keys, |encoder, key| encoder.bytes(key));
}

fn decode_remainder(decoder: &mut Decoder<'_>) -> Option<Remainder> {
    let target = |decoder: &mut Decoder<'_>| {
        Some((SlotId::new(decoder.number()?.try_into().ok()?)?, NodeId::parse(decoder.bytes()?)?))
    };
    let (slots, targets) = (decode_slots(decoder)?, decoder.list(target)?);
    Some(Remainder { slots, targets, counted_keys: decode_keys(decoder)? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    fn transmit<T>(value: &T, encode: fn(&mut Encoder, &T), decode: fn(&mut Decoder<'_>) -> Option<T>) -> T {
        let mut encoder = Encoder::default();
        encode(&mut encoder, value);
        let message = encoder.finish();
        assert!(Decoder::read_all(&message[..message.len() - 1], decode).is_none());
        Decoder::read_all(&message, decode).unwrap()
    }

    #[test]
    fn random_assignments_and_remainders_arrive_unchanged() {
        let rng = &mut Rng::from_seed(1);
        for _ in 0..400 {
            let slots: SlotSet = (0..rng.below(5)).map(|_| SlotId::new(rng.below(16_384) as u16).unwrap()).collect();
            let imported: SlotSet = slots.iter().filter(|_| rng.below(2) == 0).collect();
            let targets = imported.iter().map(|slot| (slot, NodeId::random(rng))).collect();
            let counted_keys: BTreeSet<_> = (0..rng.below(4)).map(|at| vec![7; at as usize]).collect();
            let remainder = Remainder { slots: slots.clone(), targets, counted_keys: counted_keys.clone() };
            assert_eq!(transmit(&remainder, encode_remainder, decode_remainder), remainder);
            let assignment = Assignment { slots, imported, counted_keys };
            assert_eq!(transmit(&assignment, encode_assignment, decode_assignment), assignment);
        }
    }
}
