//! A time series and its writes.

use std::ops::{Range, RangeInclusive};
use std::ptr;
use std::sync::Arc;

use crate::accumulator::canonical;
use crate::negative;
use crate::storage::{Finder, Samples, drop_expired};
use crate::{
    ARC_BYTES, Aggregator, Buckets, ChunkInfo, DuplicatePolicy, Edit, Error, Rule, RuleResults, Sample, Settings,
    TIMESTAMP_MAX, check,
};

/// A clone shares the sealed blocks with its original.
#[derive(Clone, Debug)]
pub struct Series {
    pub(crate) settings: Settings,
    pub(crate) samples: Samples,
    /// The samples with negative timestamps. `None` if there are none.
    pub(crate) negative: Option<Box<Samples>>,
    /// Key of the series whose rule writes to this series.
    pub(crate) source: Option<Arc<[u8]>>,
    pub(crate) rules: Vec<Rule>,
    /// Timestamp of the sample with which IGNORE compares the next one, if this is not the newest sample.
    /// As in Redis, this timestamp stays the same if a correction adds a newer bucket.
    /// A series without IGNORE has it too, because TS.ALTER can set IGNORE later.
    pub(crate) ignore_base: Option<u64>,
}

#[derive(Clone, Debug, PartialEq)]
#[must_use = "the caller applies the changes"]
pub enum Added {
    /// The series has the sample.
    Stored(RuleResults),
    /// The sample is within the limits of IGNORE, and the series is unchanged.
    Ignored { newest_timestamp: u64 },
}

#[derive(Clone, Debug, Default, PartialEq)]
#[must_use = "the caller applies the changes"]
pub struct Deleted {
    /// As in Redis, it includes expired samples.
    pub sample_count: usize,
    /// As in Redis, the rules compute their buckets again even if no sample was deleted.
    pub rules: RuleResults,
}

