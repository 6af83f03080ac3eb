//! Decides if this server may take over as the primary. Sentinel, elections, handovers and `/readyz` all ask here.
//!
//! A replica remembers a *gap* if it lacks writes, or cannot know that it has them. Only its primary can close the gap:
//!
//! ```text
//!            a start, or the replica fails to follow           a sync                 it reaches the offset that the
//!                                                                                     primary had in the handshake
//! NO GAP -----------------------------------------------> GAP --------> CATCHING UP -------------------------------> NO GAP
//! ```
//! A lost link alone is no gap, because each failure of a primary ends the link. A gap stays if the primary changes.
//!
//! The table shows if a server with an obstacle may take over:
//!
//! | obstacle | Sentinel, `/readyz` | election | election with `replica-acks` | handover |
//! |---|---|---|---|---|
//! | `CatchingUp` | only without `replica-acks` | yes | the members compare their data | yes |
//! | `StoredPosition` | only without `replica-acks` | no, unless old data is accepted | the members compare their data | yes |
//! | `MissedWrites`, `NoPosition` | no | no, unless old data is accepted | the members compare their data | yes |
//! | all others | no | no | no | no |

/// A reason against a takeover. A later variant is more serious.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// The replica has synced after its start, and still lacks earlier writes. It is like a replica that lags, but it
    /// may have acknowledged these writes before.
    CatchingUp,
    /// The position comes from the disk, and the directory may be an old copy.
    StoredPosition,
    /// The primary has offered writes that this replica has not run.
    MissedWrites,
    /// The data set has no place in the stream of the primary. It may be empty, or have any age.
    NoPosition,
    /// A command of the primary has failed on this replica, and the replica has stopped.
    FailedCommand,
    /// The log is full or has failed.
    LogStopped,
    /// This server has started as a primary, and a replica has writes that it lacks. See `primary_start`.
    BehindReplica,
    Loading,
}

/// The ways in which a server becomes the primary. An operator can also force this, whatever the obstacle is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takeover {
    /// Another program chooses the server, for example Sentinel.
    Chosen { needs_acks: bool },
    /// `accepts_old_data` is true with `cluster-replica-validity-factor 0`.
    Election { accepts_old_data: bool },
    /// An election among the replicas that have all acknowledged writes. They prove this on the cluster bus.
    InSyncElection,
    /// The primary checks that the replica has all of its writes.
    Handover,
}

impl Obstacle {
    pub fn forbids(self, takeover: Takeover) -> bool {
        match (self, takeover) {
            (Obstacle::FailedCommand | Obstacle::LogStopped | Obstacle::BehindReplica | Obstacle::Loading, _) => true,
            (_, Takeover::InSyncElection | Takeover::Handover) => false,
            (Obstacle::CatchingUp, Takeover::Election { .. }) => false,
            (_, Takeover::Election { accepts_old_data }) => !accepts_old_data,
            (Obstacle::CatchingUp | Obstacle::StoredPosition, Takeover::Chosen { needs_acks }) => needs_acks,
            (Obstacle::MissedWrites | Obstacle::NoPosition, Takeover::Chosen { .. }) => true,
        }
    }

    /// Returns true if the replica gets no further writes until an operator acts. Nobody should wait for it.
    pub fn needs_operator(self) -> bool {
        matches!(self, Obstacle::FailedCommand | Obstacle::LogStopped)
    }

    /// Returns the word that INFO shows.
    pub fn name(self) -> &'static str {
        match self {
            Obstacle::CatchingUp => "catching-up",
            Obstacle::StoredPosition => "stored-position",
            Obstacle::MissedWrites => "missed-writes",
            Obstacle::NoPosition => "no-position",
            Obstacle::FailedCommand => "failed-command",
            Obstacle::LogStopped => "log-stopped",
            Obstacle::BehindReplica => "behind-replica",
            Obstacle::Loading => "loading",
        }
    }

    /// Returns the sentence that `/readyz` shows.
    pub fn description(self) -> &'static str {
        match self {
            Obstacle::StoredPosition => "The replica has not synced since its start, so its data may be old.",
            Obstacle::CatchingUp | Obstacle::MissedWrites => "The replica has not caught up with its primary.",
            Obstacle::NoPosition => "The replica does not have the data of its primary.",
            Obstacle::FailedCommand => "The replica has stopped at a command of its primary.",
            Obstacle::LogStopped => "The replica cannot write its log.",
            Obstacle::BehindReplica => "The primary has started with older data than a replica has.",
            Obstacle::Loading => "The server is loading its data.",
        }
    }
}

