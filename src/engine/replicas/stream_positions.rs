//! Stream positions: pairs of a time and a replication offset. They help to find the writes that a failover loses.
//!
//! A primary replies to a write before its replicas have received it. So after a failover, the new primary may lack
//! some writes of this server. The next full sync removes these writes here too. Before that, the new primary reports
//! the last offset that both servers share, and the positions convert this offset to a time.
//! `persistence::discarded_writes` then saves all changes in the log since that time.
//!
//! A background thread adds a position several times a second while a replica receives the stream. The thread also
//! stores the positions in the directory of the log, so that they survive if the process is killed. Commands need no
//! extra time for this. One mutex guards the positions.
//!
//! A position (time, offset) guarantees that all changes before the time are also before the offset. But a command gets
//! its timestamp shortly before it takes the global lock, and appends its change later. So a new position needs three
//! calls of [`Engine::record_stream_position`]. The first call reads the time. The second call notes the running
//! commands. The third call reads the offset, if these commands have ended.
//!
//! The file has lines of 32 bytes, so that a line never crosses a page. If the process is killed during a write, each
//! page has either its old or its new content.
//!
//! ```text
//! replication id, padded to two lines
//! Unix time in milliseconds, 14 digits; offset, 16 digits         one line for each position, the oldest first
//! ```

use std::collections::VecDeque;
use std::fmt::Write;

use parking_lot::Mutex;

use crate::base::clock;
use crate::engine::Engine;
use crate::engine::global_lock::RunningBatches;
use crate::log::storage::Storage;

/// Name of the file in the directory of the log.
pub const FILE_NAME: &str = "stream-positions";
/// Replaces the space between the time and the offset in the line of a final position.
const FINAL_SEPARATOR: char = '.';
const LINE_BYTES: usize = 32;
/// Maximum number of positions. The file has 8 KiB.
const POSITIONS_MAX: usize = 254;
/// Minimum time between two positions. `hz` determines how often the background thread runs.
const PERIOD_MS: u64 = 50;
const FILE_BYTES: usize = (POSITIONS_MAX + 2) * LINE_BYTES;
/// Maximum age of a replica's last acknowledgement. After this time, the replica counts as lost.
const ACK_AGE_MAX_S: u64 = 2;
/// Maximum time to notice that the last replica is lost. Positions may still be added during this time.
const LOSS_DELAY_MS: u64 = (ACK_AGE_MAX_S + 1) * 1000;
/// After the loss of all replicas, checkpoints keep all changes for this time.
const KEEP_CHANGES_MS: u64 = 60_000;
/// Number of idle updates after which the file is saved one last time. An idle update changes only the time of the last
/// position. So the saved time is later than the last change, and an idle server stops writing the file.
const UPDATES_BEFORE_SAVE: u32 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StreamPosition {
    /// Unix time in milliseconds. All changes with an earlier time are in the stream before `offset`.
    time_ms: u64,
    offset: u64,
    /// True if this server stopped being a primary here. It may have lost its replicas long before.
    is_final: bool,
}

/// The part of the history of this server that its new primary may not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnsharedHistory {
    /// Unix time in milliseconds. Changes since this time may be missing. `u64::MAX` if the time is unknown.
    pub since_ms: u64,
    /// False if changes before `since_ms` may be missing, too.
    pub is_complete: bool,
    /// Unix time in milliseconds at which a replica last received the stream.
    pub replicated_until_ms: u64,
    /// Length of the part of the stream that the new primary does not have. Includes commands that change nothing.
    pub stream_bytes: u64,
}

#[derive(Default)]
struct PositionState {
    /// The positions belong to the stream with this id.
    replication_id: String,
    /// Positions in ascending order. Empty if there are no unreplicated changes to look for.
    positions: VecDeque<StreamPosition>,
    /// Number of times that the last position got a new time, because the stream had not changed.
    updates: u32,
    /// True if the file must be written.
    must_save: bool,
    /// Unix time in milliseconds at which [`Engine::record_stream_position`] last found a replica. After the positions
    /// are loaded from the file, a time shortly before the start of the server.
    last_call_ms: u64,
    /// The time of the next position, and the commands that must end before its offset can be read.
    next: Option<(u64, RunningBatches)>,
}

