//! Fuzz target: the request parser, with arbitrary bytes as a socket may deliver them.
//!
//! For every input:
//! - Nothing panics, and the parser never consumes more bytes than there are.
//! - If the input is cut at any byte, the first part gives the same requests as the whole input, as far as it reaches.
//!   It gives an error only if the whole input gives the same error.
//! - No request is shorter than `needed` of an incomplete part of it.
//! - A request that is written again as an array of bulk strings has the same arguments.
//! - The parser of the replication stream finds the same requests, however the bytes arrive.
//! - A parallel run consists of the first requests, each in exactly one part.
//! - A replication history that is accepted is written back with the same values.
#![no_main]

use cairn::base::key_slot::SlotId;
use cairn::log::replication::StreamMark;
use cairn::replication::history::History;
use cairn::replication::parallel_run::{KeySlots, Plan, Planner, RequestKind, StreamState};
use cairn::replication::primary_start::ReplicaHistory;
use cairn::replication::stream_parser::{InvalidStream, StreamParser};
use cairn::resp::parser::{Parsed, PartialRequest, ProtocolError, RequestLimits, parse, resume_parse};
use libfuzzer_sys::fuzz_target;

/// Largest number of positions at which one input is cut. They are spread evenly over the input.
const CUTS_MAX: usize = 192;

/// Reason and position at which parsing ended.
#[derive(Debug, PartialEq)]
enum End {
    /// The bytes from `at` on are the first part of a request. The whole request has at least `needed` bytes.
    Incomplete {
        at: usize,
        needed: usize,
    },
    Malformed {
        at: usize,
        error: ProtocolError,
    },
}

/// A request and its range in the input.
#[derive(Debug, PartialEq)]
struct Request {
    start: usize,
    end: usize,
    arguments: Vec<Vec<u8>>,
}

fn parse_all(input: &[u8], limits: RequestLimits) -> (Vec<Request>, End) {
    let mut requests = Vec::new();
    let mut at = 0;
    loop {
        let rest = &input[at..];
        let mut borrowed = Vec::new();
        let (consumed, arguments) = match parse(rest, limits, &mut borrowed) {
            Parsed::Complete { consumed } => (consumed, borrowed.into_iter().map(<[u8]>::to_vec).collect()),
            Parsed::Inline { consumed, arguments } => (consumed, arguments),
            Parsed::Incomplete { needed, .. } => {
                assert!(needed > rest.len(), "needs {needed} bytes, has {}", rest.len());
                return (requests, End::Incomplete { at, needed });
            }
            Parsed::Malformed(error) => return (requests, End::Malformed { at, error }),
        };
        assert!(consumed > 0 && consumed <= rest.len(), "consumed {consumed} of {}", rest.len());
        requests.push(Request { start: at, end: at + consumed, arguments });
        at += consumed;
    }
}

/// Checks that the first `cut` bytes give the same requests as the whole input, as far as they reach.
fn check_cut(input: &[u8], cut: usize, limits: RequestLimits, whole: &[Request], whole_end: &End) {
    let (requests, end) = parse_all(&input[..cut], limits);
    assert!(requests.len() <= whole.len(), "cut at {cut}: more requests than in the whole input");
    assert_eq!(requests, whole[..requests.len()], "cut at {cut}");
    match end {
        End::Malformed { .. } => assert_eq!((requests.len(), &end), (whole.len(), whole_end), "cut at {cut}"),
        End::Incomplete { at, needed } => {
            if let Some(next) = whole.get(requests.len()) {
                assert_eq!(next.start, at, "cut at {cut}");
                assert!(next.end > cut, "cut at {cut}: a complete request was not parsed");
                assert!(next.end - next.start >= needed, "cut at {cut}: a request has fewer than {needed} bytes");
            }
        }
    }
}

/// Parses the first request while it arrives in parts of `step` bytes. It must be the same as in the whole input.
fn check_resumed(input: &[u8], step: usize, limits: RequestLimits, whole: &[Request], whole_end: &End) {
    let mut partial = PartialRequest::default();
    for received in (0..input.len()).step_by(step).chain([input.len()]) {
        let mut arguments = Vec::new();
        match resume_parse(&input[..received], limits, &mut partial, &mut arguments) {
            Parsed::Complete { consumed } => {
                let arguments: Vec<_> = arguments.into_iter().map(<[u8]>::to_vec).collect();
                assert_eq!((consumed, &arguments), (whole[0].end, &whole[0].arguments), "at {received}");
                return;
            }
            Parsed::Inline { consumed, .. } => return assert_eq!(consumed, whole[0].end, "at {received}"),
            Parsed::Malformed(error) => {
                return assert_eq!((&End::Malformed { at: 0, error }, whole.len()), (whole_end, 0), "at {received}");
            }
            Parsed::Incomplete { needed, argument_at } => assert!(needed > received && argument_at <= received),
        }
    }
}

