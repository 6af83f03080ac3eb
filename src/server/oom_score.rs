//! The directive `oom-score-adj`: how likely the kernel is to kill this process when memory runs out.

use std::fs;
use std::io;

use parking_lot::Mutex;

use crate::config::Config;
use crate::config::choices::OomScoreAdj;

const SCORE_FILE: &str = "/proc/self/oom_score_adj";
/// The kernel accepts values from -1000 to 1000.
const SCORE_MAX: i32 = 1000;

/// The score before the first change, or `None` if the score was not changed.
#[derive(Default)]
pub struct OomScore(Mutex<Option<i32>>);

impl OomScore {
    /// Sets the score for the new configuration, if it differs from the old one. If `oom-score-adj` is now `no`,
    /// restores the original score.
    pub fn apply(&self, old: &Config, new: &Config) -> io::Result<()> {
        let inputs = |config: &Config| (config.oom_score_adj, config.oom_score_adj_values, config.replicaof.is_some());
        if inputs(old) == inputs(new) {
            return Ok(());
        }
        let mut original = self.0.lock();
        if new.oom_score_adj == OomScoreAdj::No {
            original.map_or(Ok(()), write)?;
            *original = None;
            return Ok(());
        }
        let base = match *original {
            Some(base) => base,
            None => read()?,
        };
        let [for_primary, for_replica, _] = new.oom_score_adj_values;
        let value = if new.replicaof.is_some() { for_replica } else { for_primary };
        let score = if new.oom_score_adj == OomScoreAdj::Absolute { value } else { base + value };
        write(score.clamp(-SCORE_MAX, SCORE_MAX))?;
        *original = Some(base);
        Ok(())
    }
}

fn read() -> io::Result<i32> {
    fs::read_to_string(SCORE_FILE)?.trim().parse().map_err(io::Error::other)
}

fn write(score: i32) -> io::Result<()> {
    fs::write(SCORE_FILE, score.to_string())
}