/// What a replica knows about writes that it lacks. Each `offset` is the end of the stream of this replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Gap {
    #[default]
    None,
    Open(Obstacle),
    CatchingUp {
        primary_offset: u64,
        obstacle: Obstacle,
    },
}

impl Gap {
    /// Opens the gap. If the gap is already open, it keeps the more serious of the two reasons.
    pub fn open(&mut self, reason: Obstacle) {
        *self = Gap::Open(if let Gap::Open(known) = *self { known.max(reason) } else { reason });
    }

    /// Ends the state `CatchingUp`: closes the gap if the replica has caught up, and opens it otherwise. Call this
    /// before each handshake, because a sync can change the meaning of the offsets.
    pub fn settle(&mut self, offset: u64) {
        *self = self.obstacle(offset).map_or(Gap::None, Gap::Open);
    }

    /// Begins the state `CatchingUp`, if there is a gap. `primary_offset` is the end of the stream of the primary
    /// during the handshake, or 0 if it is unknown.
    pub fn on_synced(&mut self, primary_offset: u64) {
        if let Gap::Open(reason) | Gap::CatchingUp { obstacle: reason, .. } = *self {
            // A replica that has failed to follow may fail again at the same place.
            let obstacle =
                if reason <= Obstacle::StoredPosition { Obstacle::CatchingUp } else { Obstacle::MissedWrites };
            *self = Gap::CatchingUp { primary_offset, obstacle };
        }
    }

    pub fn obstacle(self, offset: u64) -> Option<Obstacle> {
        match self {
            Gap::None => None,
            Gap::Open(reason) => Some(reason),
            Gap::CatchingUp { primary_offset, obstacle } => (offset < primary_offset).then_some(obstacle),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_closes_at_the_offset_that_the_primary_had() {
        let mut gap = Gap::None;
        gap.on_synced(100);
        assert_eq!(gap.obstacle(0), None, "a replica that only lags has no gap");
        gap.open(Obstacle::StoredPosition);
        gap.on_synced(100);
        assert_eq!([99, 100].map(|offset| gap.obstacle(offset)), [Some(Obstacle::CatchingUp), None]);
        let mut interrupted = gap;
        interrupted.settle(99);
        assert_eq!(interrupted.obstacle(1000), Some(Obstacle::CatchingUp));
        interrupted.open(Obstacle::MissedWrites);
        interrupted.on_synced(100);
        assert_eq!(interrupted.obstacle(99), Some(Obstacle::MissedWrites));
        gap.settle(100);
        gap.on_synced(500);
        assert_eq!(gap.obstacle(100), None);
    }

    #[test]
    fn the_most_serious_reason_stays() {
        let mut gap = Gap::None;
        [Obstacle::FailedCommand, Obstacle::MissedWrites].into_iter().for_each(|reason| gap.open(reason));
        gap.settle(0);
        assert_eq!(gap.obstacle(0), Some(Obstacle::FailedCommand));
    }

    #[test]
    fn a_replica_that_cannot_follow_never_takes_over() {
        let ways = [
            Takeover::Chosen { needs_acks: false },
            Takeover::Chosen { needs_acks: true },
            Takeover::Election { accepts_old_data: false },
            Takeover::Election { accepts_old_data: true },
            Takeover::InSyncElection,
            Takeover::Handover,
        ];
        for (obstacle, expected) in [
            (Obstacle::FailedCommand, [true; 6]),
            (Obstacle::LogStopped, [true; 6]),
            (Obstacle::MissedWrites, [true, true, true, false, false, false]),
            (Obstacle::StoredPosition, [false, true, true, false, false, false]),
            (Obstacle::CatchingUp, [false, true, false, false, false, false]),
        ] {
            assert_eq!(ways.map(|way| obstacle.forbids(way)), expected, "{obstacle:?}");
        }
    }
}
