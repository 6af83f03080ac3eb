//! A time series and its writes.

use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::accumulator::canonical;
use crate::storage::{Finder, Samples};
use crate::{
    ARC_BYTES, Aggregator, Buckets, Change, ChunkInfo, DuplicatePolicy, Edit, Error, Rule, Sample, Settings,
    TIMESTAMP_MAX, check,
};

/// A clone shares the sealed blocks with its original.
#[derive(Clone, Debug)]
pub struct Series {
    pub(crate) settings: Settings,
    pub(crate) samples: Samples,
    /// Key of the series whose rule writes to this series.
    pub(crate) source: Option<Arc<[u8]>>,
    pub(crate) rules: Vec<Rule>,
}

#[derive(Clone, Debug, PartialEq)]
#[must_use = "the caller applies the changes"]
pub enum Added {
    /// The series has the sample. The changes are those of its rules.
    Stored(Vec<Change>),
    /// The sample is within the limits of IGNORE, and the series is unchanged.
    Ignored { newest_timestamp: u64 },
}

#[derive(Clone, Debug, Default, PartialEq)]
#[must_use = "the caller applies the changes"]
pub struct Deleted {
    pub sample_count: usize,
    /// As in Redis, the rules compute their buckets again even if no sample was deleted.
    pub changes: Vec<Change>,
}

impl Series {
    pub fn new(settings: Settings) -> Result<Self, Error> {
        settings.check()?;
        Ok(Self { settings, samples: Samples::default(), source: None, rules: Vec::new() })
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Replaces the settings. A shorter retention removes samples at once.
    pub fn alter(&mut self, settings: Settings) -> Result<(), Error> {
        settings.check()?;
        self.settings = settings;
        self.expire();
        Ok(())
    }

    /// Decodes at most one block.
    pub fn sample_count(&self) -> usize {
        self.samples.len()
    }

    /// Decodes at most one block.
    pub fn oldest(&self) -> Option<Sample> {
        Finder::new(&self.samples).first()
    }

    pub fn newest(&self) -> Option<Sample> {
        self.samples.last()
    }

    /// Returns the sealed blocks and the tail. An empty series has an empty tail.
    pub fn chunks(&self) -> impl Iterator<Item = ChunkInfo> {
        self.samples.chunks()
    }

    /// Includes the series itself. The time does not depend on the number of samples.
    pub fn memory_bytes(&self) -> usize {
        let keys = self.source.iter().chain(self.rules.iter().map(|rule| &rule.destination));
        size_of::<Self>()
            + self.samples.heap_bytes()
            + self.settings.labels.heap_bytes()
            + self.rules.capacity() * size_of::<Rule>()
            + keys.map(|key| ARC_BYTES + key.len()).sum::<usize>()
    }

    /// Adds a sample. The caller chooses the policy: ON_DUPLICATE, or the policy of the series, or that of the server.
    pub fn add(&mut self, sample: Sample, policy: DuplicatePolicy) -> Result<Added, Error> {
        check(sample.timestamp <= TIMESTAMP_MAX)?;
        if sample.timestamp < self.samples.floor() {
            return Err(Error::Expired);
        }
        let mut changes = Vec::new();
        match self.newest() {
            Some(newest) if policy == DuplicatePolicy::Last && self.settings.ignore.covers(newest, sample) => {
                return Ok(Added::Ignored { newest_timestamp: newest.timestamp });
            }
            Some(newest) if sample.timestamp <= newest.timestamp => {
                self.samples.upsert(sample, |old| policy.resolve(old, sample.value).map(canonical))?;
                self.rules.iter_mut().for_each(|rule| rule.after_upsert(sample.timestamp, &self.samples, &mut changes));
            }
            _ => {
                self.samples.push(sample);
                self.expire();
                self.rules.iter_mut().for_each(|rule| rule.after_append(sample, &mut changes));
            }
        }
        Ok(Added::Stored(changes))
    }

    /// Adds a sample whose value is the newest value plus `amount`. An empty series counts as 0.
    pub fn increment(&mut self, timestamp: u64, amount: f64) -> Result<Added, Error> {
        check(!amount.is_nan())?;
        let newest = self.newest().unwrap_or(Sample { timestamp: 0, value: 0.0 });
        if timestamp < newest.timestamp {
            return Err(Error::LateIncrement);
        }
        if newest.value.is_nan() {
            return Err(Error::NanIncrement);
        }
        self.add(Sample { timestamp, value: canonical(newest.value + amount) }, DuplicatePolicy::Last)
    }

    /// Deletes the samples from the timestamp `from` to the timestamp `to`, including both.
    pub fn delete(&mut self, from: u64, to: u64) -> Result<Deleted, Error> {
        check(from.max(to) <= TIMESTAMP_MAX)?;
        if self.rules.iter().any(|rule| rule.buckets.around(from).start < self.samples.floor()) {
            return Err(Error::ExpiredBucket);
        }
        let Some(old_newest) = self.newest().filter(|_| from <= to) else { return Ok(Deleted::default()) };
        let mut deleted = Deleted { sample_count: self.remove(&(from..=to)), changes: Vec::new() };
        for rule in &mut self.rules {
            rule.after_delete(&(from..=to), old_newest.timestamp, &self.samples, &mut deleted.changes);
        }
        Ok(deleted)
    }

    /// Applies the edit of a rule to its destination. It uses no rule, no IGNORE and no duplicate policy.
    /// It drops a sample that is older than the retention. It fails only if a timestamp is too high.
    pub fn apply(&mut self, edit: &Edit) -> Result<(), Error> {
        match edit {
            Edit::Upsert(sample) if sample.timestamp < self.samples.floor() => {}
            Edit::Upsert(sample) => {
                check(sample.timestamp <= TIMESTAMP_MAX)?;
                self.samples.upsert(*sample, |_| Ok(sample.value))?;
                self.expire();
            }
            Edit::Delete(span) => _ = self.remove(span),
        }
        Ok(())
    }

    pub fn source(&self) -> Option<&[u8]> {
        self.source.as_deref()
    }

    pub fn set_source(&mut self, key: Option<&[u8]>) {
        self.source = key.map(Arc::from);
    }

    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    pub fn rule(&self, destination: &[u8]) -> Option<&Rule> {
        self.rules.iter().find(|rule| rule.destination() == destination)
    }

    /// Adds a rule that begins with the next write. The caller prevents chains, and sets the source of the destination.
    pub fn add_rule(&mut self, destination: &[u8], aggregator: Aggregator, buckets: Buckets) -> Result<(), Error> {
        if self.rule(destination).is_some() {
            return Err(Error::RuleExists);
        }
        self.rules.reserve_exact(1);
        self.rules.push(Rule::new(destination, aggregator, buckets));
        Ok(())
    }

    /// Returns false if there is no rule for the destination.
    pub fn remove_rule(&mut self, destination: &[u8]) -> bool {
        self.rules.extract_if(.., |rule| rule.destination() == destination).count() > 0
    }

    /// Gives a rule a new destination, and removes another rule for that key. Returns false if `old` has no rule.
    pub fn rename_destination(&mut self, old: &[u8], new: &[u8]) -> bool {
        if self.rule(old).is_none() {
            return false;
        }
        if old != new {
            self.remove_rule(new);
        }
        self.rules.iter_mut().filter(|rule| rule.destination() == old).for_each(|rule| rule.destination = new.into());
        true
    }

    fn remove(&mut self, span: &RangeInclusive<u64>) -> usize {
        let count = self.samples.delete(span);
        self.expire();
        count
    }

    pub(crate) fn expire(&mut self) {
        self.samples.expire(self.settings.retention_ms);
    }
}