impl PositionState {
    fn add(&mut self, position: StreamPosition) {
        // Removes positions with a later time. They exist if the clock was set back, and they would hide later changes.
        while self.positions.pop_back_if(|last| last.time_ms > position.time_ms).is_some() {}
        match self
            .positions
            .back_mut()
            .filter(|last| (last.offset, last.is_final) == (position.offset, position.is_final))
        {
            Some(last) => {
                last.time_ms = position.time_ms;
                self.updates = self.updates.saturating_add(1);
                self.must_save |= self.updates == UPDATES_BEFORE_SAVE;
            }
            None => {
                self.updates = 0;
                if self.positions.len() == POSITIONS_MAX {
                    self.positions.pop_front();
                }
                self.positions.push_back(position);
                self.must_save = true;
            }
        }
    }

    /// Adds the position at the end of the stream, if there are other positions.
    fn add_final(&mut self, time_ms: u64, offset: u64) {
        if !self.positions.is_empty() {
            self.add(StreamPosition { time_ms, offset, is_final: true });
        }
    }

    /// Returns the time of the last position at which a replica received the stream.
    fn replicated_until_ms(&self) -> Option<u64> {
        self.positions.iter().rfind(|position| !position.is_final).map(|position| position.time_ms)
    }

    fn encode(&self) -> String {
        let mut text = format!("{:<width$}\n", self.replication_id, width = 2 * LINE_BYTES - 1);
        for StreamPosition { time_ms, offset, is_final } in &self.positions {
            let separator = if *is_final { FINAL_SEPARATOR } else { ' ' };
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{time_ms:014}{separator}{offset:016}");
        }
        // The spaces at the end overwrite all positions of the previous content.
        format!("{text:<FILE_BYTES$}")
    }

    /// Parses the content of the file. Ignores invalid lines, which a power failure can leave.
    fn decode(text: &str) -> PositionState {
        let mut lines = text.lines();
        let replication_id = lines.next().unwrap_or_default().trim_end().to_owned();
        let mut state = PositionState { replication_id, ..PositionState::default() };
        for line in lines.filter(|line| line.len() == LINE_BYTES - 1) {
            if let Some((time_ms, offset)) = line.split_once([' ', FINAL_SEPARATOR])
                && let (Ok(time_ms), Ok(offset)) = (time_ms.parse(), offset.parse())
            {
                state.add(StreamPosition { time_ms, offset, is_final: line.contains(FINAL_SEPARATOR) });
            }
        }
        state.must_save = false;
        state
    }
}

#[derive(Default)]
pub struct StreamPositions(Mutex<PositionState>);

impl StreamPositions {
    /// Continues with the positions that an earlier process has stored in the directory of the log.
    pub fn load(&self, storage: &dyn Storage, now_ms: u64) {
        let mut bytes = vec![0; FILE_BYTES];
        // Without the file, there are no positions: no replica has received the stream.
        if storage.open(FILE_NAME).is_ok_and(|file| file.read_at(&mut bytes, 0).is_ok()) {
            let state = PositionState::decode(&String::from_utf8_lossy(&bytes));
            // No replica is connected yet. Set `last_call_ms` as if their loss had just been noticed, so that
            // checkpoints start to keep changes at once.
            *self.0.lock() = PositionState { last_call_ms: now_ms.saturating_sub(LOSS_DELAY_MS), ..state };
        }
    }

    /// Removes all positions. Called when the primary of this server has all changes of this server.
    pub fn clear(&self) {
        let mut state = self.0.lock();
        *state =
            PositionState { must_save: state.must_save || !state.positions.is_empty(), ..PositionState::default() };
    }

    /// Returns the replication id of the positions, or `None` if there are none.
    pub fn replication_id(&self) -> Option<String> {
        let state = self.0.lock();
        (!state.positions.is_empty()).then(|| state.replication_id.clone())
    }

