//! Parses and runs requests in batches.

use std::sync::Arc;
use std::task::Context;

use super::Connection;
use super::write::SEND_BYTES;
use crate::base::clock;
use crate::engine::Session;
use crate::engine::clients::session::CloseMode;
use crate::execution::delays::DelayReason;
use crate::execution::dispatch::{BATCH_REQUESTS_MAX, OUTPUT_BYTES_PER_RUN};
use crate::execution::replication::copy_check;
use crate::execution::{Executor, RequestBatch, import_checks};
use crate::net::worker::WorkerShared;
use crate::resp::ReplyWriter;
use crate::resp::parser::{self, Parsed, PartialRequest, ProtocolError, RequestLimits};
use crate::store::shared_string::SHARED_BYTES_MIN;

/// Larger input buffers are freed when they are empty.
const KEPT_INPUT_BYTES_MAX: usize = 32 * 1024;
/// The vector of arguments keeps its memory for the next batch, up to this number of arguments.
const KEPT_ARGUMENTS_MAX: usize = 8 * 1024;
/// Time after which a slot import lets the other clients of its worker run.
const IMPORT_TIME_SLICE_NS: u64 = 100_000;

/// Result of [`Connection::run_requests`].
pub(super) struct RunResult {
    /// Number of bytes of the requests that have run.
    pub consumed: usize,
    /// Minimum number of bytes after `consumed` for the next attempt to parse a request.
    pub needed: usize,
    /// Start of the incomplete argument, counted from `consumed`, or 0 if it is not known.
    argument_at: usize,
    pub delay_reason: Option<DelayReason>,
}

impl RunResult {
    fn all_consumed(data: &[u8]) -> RunResult {
        RunResult::stopped(data.len(), None)
    }

    /// Returns the result for a stop after `consumed` bytes. The rest of the input may contain complete requests.
    pub fn stopped(consumed: usize, delay_reason: Option<DelayReason>) -> RunResult {
        RunResult { consumed, needed: 0, argument_at: 0, delay_reason }
    }
}

impl Connection {
    /// Runs the complete requests in `new_input` and sends the replies. Stores the remaining bytes in `input`.
    pub(super) fn run_new_input(&mut self, cx: &mut Context<'_>, shared: &mut WorkerShared, new_input: &[u8]) {
        let result = self.run_requests(cx, shared, new_input, false);
        self.keep_rest(cx, shared, new_input, &result);
    }

    /// Ends a run, and copies the bytes of `data` that have not run to `input`.
    #[inline]
    fn keep_rest(&mut self, cx: &Context<'_>, shared: &WorkerShared, data: &[u8], result: &RunResult) {
        if self.session.close_mode == CloseMode::KeepOpen && result.consumed < data.len() {
            // With tiering, the next read checks the memory first.
            if result.needed >= SHARED_BYTES_MIN && !shared.executor.worker.config().tiering {
                self.reserve_input(result.needed);
            }
            self.input.extend_from_slice(&data[result.consumed..]);
        }
        self.after_run(cx, shared, result);
    }

    /// Like [`Connection::run_new_input`], but runs the requests in `input`.
    pub(super) fn run_buffered_input(&mut self, cx: &mut Context<'_>, shared: &mut WorkerShared) {
        let mut input = std::mem::take(&mut self.input);
        let result = match self.run_lagging_input(cx, shared, &input) {
            Some(result) => result,
            None if self.needed < SHARED_BYTES_MIN => self.run_requests(cx, shared, &input, true),
            None => {
                let buffer = self.session.shared_input.insert(Arc::new(input)).clone();
                let result = self.run_requests(cx, shared, &buffer, true);
                self.session.shared_input = None;
                match Arc::try_unwrap(buffer) {
                    Ok(unshared) => input = unshared,
                    // A key has kept the buffer.
                    Err(buffer) => return self.keep_rest(cx, shared, &buffer, &result),
                }
                result
            }
        };
        if self.session.close_mode == CloseMode::KeepOpen && result.consumed < input.len() {
            input.drain(..result.consumed);
            self.input = input;
        } else if input.capacity() <= KEPT_INPUT_BYTES_MAX {
            input.clear();
            self.input = input;
        }
        self.after_run(cx, shared, &result);
    }

