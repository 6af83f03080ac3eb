//! Decides if replies must wait until their writes are in the socket of a replica.
//!
//! ```text
//! Behind --the replica has nearly caught up--> Level --the socket is full--> Full
//!    ^                                           ^                            | |
//!    |                                           +--- the socket took all ----+ |
//!    +------------------------- the time for waiting is used up ----------------+
//! ```
//! Replies wait for links that are `Level` or `Full`. So the link stays healthy during a large value or a short pause
//! of the replica. The time in the state `Full` is limited, so a slow replica slows its primary down only a little.
//!
//! In a cluster, a link that replies wait for also has a [`Standing`]. Only a replica with a proven link can be current.
//! A link without an ack socket stays unproven, because a kill of the primary can drop the bytes in its socket.
//!
//! ```text
//! Unproven --the replica has all earlier writes--> Proven --the link falls behind or ends--> Withdrawn
//! ```

/// Maximum time in the state `Full` in each period of [`PERIOD_MS`].
const FULL_MS_MAX: u64 = 50;
const PERIOD_MS: u64 = 1000;
/// A replica has nearly caught up if at most this many bytes are not yet written to its socket.
const LEVEL_LAG_BYTES_MAX: u64 = 64 << 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LinkCondition {
    #[default]
    Behind,
    Level,
    Full {
        deadline_ms: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Replies have not waited for this link up to this offset.
    Unproven {
        offset: u64,
    },
    /// Each acknowledged write has reached the replica, or is on its way.
    Proven,
    Withdrawn,
}

impl Standing {
    pub fn on_ack(&mut self, acked_offset: u64) {
        if matches!(*self, Standing::Unproven { offset } if offset <= acked_offset) {
            *self = Standing::Proven;
        }
    }

    /// Returns true if the replica may be current. Then replies must wait until the cluster knows that it is not.
    pub fn withdraw(&mut self) -> bool {
        std::mem::replace(self, Standing::Withdrawn) == Standing::Proven
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct LinkHealth {
    condition: LinkCondition,
    period_end_ms: u64,
    /// Time that the link may still be full in this period.
    remaining_ms: u64,
}

impl LinkHealth {
    pub fn condition(&self) -> LinkCondition {
        self.condition
    }

    /// Reports the number of bytes that are not yet written to the socket. The link must be in the state `Behind`.
    pub fn on_lag(&mut self, bytes: u64) {
        assert_eq!(self.condition, LinkCondition::Behind);
        if bytes <= LEVEL_LAG_BYTES_MAX {
            self.condition = LinkCondition::Level;
        }
    }

    /// Reports that the socket has taken all bytes. Calls `now_ms` only if the link was `Full`.
    pub fn on_sent(&mut self, now_ms: impl FnOnce() -> u64) {
        if let LinkCondition::Full { deadline_ms } = self.condition {
            (self.remaining_ms, self.condition) = (deadline_ms.saturating_sub(now_ms()), LinkCondition::Level);
        }
    }

    /// Reports that the socket takes no more bytes.
    pub fn on_full(&mut self, now_ms: u64) {
        if self.condition == LinkCondition::Level {
            if now_ms >= self.period_end_ms {
                (self.period_end_ms, self.remaining_ms) = (now_ms + PERIOD_MS, FULL_MS_MAX);
            }
            self.condition = LinkCondition::Full { deadline_ms: now_ms + self.remaining_ms };
        }
        if matches!(self.condition, LinkCondition::Full { deadline_ms } if now_ms >= deadline_ms) {
            (self.remaining_ms, self.condition) = (0, LinkCondition::Behind);
        }
    }

    /// Reports that the link cannot be used any more.
    pub fn on_error(&mut self) {
        self.condition = LinkCondition::Behind;
    }
}

#[cfg(test)]
mod tests {
    use super::LinkCondition::{Behind, Full, Level};
    use super::*;

    #[test]
    fn only_a_proven_link_needs_a_withdrawal() {
        for (acked_offset, is_needed) in [(99, false), (100, true)] {
            let mut standing = Standing::Unproven { offset: 100 };
            standing.on_ack(acked_offset);
            assert_eq!(standing.withdraw(), is_needed);
            standing.on_ack(200);
            assert!(!standing.withdraw());
        }
    }

    #[test]
    fn the_waits_of_a_period_share_one_limit() {
        let mut health = LinkHealth::default();
        health.on_lag(LEVEL_LAG_BYTES_MAX + 1);
        assert_eq!(health.condition(), Behind);
        health.on_lag(0);
        health.on_full(5000);
        assert_eq!(health.condition(), Full { deadline_ms: 5050 });
        health.on_sent(|| 5030);
        assert_eq!(health.condition(), Level);
        health.on_full(5100);
        health.on_full(5119);
        assert_eq!(health.condition(), Full { deadline_ms: 5120 });
        health.on_full(5120);
        assert_eq!(health.condition(), Behind);
        for (now_ms, condition) in [(5999, Behind), (6000, Full { deadline_ms: 6050 })] {
            health.on_lag(0);
            health.on_full(now_ms);
            assert_eq!(health.condition(), condition);
        }
    }
}