    /// Returns the time range of writes that the new primary may lack. `shared_offset` is the last stream offset that
    /// both servers share, if known. Returns `None` if there are no positions: then this server was not a primary with
    /// replicas.
    pub fn unshared_history(&self, shared_offset: Option<u64>, now_ms: u64) -> Option<UnsharedHistory> {
        let state = self.0.lock();
        let (first, last) = (state.positions.front()?, state.positions.back()?);
        let replicated_until_ms = state.replicated_until_ms()?;
        let is_shared = |position: &&StreamPosition| shared_offset.is_some_and(|offset| position.offset <= offset);
        let shared = state.positions.iter().rev().find(is_shared);
        let since_ms = match shared {
            Some(shared) => shared.time_ms,
            None if shared_offset.is_some() => first.time_ms,
            None if now_ms < state.last_call_ms + KEEP_CHANGES_MS => {
                first.time_ms.max(replicated_until_ms.saturating_sub(LOSS_DELAY_MS))
            }
            None => u64::MAX,
        };
        Some(UnsharedHistory {
            since_ms,
            is_complete: shared.is_some(),
            replicated_until_ms,
            stream_bytes: last.offset.saturating_sub(shared_offset.unwrap_or(last.offset)),
        })
    }

    /// Returns the Unix time in milliseconds of the oldest change that checkpoints must keep, or `u64::MAX` for none.
    /// Changes are kept for a while after all replicas are lost, because a failover may discard them.
    pub fn keep_changes_from_ms(&self, now_ms: u64) -> u64 {
        let state = self.0.lock();
        let lost_ms = now_ms.saturating_sub(state.last_call_ms);
        let last_ms = state.replicated_until_ms().filter(|_| (LOSS_DELAY_MS..KEEP_CHANGES_MS).contains(&lost_ms));
        last_ms.map_or(u64::MAX, |last_ms| last_ms.saturating_sub(LOSS_DELAY_MS))
    }
}

impl Engine {
    /// Adds a stream position if this server is a primary and a replica receives its stream. Called several times a
    /// second.
    pub fn record_stream_position(&self, now_ms: u64) {
        let mut state = self.replication.stream_positions.0.lock();
        if now_ms.abs_diff(state.last_call_ms) < PERIOD_MS {
            return;
        }
        let has_replica = !self.is_replica()
            && self.feeds.replication_stream.accepts_effects()
            && self.replication.replicas.count_good(clock::steady_ms(), ACK_AGE_MAX_S) > 0;
        if !has_replica || self.global_lock.is_exclusive() {
            // Discard the unfinished position. It could miss commands that wait behind an exclusive lock: they already
            // have a timestamp, but do not count as running.
            state.next = None;
        } else {
            let replication_id = self.replication.ids.lock().current().to_owned();
            if state.replication_id != replication_id {
                *state = PositionState { replication_id, ..PositionState::default() };
            } else {
                if let Some((time_ms, _)) = state.next.take_if(|(_, batches)| self.global_lock.are_finished(batches)) {
                    state.add(StreamPosition { time_ms, offset: self.feeds.replication_stream.end(), is_final: false });
                }
                if state.next.is_none() {
                    state.next = Some((state.last_call_ms, self.global_lock.running_batches()));
                }
            }
            state.last_call_ms = now_ms;
        }
        self.save_stream_positions(&mut state);
    }

    fn save_stream_positions(&self, state: &mut PositionState) {
        // While a data set is loaded, the log may be replaced. So the file is written later.
        if state.must_save && !self.persistence.is_loading() {
            state.must_save = false;
            if let Some(log) = self.effect_sink() {
                log.write_file(FILE_NAME, state.encode().as_bytes());
            }
        }
    }

