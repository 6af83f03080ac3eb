//! Lets a replica that lags apply its stream on several threads. See `execution/replication/parallel_apply.rs`.
//!
//! A read that fills its buffer shows that more bytes wait in the socket. Then the next read is larger. If it brings
//! enough bytes, the connection looks for a run. A replica without lag reads too few bytes for this.

use std::task::Context;

use crate::execution::delays::DelayReason;
use crate::execution::replication::parallel_apply::{ApplyProgress, ParallelApplier};
use crate::net::connection::Connection;
use crate::net::connection::run::RunResult;
use crate::net::worker::{READ_BUFFER_BYTES, WorkerShared};
use crate::replication::parallel_run::RUN_BYTES_MAX;
use crate::resp::parser::PartialRequest;

/// Minimum length of the input from which a replica counts as lagging.
const LAG_BYTES_MIN: usize = 3 * READ_BUFFER_BYTES;
/// Size of the input buffer after a read has filled its buffer.
const INPUT_BYTES: usize = 2 * RUN_BYTES_MAX;

/// State of the link to a primary, on a server with several workers.
pub(in crate::net::connection) struct CatchUp {
    applier: ParallelApplier,
    /// True if the last read has probably left bytes in the socket.
    expects_more: bool,
    /// Number of bytes at the start of the input that must run one after another.
    serial_bytes: usize,
}

impl CatchUp {
    pub fn new(workers: usize) -> CatchUp {
        CatchUp { applier: ParallelApplier::new(workers), expects_more: false, serial_bytes: 0 }
    }
}

impl Connection {
    /// Records a read of `count` bytes. `free_bytes` is the space that is still free in the buffer of this read.
    #[inline]
    pub(in crate::net::connection) fn note_read(&mut self, count: usize, free_bytes: usize) {
        if let Some(catch_up) = &mut self.catch_up {
            catch_up.expects_more = free_bytes == 0 || count >= READ_BUFFER_BYTES;
        }
    }

    /// If this replica probably lags, makes space in `input` for a large read and returns true.
    #[inline]
    pub(in crate::net::connection) fn prepare_large_read(&mut self) -> bool {
        let expects_more = self.catch_up.as_ref().is_some_and(|catch_up| catch_up.expects_more);
        if expects_more {
            self.input.reserve_exact(INPUT_BYTES.saturating_sub(self.input.len()));
        }
        expects_more
    }

    /// Applies one run at the start of `input`, or the requests before the next run. Returns `None` if this is not the
    /// link of a replica that lags.
    pub(in crate::net::connection) fn run_lagging_input(
        &mut self,
        cx: &mut Context<'_>,
        shared: &mut WorkerShared,
        input: &[u8],
    ) -> Option<RunResult> {
        let catch_up = self.catch_up.as_mut()?;
        if input.len() < LAG_BYTES_MIN || self.needed > RUN_BYTES_MAX {
            return None;
        }
        if catch_up.serial_bytes == 0 {
            match catch_up.applier.apply(&mut shared.executor, &mut self.session, input) {
                ApplyProgress::Serial(bytes) => catch_up.serial_bytes = bytes,
                ApplyProgress::Applied(consumed) => {
                    self.partial_request = PartialRequest::default();
                    return Some(RunResult::stopped(consumed, Some(DelayReason::Yield)));
                }
            }
        }
        let length = input.len().min(catch_up.serial_bytes);
        if length < input.len() {
            // `partial_request` may describe bytes after `length`, which the parser does not get in this call.
            self.partial_request = PartialRequest::default();
        }
        let result = self.run_requests(cx, shared, &input[..length], true);
        // If the last request is incomplete, its bytes count as finished, too. Otherwise each later call would pass the
        // same incomplete bytes.
        let finished_bytes = if result.needed > 0 { length } else { result.consumed };
        self.catch_up.as_mut()?.serial_bytes -= finished_bytes;
        Some(if length < input.len() { RunResult::stopped(result.consumed, result.delay_reason) } else { result })
    }
}