    fn after_run(&mut self, cx: &Context<'_>, shared: &WorkerShared, result: &RunResult) {
        if self.session.slot_import().is_some() {
            import_checks::check_progress(&shared.executor.worker.engine, &mut self.session);
        }
        self.needed = result.needed;
        self.argument_at = result.argument_at;
        self.set_delay(cx, shared, result.delay_reason);
        self.update_client_info(shared);
    }

    /// Returns true if no further request of the client may run.
    #[inline]
    pub(super) fn must_stop_running(&self) -> bool {
        self.session.close_mode != CloseMode::KeepOpen || self.handle.is_killed()
    }

    /// Runs the complete requests in `data` and sends the replies. If `is_buffered` is true, `data` comes from `input`,
    /// and `partial_request` belongs to its first request.
    pub(super) fn run_requests(
        &mut self,
        cx: &mut Context<'_>,
        shared: &mut WorkerShared,
        data: &[u8],
        is_buffered: bool,
    ) -> RunResult {
        let WorkerShared { executor, output, spare_arguments, spare_ends: ends, .. } = shared;
        let mut arguments: Vec<&[u8]> = std::mem::take(spare_arguments);
        // If a task has panicked, its replies are still in this buffer. No other client may get them.
        output.clear();
        self.session.accepts_attachments = true;
        let mut request_count = 0;
        let (mut consumed, import_began) = (0, self.session.slot_import().map(|_| clock::raw_ticks()));
        let result = loop {
            if self.has_too_many_replies(&executor.worker) {
                break RunResult::stopped(consumed, Some(DelayReason::UnreadReplies));
            }
            arguments.clear();
            ends.clear();
            let partial = if is_buffered && consumed == 0 { Some(&mut self.partial_request) } else { None };
            let request_ends = &mut RequestEnds::new();
            let rest =
                parse_batch(&data[consumed..], &self.session, executor, partial, &mut arguments, ends, request_ends);
            let mut at = consumed;
            if !ends.is_empty() {
                let source = Some((&data[consumed..], &request_ends[..]));
                let batch = RequestBatch { arguments: &arguments, request_ends: ends, raw: source };
                let progress = executor.run(&mut self.session, &batch, output);
                request_count += progress.completed;
                at += request_ends[..progress.completed].last().copied().unwrap_or(0);
                let stopped = progress.completed < ends.len() || progress.delay_reason.is_some();
                consumed = at;
                if self.close_if_over_limit(output, &executor.worker) {
                    break RunResult::all_consumed(data);
                }
                let is_limited = self.output_limit(&executor.worker).hard_bytes > 0;
                if self.session.output_len(output) >= SEND_BYTES && !is_limited || stopped {
                    self.send(cx, output, executor);
                    self.claim_reply_memory(&executor.worker);
                }
                if self.must_stop_running() {
                    break RunResult::all_consumed(data);
                }
                if progress.delay_reason.is_some() || self.pending_bytes() > 0 && stopped {
                    break RunResult::stopped(consumed, progress.delay_reason);
                }
                if import_began.is_some_and(|began| clock::raw_ticks().nanos_since(began) > IMPORT_TIME_SLICE_NS) {
                    break RunResult::stopped(consumed, Some(DelayReason::Yield));
                }
                if stopped {
                    continue;
                }
            }
            match rest {
                BatchRest::More => {
                    if consumed == data.len() {
                        break RunResult::all_consumed(data);
                    }
                }
                BatchRest::Inline { end, arguments: inline } => {
                    let arguments: Vec<&[u8]> = inline.iter().map(Vec::as_slice).collect();
                    let source = Some((&data[consumed..], &[end][..]));
                    let batch = RequestBatch { arguments: &arguments, request_ends: &[arguments.len()], raw: source };
                    let progress = executor.run(&mut self.session, &batch, output);
                    if progress.completed > 0 {
                        request_count += 1;
                        consumed += end;
                    }
                    if self.close_if_over_limit(output, &executor.worker) {
                        break RunResult::all_consumed(data);
                    }
                    if self.session.attachments.bytes() > OUTPUT_BYTES_PER_RUN {
                        self.send(cx, output, executor);
                    }
                    if progress.delay_reason.is_some() {
                        break RunResult::stopped(consumed, progress.delay_reason);
                    }
                    if self.must_stop_running() {
                        break RunResult::all_consumed(data);
                    }
                }
                BatchRest::Incomplete { needed, argument_at } => {
                    break RunResult { consumed, needed, argument_at, delay_reason: None };
                }
                // The earlier requests may have raised the limits. So the request is parsed again.
                BatchRest::Invalid(_) if !ends.is_empty() => executor.worker.refresh(),
                BatchRest::Invalid(error) => {
                    let text = [b"ERR Protocol error: ", &error.text()[..]].concat();
                    tracing::debug!(
                        "Protocol error from client {}: {}",
                        self.handle.id,
                        String::from_utf8_lossy(&text)
                    );
                    copy_check::note_protocol_error(&executor.worker, &self.session, &text);
                    ReplyWriter::new(output, self.session.protocol).error_bytes(&text);
                    executor.worker.engine.statistics.count_error("ERR");
                    self.session.close_mode = CloseMode::CloseAfterReply;
                    break RunResult::all_consumed(data);
                }
            }
        };
        let is_new = request_count > 0 && std::mem::take(&mut self.is_new_pipeline);
        self.handle.pipelines.add(request_count, is_new);
        executor.worker.stats.pipelines.add(request_count, is_new);
        if result.consumed == data.len() && result.delay_reason.is_none() {
            self.send_or_defer(cx, output, executor);
        } else {
            self.send(cx, output, executor);
        }
        self.session.accepts_attachments = false;
        *spare_arguments = reuse_allocation(arguments);
        result
    }
}