    /// Adds and saves the position at the end of the stream. The caller must ensure that all writes have ended and that
    /// no new write can start.
    pub fn record_last_stream_position(&self) {
        let mut state = self.replication.stream_positions.0.lock();
        let is_same_stream = state.replication_id == self.replication.ids.lock().current();
        if is_same_stream {
            state.add_final(clock::unix_ms() + 1, self.feeds.replication_stream.end());
        }
        self.save_stream_positions(&mut state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn positions(of: &[(u64, u64)]) -> StreamPositions {
        let mut state = PositionState { replication_id: "abc".into(), ..PositionState::default() };
        of.iter().for_each(|(time_ms, offset)| {
            state.add(StreamPosition { time_ms: *time_ms, offset: *offset, is_final: false })
        });
        StreamPositions(Mutex::new(state))
    }

    #[test]
    fn changes_after_the_loss_of_all_replicas_are_unshared() {
        let positions = positions(&[(10_000, 1), (20_000, 2)]);
        positions.0.lock().last_call_ms = 20_000;
        positions.0.lock().add_final(45_000, 9);
        assert_eq!(positions.unshared_history(None, 50_000).unwrap().since_ms, 20_000 - LOSS_DELAY_MS);
        assert_eq!(positions.unshared_history(Some(9), 50_000).unwrap().since_ms, 45_000);
        let state = positions.0.lock();
        assert_eq!(PositionState::decode(&state.encode()).positions, state.positions);
    }

    #[test]
    fn an_offset_is_converted_to_an_earlier_time() {
        let positions = positions(&[(10_000, 50), (10_100, 60), (10_200, 60), (20_000, 90)]);
        positions.0.lock().last_call_ms = 20_000;
        let history = |offset| {
            let found = positions.unshared_history(offset, 20_500);
            found.map(|history| (history.since_ms, history.is_complete))
        };
        assert_eq!(history(Some(90)), Some((20_000, true)));
        assert_eq!(history(Some(89)), Some((10_200, true)));
        assert_eq!(history(Some(50)), Some((10_000, true)));
        assert_eq!(history(Some(49)), Some((10_000, false)), "older changes may be lost, too");
        assert_eq!(history(None), Some((20_000 - LOSS_DELAY_MS, false)));
        assert_eq!(positions.unshared_history(None, 90_000).map(|history| history.since_ms), Some(u64::MAX));
        assert_eq!(positions.unshared_history(Some(60), 0).map(|history| history.stream_bytes), Some(30));
        positions.clear();
        assert_eq!((history(Some(95)), positions.replication_id()), (None, None));
    }

    #[test]
    fn positions_with_later_times_are_removed_if_the_clock_is_set_back() {
        let positions = positions(&[(100, 1), (200, 2), (300, 3), (150, 4)]);
        assert_eq!(positions.unshared_history(Some(3), 0).map(|history| history.since_ms), Some(100));
    }

    #[test]
    fn the_file_has_the_last_positions() {
        let many: Vec<(u64, u64)> = (1..=600).map(|number| (number * 100, number)).collect();
        let text = positions(&many).0.lock().encode();
        assert_eq!(text.len(), FILE_BYTES);
        let loaded = PositionState::decode(&text);
        assert_eq!((loaded.replication_id.as_str(), loaded.positions.len()), ("abc", POSITIONS_MAX));
        assert_eq!(loaded.positions, positions(&many).0.lock().positions);
        // A page that was never written reads as zeros.
        let torn = format!("{}{}", &text[..4096], "\0".repeat(FILE_BYTES - 4096));
        assert_eq!(PositionState::decode(&torn).positions.len(), 4096 / LINE_BYTES - 2);
        assert!(PositionState::decode("").positions.is_empty());
    }

    #[test]
    fn changes_are_kept_for_a_while_after_the_loss_of_the_replicas() {
        let positions = positions(&[(100_000, 1)]);
        positions.0.lock().last_call_ms = 100_100;
        assert_eq!(positions.keep_changes_from_ms(100_200), u64::MAX);
        assert_eq!(positions.keep_changes_from_ms(104_000), 100_000 - LOSS_DELAY_MS);
        assert_eq!(positions.keep_changes_from_ms(100_100 + KEEP_CHANGES_MS), u64::MAX);
    }
}
