//! The idempotent producers at the end of a stream.
//!
//! ```text
//! duration in seconds, maximum number of records: lengths
//! producers: a length, then for each
//!   name: a string
//!   records: a length, then for each: token, a string; id, two lengths
//! number of records ever added, number of repeated tokens: lengths
//! ```

use std::io::{self, Read, Write};

use super::rdb::{read_count, read_id, write_id};
use crate::store::stream::{ProducerLimits, Producers};
use crate::types::rdb::checksum_reader::ChecksumReader;
use crate::types::rdb::error::{RdbError, RdbFault};
use crate::types::rdb::primitives::RdbEncoder;

/// Returns `None` if the stream has never used producers. Redis writes this part for each stream.
pub fn read<R: Read>(source: &mut ChecksumReader<R>) -> Result<Option<Box<Producers>>, RdbError> {
    let limits = ProducerLimits { duration_s: source.read_length()?, records_max: source.read_length()? };
    let max = ProducerLimits::MAX;
    if !(1..=max.duration_s).contains(&limits.duration_s) || !(1..=max.records_max).contains(&limits.records_max) {
        return Err(source.error(RdbFault::Damaged("an invalid limit for producers")));
    }
    let (mut producers, mut name, mut token) = (Producers::new(limits), Vec::new(), Vec::new());
    let producer_count = source.read_length()?;
    for _ in 0..producer_count {
        source.read_string(&mut name)?;
        for _ in 0..source.read_length()? {
            source.read_string(&mut token)?;
            producers.record(&name, &token, read_id(source)?, 0);
        }
    }
    (producers.added, producers.duplicates) = (read_count(source)?, read_count(source)?);
    let is_used = producer_count > 0 || producers.added > 0 || limits != ProducerLimits::DEFAULT;
    Ok(is_used.then(|| Box::new(producers)))
}

pub fn write<W: Write>(encoder: &mut RdbEncoder<W>, producers: Option<&Producers>) -> io::Result<()> {
    // A producer without records tells the reader that the stream has its own limits, even if they are the defaults.
    let needs_mark = producers.is_some_and(|producers| producers.iter().len() == 0);
    let unused = Producers::new(ProducerLimits::DEFAULT);
    let producers = producers.unwrap_or(&unused);
    encoder.write_length(producers.limits().duration_s)?;
    encoder.write_length(producers.limits().records_max)?;
    encoder.write_length(producers.iter().len() as u64 + u64::from(needs_mark))?;
    if needs_mark {
        encoder.write_string(b"-")?;
        encoder.write_length(0)?;
    }
    for (name, producer) in producers.iter() {
        encoder.write_string(name)?;
        encoder.write_length(producer.records().len() as u64)?;
        for (token, id) in producer.records() {
            encoder.write_string(token)?;
            write_id(encoder, id)?;
        }
    }
    encoder.write_length(producers.added)?;
    encoder.write_length(producers.duplicates)
}