impl Series {
    pub fn new(settings: Settings) -> Result<Self, Error> {
        settings.check()?;
        let samples = Samples::default();
        Ok(Self { settings, samples, negative: None, source: None, rules: Vec::new(), ignore_base: None })
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Replaces the settings. Another retention hides or shows samples at once, but drops none.
    pub fn alter(&mut self, settings: Settings) -> Result<(), Error> {
        settings.check()?;
        self.settings = settings;
        self.update_floor();
        Ok(())
    }

    /// Leaves out negative timestamps. Decodes at most one block.
    pub fn sample_count(&self) -> usize {
        self.samples.len()
    }

    /// Leaves out negative timestamps. Decodes at most one block.
    pub fn oldest(&self) -> Option<Sample> {
        Finder::new(&self.samples).first()
    }

    pub fn has_expired_samples(&self) -> bool {
        self.samples.has_expired()
    }

    /// Leaves out negative timestamps.
    pub fn newest(&self) -> Option<Sample> {
        self.samples.last()
    }

    /// Returns the sealed blocks and the tail, without negative timestamps. An empty series has an empty tail.
    pub fn chunks(&self) -> impl Iterator<Item = ChunkInfo> {
        self.samples.chunks()
    }

    /// Includes the series itself. The time does not depend on the number of samples.
    pub fn memory_bytes(&self) -> usize {
        let keys = self.source.iter().chain(self.rules.iter().map(|rule| &rule.destination));
        size_of::<Self>()
            + self.samples.heap_bytes()
            + self.negative.as_deref().map_or(0, |negative| size_of::<Samples>() + negative.heap_bytes())
            + self.settings.labels.heap_bytes()
            + self.rules.capacity() * size_of::<Rule>()
            + keys.map(|key| ARC_BYTES + key.len()).sum::<usize>()
    }

    /// Runs a write. If it appends a sample, expired samples may be dropped. `key` is the name of the series.
    #[inline]
    pub fn write_and_trim<T>(&mut self, key: &[u8], write: impl FnOnce(&mut Self) -> T) -> T {
        let old_newest = self.newest().map(|newest| newest.timestamp);
        let result = write(self);
        // As in Redis, drop nothing after a correction has added a newer bucket. IGNORE still needs an older sample.
        let may_drop = self.samples.floor() > 0 && self.ignore_base.is_none();
        if may_drop && self.newest().map(|newest| newest.timestamp) > old_newest {
            drop_expired(&mut self.samples, &self.settings, key);
        }
        result
    }

    /// Adds a sample. The caller chooses the policy: ON_DUPLICATE, or the policy of the series, or that of the server.
    pub fn add(&mut self, sample: Sample, policy: DuplicatePolicy) -> Result<Added, Error> {
        if sample.timestamp < self.write_floor() {
            return Err(Error::Expired);
        }
        if policy == DuplicatePolicy::Last
            && let Some(base) = self.ignoring_sample(sample)
        {
            return Ok(Added::Ignored { newest_timestamp: base.timestamp });
        }
        if let Some(stored) = negative::to_stored(sample) {
            return self.add_negative(stored, policy);
        }
        // Redis treats the sample at `ignore_base` as the newest. So a write after it can have another result there.
        let may_differ_in_redis = self.ignore_base.is_some_and(|base| base < sample.timestamp);
        let mut results = RuleResults { may_differ_in_redis, ..RuleResults::default() };
        match self.newest() {
            Some(newest) if sample.timestamp <= newest.timestamp => {
                // Refuse a duplicate before the rules read their whole buckets.
                if !self.rules.is_empty()
                    && let Some(old) = self.samples.stored_value(sample.timestamp)
                {
                    policy.resolve(old, sample.value)?;
                }
                let old_values =
                    Vec::from_iter(self.rules.iter().map(|rule| rule.closed_value(sample.timestamp, &self.samples)));
                self.upsert(sample, policy)?;
                self.set_ignore_base(self.ignore_base.map(|base| base.max(sample.timestamp)));
                for (rule, old_value) in self.rules.iter_mut().zip(old_values) {
                    rule.after_upsert(sample.timestamp, old_value, &self.samples, &mut results);
                }
            }
            _ => {
                self.rules.iter_mut().for_each(|rule| rule.before_append(sample, &self.samples, &mut results));
                self.samples.push(sample);
                self.ignore_base = None;
                self.update_floor();
            }
        }
        // After a negative timestamp, Redis writes no buckets, or writes them earlier.
        results.may_differ_in_redis |= self.has_negative_timestamps() && !results.changes.is_empty();
        Ok(Added::Stored(results))
    }

    /// Stores a sample at any timestamp. If the timestamp already has a value, the policy applies.
    fn upsert(&mut self, sample: Sample, policy: DuplicatePolicy) -> Result<(), Error> {
        self.samples.upsert(sample, |old| policy.resolve(old, sample.value).map(canonical))
    }

    /// Returns false if a sample with this timestamp certainly gives no [`crate::Change`].
    pub fn may_change_destinations(&self, timestamp: u64) -> bool {
        // A stored form can have an open bucket without the newest sample.
        let has_both = |open: &Range<u64>| {
            open.contains(&timestamp) && self.newest().is_some_and(|it| open.contains(&it.timestamp))
        };
        !self.rules.iter().all(|rule| rule.open.as_ref().is_some_and(has_both))
    }

    /// Returns the addresses that the next sample probably writes, for a prefetch.
    pub fn written_addresses(&self) -> impl Iterator<Item = *const u8> {
        let rule =
            self.rules.first().map(|rule| [ptr::from_ref(&rule.open).cast(), ptr::from_ref(&rule.accumulator).cast()]);
        self.samples
            .tail()
            .last()
            .map(|newest| ptr::from_ref(newest).cast())
            .into_iter()
            .chain(rule.into_iter().flatten())
    }

    /// Returns a sample whose value is the newest value plus `amount`. An empty series counts as 0.
    /// The caller adds it with [`DuplicatePolicy::Last`].
    pub fn incremented(&self, timestamp: u64, amount: f64) -> Result<Sample, Error> {
        check(!amount.is_nan())?;
        let newest = self.newest_with_negative().unwrap_or(Sample { timestamp: 0, value: 0.0 });
        if timestamp < newest.timestamp {
            return Err(Error::LateIncrement);
        }
        if newest.value.is_nan() {
            return Err(Error::NanIncrement);
        }
        Ok(Sample { timestamp, value: canonical(newest.value + amount) })
    }

    /// Returns true if the rule cannot compute the bucket of a timestamp again. Then a delete from there on fails.
    pub fn has_expired_bucket(&self, rule: &Rule, timestamp: u64) -> bool {
        rule.buckets.around(timestamp).start < self.write_floor()
    }

    /// Deletes the samples from the timestamp `from` to the timestamp `to`, including both.
    pub fn delete(&mut self, from: u64, to: u64) -> Result<Deleted, Error> {
        check(from.max(to) <= TIMESTAMP_MAX)?;
        if self.rules.iter().any(|rule| self.has_expired_bucket(rule, from)) {
            return Err(Error::ExpiredBucket);
        }
        let Some(old_newest) = self.newest().filter(|_| from <= to) else { return Ok(Deleted::default()) };
        let outer_values = |rule: &Rule| [from, to].map(|end| rule.closed_value(end, &self.samples));
        let old_values = Vec::from_iter(self.rules.iter().map(outer_values));
        let mut deleted = Deleted { sample_count: self.remove(&(from..=to)), rules: RuleResults::default() };
        for (rule, old_values) in self.rules.iter_mut().zip(old_values) {
            rule.after_delete(&(from..=to), old_newest.timestamp, old_values, &self.samples, &mut deleted.rules);
        }
        Ok(deleted)
    }

    /// Returns the timestamp of the newest sample before a timestamp.
    pub fn timestamp_before(&self, timestamp: u64) -> Option<u64> {
        Finder::new(&self.samples).before(timestamp, |_| true).map(|sample| sample.timestamp)
    }

    /// Applies the edit of a rule to its destination. It runs no rule, and its duplicate policy is always LAST.
    /// It also writes expired samples. It fails only if a timestamp is too high.
    pub fn apply(&mut self, edit: &Edit) -> Result<(), Error> {
        let base = self.ignore_base.or(self.newest().map(|newest| newest.timestamp));
        let (sample, base) = match *edit {
            Edit::Close(sample) if self.ignoring_sample(sample).is_some() => return Ok(()),
            Edit::Close(sample) => (sample, base.max(Some(sample.timestamp))),
            Edit::Upsert(sample) => (sample, base),
            Edit::Delete(ref span) => {
                self.remove(span);
                return Ok(());
            }
        };
        check(sample.timestamp <= TIMESTAMP_MAX)?;
        self.upsert(sample, DuplicatePolicy::Last)?;
        self.set_ignore_base(base);
        self.update_floor();
        Ok(())
    }

    /// Returns the base sample if the new one is within the limits of IGNORE.
    fn ignoring_sample(&self, new: Sample) -> Option<Sample> {
        self.base_sample().filter(|base| self.settings.ignore.covers(*base, new))
    }

    /// Returns the sample with which IGNORE compares the next one. The value is NaN if this sample is missing.
    pub(crate) fn base_sample(&self) -> Option<Sample> {
        let Some(timestamp) = self.ignore_base else { return self.newest_with_negative() };
        Some(Sample { timestamp, value: self.samples.stored_value(timestamp).unwrap_or(f64::NAN) })
    }

    fn set_ignore_base(&mut self, timestamp: Option<u64>) {
        let newest = self.newest().map(|newest| newest.timestamp);
        // A stored form detects negative timestamps by its base sample. So that sample must be the last negative one.
        self.ignore_base = timestamp.filter(|_| timestamp < newest && !self.has_negative_timestamps());
    }

    /// Gives a series the samples that were read from its stored form.
    pub(crate) fn with_samples(mut self, samples: Samples, negative: Samples) -> Self {
        self.samples = samples;
        self.negative = negative.last().map(|_| Box::new(negative));
        self.set_ignore_base(self.ignore_base);
        self.update_floor();
        self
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
        let old_count = self.rules.len();
        self.retain_rules(|other| other != destination);
        self.rules.len() < old_count
    }

    /// Removes the rules whose destination fails a test. It gets them in their order.
    pub fn retain_rules(&mut self, mut test: impl FnMut(&[u8]) -> bool) {
        self.rules.retain(|rule| test(rule.destination()));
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
        self.set_ignore_base(self.ignore_base.filter(|base| !span.contains(base)));
        self.update_floor();
        count
    }

    /// Returns the lowest timestamp that the retention lets a write change.
    fn write_floor(&self) -> u64 {
        match self.negative {
            None => self.samples.floor(),
            Some(_) => self.newest_with_negative().map_or(0, |newest| self.settings.floor(newest)),
        }
    }

    /// Lets the samples expire that are older than the retention, and shows the others.
    fn update_floor(&mut self) {
        let update = |samples: &mut Samples| samples.set_floor(samples.last().map_or(0, |it| self.settings.floor(it)));
        update(&mut self.samples);
        if let Some(negative) = &mut self.negative {
            update(negative);
        }
    }
}
