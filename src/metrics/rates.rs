//! Current rates for INFO, such as commands per second. A background thread samples counters `hz` times per second, and
//! the rate is the average of the latest samples.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// Number of samples in an average. With the default `hz` of 10 they cover 1.6 seconds.
pub const SAMPLES_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RateMetric {
    Commands,
    InputBytes,
    OutputBytes,
    ReplicationInputBytes,
    ReplicationOutputBytes,
    Batches,
}

const RATE_COUNT: usize = 6;

#[derive(Default)]
pub struct Rates(Mutex<[RateWindow; RATE_COUNT]>);

#[derive(Default)]
struct RateWindow {
    last: Option<(u64, u64)>,
    per_second: VecDeque<u64>,
}

impl Rates {
    /// Adds the value of a counter at the time `now_ms`.
    pub fn sample(&self, rate: RateMetric, now_ms: u64, total: u64) {
        let series = &mut self.0.lock()[rate as usize];
        if let Some((last_ms, last)) = series.last.replace((now_ms, total))
            && now_ms > last_ms
        {
            if series.per_second.len() == SAMPLES_MAX {
                series.per_second.pop_front();
            }
            // If the counter was reset to zero, count no growth.
            let grown = total.saturating_sub(last);
            series.per_second.push_back(grown * 1000 / (now_ms - last_ms));
        }
    }

    /// Returns the average of the latest samples, per second.
    pub fn per_second(&self, rate: RateMetric) -> u64 {
        let series = &self.0.lock()[rate as usize];
        // Missing samples count as zero.
        series.per_second.iter().sum::<u64>() / SAMPLES_MAX as u64
    }

    pub fn reset(&self) {
        *self.0.lock() = Default::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_average_follows_the_counter() {
        let rates = Rates::default();
        (0..=40).for_each(|step| rates.sample(RateMetric::Commands, 1000 + step * 100, step * 50));
        assert_eq!(rates.per_second(RateMetric::Commands), 500);
        assert_eq!(rates.per_second(RateMetric::InputBytes), 0);
        // The counter is reset to zero, and then sampled twice at the same time.
        rates.sample(RateMetric::Commands, 5100, 0);
        rates.sample(RateMetric::Commands, 5100, 10);
        assert!(rates.per_second(RateMetric::Commands) < 500);
        rates.reset();
        assert_eq!(rates.per_second(RateMetric::Commands), 0);
    }
}