/// Parses the input as a replication stream that arrives in parts of `step` bytes.
fn check_stream(input: &[u8], step: usize, whole: &[Request]) {
    let (mut parser, mut requests) = (StreamParser::new(StreamMark { offset: 0, database: 0 }), whole.iter());
    let _ = input.chunks(step).try_for_each(|bytes| {
        parser.feed(bytes, |command| {
            if let Some(request) = requests.next() {
                assert_eq!((command.offset, command.bytes), (request.start as u64, &input[request.start..request.end]));
                assert_eq!(command.arguments, request.arguments);
            }
            Ok::<(), InvalidStream>(())
        })
    });
}

/// Plans a parallel run. The first byte of a request selects its kind.
fn check_plan(input: &[u8], whole: &[Request]) {
    /// Each key counts this many times, so that a short input can be a run.
    const KEY_REPEATS: usize = 64;
    let classify = |arguments: &[&[u8]], slots: &mut KeySlots| match arguments[0].first().map(|byte| byte % 8) {
        None => RequestKind::Other,
        Some(0) => RequestKind::Multi,
        Some(1) => RequestKind::Exec,
        Some(2) => RequestKind::Select(arguments.len() as u16),
        Some(_) => {
            slots.extend(arguments.iter().flat_map(|key| [SlotId::of_key(key); KEY_REPEATS]));
            RequestKind::Write
        }
    };
    let state = StreamState::BetweenUnits { database: 0 };
    let Plan::Parallel(run) = Planner::default().plan(input, state, 2, classify) else { return };
    let mut planned: Vec<_> = run.parts.iter().flatten().map(|request| request.bytes.clone()).collect();
    planned.sort_by_key(|bytes| bytes.start);
    assert_eq!(planned.last().map(|bytes| bytes.end), Some(run.bytes));
    // `whole` can end earlier, because it has lower limits.
    assert!(planned.iter().zip(whole).all(|(bytes, request)| *bytes == (request.start..request.end)));
}

/// Parses the input as the end of the reply to `REPLCONF history`. The fuzzer cannot guess the start.
fn check_history(input: &[u8]) {
    if let Some(history) = History::parse(&[b"HISTORY ", &[b'a'; 40][..], b" ", input].concat()) {
        assert_eq!(history.branch_point(&history).map(|point| point.offset), Some(history.end.offset));
        assert!(history.covers(&history) && !history.is_ahead_of(&history));
        assert_eq!(History::parse(history.to_string().as_bytes()).as_ref(), Some(&history));
        let sent = ReplicaHistory { history, has_followed: input.len().is_multiple_of(2) };
        assert_eq!(ReplicaHistory::parse(sent.to_string().as_bytes()), Some(sent));
    }
}

/// Encodes arguments as an array of bulk strings.
fn encode(arguments: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", arguments.len()).into_bytes();
    for argument in arguments {
        bytes.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
        bytes.extend_from_slice(argument);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

fuzz_target!(|data: &[u8]| {
    // The first byte selects the limits. The rest is the data from the socket.
    let Some((&choice, input)) = data.split_first() else { return };
    let bulk_bytes_max = if choice & 2 == 0 { 512 * 1024 * 1024 } else { 64 };
    let limits = RequestLimits { bulk_bytes_max, authenticated: choice & 1 == 0 };

    let (requests, end) = parse_all(input, limits);
    let step = input.len() / CUTS_MAX + 1;
    for cut in (0..input.len()).step_by(step) {
        check_cut(input, cut, limits, &requests, &end);
    }
    check_resumed(input, step, limits, &requests, &end);
    check_stream(input, step, &requests);
    check_plan(input, &requests);
    check_history(input);
    let default_limits = RequestLimits { bulk_bytes_max: 512 * 1024 * 1024, authenticated: true };
    for request in requests {
        let (again, end) = parse_all(&encode(&request.arguments), default_limits);
        assert_eq!(again.len(), 1, "after encoding again: {again:?}, {end:?}");
        assert_eq!(again[0].arguments, request.arguments);
    }
});