/// What comes after the requests of a parsed batch.
enum BatchRest {
    /// Possibly more requests: the batch is full, or all bytes are parsed.
    More,
    /// An inline request. `end` is its length in bytes.
    Inline {
        end: usize,
        arguments: Vec<Vec<u8>>,
    },
    /// An incomplete request, which needs at least `needed` bytes in total.
    Incomplete {
        needed: usize,
        argument_at: usize,
    },
    Invalid(ProtocolError),
}

/// End of each request, in bytes from the start of the batch.
type RequestEnds = smallvec::SmallVec<[usize; BATCH_REQUESTS_MAX]>;

/// Returns the limits for the requests of a client.
pub(super) fn parse_limits(session: &Session, executor: &Executor) -> RequestLimits {
    // The primary or the source of a move can have a higher limit than this server. A router has checked its client.
    let configured_max = executor.worker.bulk_bytes_max() as i64;
    let bulk_bytes_max = if session.must_obey() || session.is_shard_session() { i64::MAX } else { configured_max };
    RequestLimits { bulk_bytes_max, authenticated: !session.needs_auth() }
}

/// Parses the requests of the next batch.
#[inline]
fn parse_batch<'a>(
    data: &'a [u8],
    session: &Session,
    executor: &Executor,
    mut partial: Option<&mut PartialRequest>,
    arguments: &mut Vec<&'a [u8]>,
    ends: &mut Vec<usize>,
    request_ends: &mut RequestEnds,
) -> BatchRest {
    let limits = parse_limits(session, executor);
    // AUTH changes the limits for the next request. So before authentication, a batch has only one request.
    let requests_max = if !session.needs_auth() { BATCH_REQUESTS_MAX } else { 1 };
    let mut at = 0;
    while ends.len() < requests_max && at < data.len() {
        let outcome = match partial.take() {
            Some(partial) => parser::resume_parse(data, limits, partial, arguments),
            _ => parser::parse(&data[at..], limits, arguments),
        };
        let then = match outcome {
            Parsed::Complete { consumed } => {
                at += consumed;
                ends.push(arguments.len());
                request_ends.push(at);
                continue;
            }
            Parsed::Inline { consumed, arguments: inline } if ends.is_empty() => {
                BatchRest::Inline { end: consumed, arguments: inline }
            }
            // The inline request is parsed again after the earlier requests of the batch have run.
            Parsed::Inline { .. } => BatchRest::More,
            Parsed::Incomplete { needed, argument_at } => BatchRest::Incomplete { needed, argument_at },
            Parsed::Malformed(error) => BatchRest::Invalid(error),
        };
        arguments.truncate(ends.last().copied().unwrap_or(0));
        return then;
    }
    BatchRest::More
}

/// Returns an empty vector that reuses the memory of `arguments`, but has another lifetime.
pub(super) fn reuse_allocation(mut arguments: Vec<&[u8]>) -> Vec<&'static [u8]> {
    arguments.clear();
    arguments.shrink_to(KEPT_ARGUMENTS_MAX);
    arguments.into_iter().map(|_| -> &'static [u8] { &[] }).collect()
}
