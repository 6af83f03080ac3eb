//! The question and the answer of FT._SHARD QUERY.

use cairn_search::{Decoder, Encoder, Version};

use crate::cluster::coverage::{Assignment, Remainder};
use crate::commands::search::call::Call;
use crate::commands::search::task::Kind;
use crate::resp::Protocol;

/// The version of the message format. Increase it if the encoding of a question or a part changes.
const FORMAT: u64 = 3;

/// What a shard needs beside the arguments of the client.
pub(super) struct Question {
    pub kind: Kind,
    /// The name of the index, and the version of its definition.
    pub index: Vec<u8>,
    pub version: Version,
    /// Definitions from the files of Redis have no versions. This hash shows if they differ.
    pub fingerprint: u64,
    pub assignment: Assignment,
}

impl Question {
    /// Encodes the question, and also the protocol, the key patterns and the settings of `call`.
    pub fn encode(&self, call: &Call) -> Vec<u8> {
        let mut encoder = Encoder::default();
        encoder.number(FORMAT);
        encoder.number(self.kind as u64);
        encoder.bytes(&self.index);
        self.version.encode(&mut encoder);
        encoder.number(self.fingerprint);
        self.assignment.encode(&mut encoder);
        encoder.number((call.protocol == Protocol::Resp3).into());
        encoder.list(&call.key_patterns, |encoder, patterns| encoder.list(patterns, |encoder, it| encoder.bytes(it)));
        let settings = call.settings;
        encoder.number(settings.dialect as u64);
        encoder.number(settings.timeout_ms);
        encoder.number(settings.results_max as u64);
        encoder.number(settings.allows_part.into());
        encoder.finish()
    }

    /// Sets the values of the client in `call`.
    pub fn decode(message: &[u8], call: &mut Call) -> Option<Question> {
        Decoder::read_all(message, |decoder| {
            decoder.number().filter(|format| *format == FORMAT)?;
            let (kind, index) = (*Kind::ALL.get(decoder.number()? as usize)?, decoder.bytes()?.to_vec());
            let (version, fingerprint, assignment) =
                (Version::decode(decoder)?, decoder.number()?, Assignment::decode(decoder)?);
            call.protocol = if decoder.number()? == 1 { Protocol::Resp3 } else { Protocol::Resp2 };
            let mut patterns: Vec<_> = decoder.list(|decoder| decoder.list(|it| it.bytes().map(<[u8]>::to_vec)))?;
            call.key_patterns = patterns.pop();
            call.settings.dialect = decoder.number()? as usize;
            call.settings.timeout_ms = decoder.number()?;
            call.settings.results_max = decoder.number().filter(|count| *count <= i64::MAX as u64)? as usize;
            call.settings.allows_part = decoder.number()? == 1;
            Some(Question { kind, index, version, fingerprint, assignment })
        })
    }
}

pub(super) enum ShardAnswer {
    /// `is_cut` is true if the part lacks matches because of a timeout.
    Part { remainder: Box<Remainder>, bytes: Vec<u8>, is_cut: bool },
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
            ShardAnswer::Part { remainder, bytes, is_cut } => {
                encoder.number(0);
                remainder.encode(&mut encoder);
                encoder.bytes(bytes);
                encoder.number((*is_cut).into());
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
                remainder: Box::new(Remainder::decode(decoder)?),
                bytes: decoder.bytes()?.to_vec(),
                is_cut: decoder.number()? == 1,
            }),
            1 => Some(ShardAnswer::NotServed),
            2 => Some(ShardAnswer::Building),
            3 => Some(ShardAnswer::OtherVersion),
            _ => None,
        })
    }
}
