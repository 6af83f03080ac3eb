//! Tests of the planner, with a small language of requests: `W key...`, `SELECT n`, `MULTI`, `EXEC` and others.

use std::collections::BTreeMap;

use super::*;
use crate::base::random::Rng;
use crate::resp::write_command;

const START: StreamState = StreamState::BetweenUnits { database: 0 };

fn classify(args: &[&[u8]], slots: &mut KeySlots) -> RequestKind {
    match args {
        [b"W", keys @ ..] => {
            slots.extend(keys.iter().map(|key| SlotId::of_key(key)));
            RequestKind::Write
        }
        [b"SELECT", [digit]] => RequestKind::Select(u16::from(digit - b'0')),
        [b"MULTI"] => RequestKind::Multi,
        [b"EXEC"] => RequestKind::Exec,
        _ => RequestKind::Other,
    }
}

fn encode<L: AsRef<str>>(lines: impl IntoIterator<Item = L>) -> Vec<u8> {
    let mut bytes = Vec::new();
    lines.into_iter().for_each(|line| write_command(&mut bytes, &line.as_ref().split(' ').collect::<Vec<_>>()));
    bytes
}

fn writes(count: usize) -> Vec<u8> {
    encode((0..count).map(|number| format!("W {number}")))
}

fn plan(input: &[u8], state: StreamState) -> Plan {
    Planner::default().plan(input, state, 2, classify)
}

/// A unit of a generated stream.
struct TestUnit {
    bytes: Range<usize>,
    lines: Vec<String>,
    database_before: u16,
    database_after: u16,
}

fn random_line(rng: &mut Rng, keys_max: u64, database: &mut u16) -> String {
    match rng.below(1500) {
        0 => "PING".to_owned(),
        1..100 => {
            *database = rng.below(10) as u16;
            format!("SELECT {database}")
        }
        _ => (0..=rng.below(keys_max)).fold("W".to_owned(), |line, _| format!("{line} {}", rng.below(4000))),
    }
}

fn random_stream(rng: &mut Rng) -> (Vec<u8>, Vec<TestUnit>) {
    let (mut bytes, mut units, mut database, keys_max) = (Vec::new(), Vec::new(), 0, 1 + rng.below(3));
    for _ in 0..600 {
        let (start, database_before) = (bytes.len(), database);
        let mut lines = vec![random_line(rng, keys_max, &mut database)];
        if rng.below(8) == 0 {
            lines.extend((0..rng.below(4)).map(|_| random_line(rng, keys_max, &mut database)));
            lines = [vec!["MULTI".to_owned()], lines, vec!["EXEC".to_owned()]].concat();
        }
        bytes.extend(encode(&lines));
        units.push(TestUnit { bytes: start..bytes.len(), lines, database_before, database_after: database });
    }
    (bytes, units)
}

/// Checks a run that begins with the first of `units`.
fn check_run(run: &ParallelRun, units: &[TestUnit], seed: u64) {
    let base = units[0].bytes.start;
    let units = &units[..=units.iter().position(|unit| unit.bytes.end == base + run.bytes).expect("a whole unit")];
    let mut planned = BTreeMap::new();
    for (index, part) in run.parts.iter().enumerate() {
        assert!(part.is_sorted_by_key(|request| request.bytes.start), "seed {seed}");
        for request in part {
            assert!(planned.insert(base + request.bytes.start, (index, request)).is_none(), "seed {seed}");
        }
    }
    let (mut part_of_slot, mut write_count, mut argument_count) = (BTreeMap::new(), 0, 0);
    for unit in units {
        let (mut at, unit_part) = (unit.bytes.start, planned[&unit.bytes.start].0);
        for line in &unit.lines {
            let (part, request) = planned.remove(&at).expect("each request is planned");
            at += encode([line]).len();
            assert_eq!((part, base + request.bytes.end), (unit_part, at), "seed {seed}");
            assert!(request.database == unit.database_before && line != "PING", "seed {seed}");
            argument_count += line.split(' ').count();
            let Some(keys) = line.strip_prefix("W ") else { continue };
            write_count += 1;
            for key in keys.split(' ') {
                assert_eq!(*part_of_slot.entry(SlotId::of_key(key.as_bytes())).or_insert(part), part, "seed {seed}");
            }
        }
    }
    assert!(planned.is_empty() && run.parts.len() > 1, "seed {seed}");
    let database = units[units.len() - 1].database_after;
    assert_eq!((run.writes, run.arguments, run.database), (write_count, argument_count, database), "seed {seed}");
}

#[test]
fn parts_share_no_slot_and_keep_the_order_and_the_transactions() {
    let mut runs = 0;
    for seed in 0..30 {
        let mut rng = Rng::from_seed(seed);
        let (bytes, units) = random_stream(&mut rng);
        let mut rest = &units[..];
        while let Some(first) = rest.first() {
            // The input can end anywhere after the first unit.
            let end = bytes.len().min(first.bytes.end + rng.below(2 * bytes.len() as u64) as usize);
            let state = StreamState::BetweenUnits { database: first.database_before };
            let threads = 1 + rng.below(8) as usize;
            let length = match Planner::default().plan(&bytes[first.bytes.start..end], state, threads, classify) {
                Plan::Serial(length) => length,
                Plan::Parallel(run) => {
                    check_run(&run, rest, seed);
                    runs += 1;
                    run.bytes
                }
            };
            let last = rest.iter().position(|unit| unit.bytes.end == first.bytes.start + length);
            rest = &rest[last.unwrap_or_else(|| panic!("seed {seed}: a plan ends inside a unit")) + 1..];
        }
    }
    assert!(runs > 20, "only {runs} runs were checked");
}

#[test]
fn a_run_ends_before_each_unit_that_is_not_plain() {
    let units = [
        encode(["FLUSHALL"]),
        encode(["EXEC"]),
        encode(["MULTI", "W a", "PUBLISH c m", "EXEC"]),
        encode(["MULTI", "MULTI", "EXEC"]),
        b"W inline\r\n".to_vec(),
        b"*0\r\n".to_vec(),
    ];
    let (long, short) = (writes(200), writes(20));
    for unit in units {
        let Plan::Parallel(run) = plan(&[&long[..], &unit, &long].concat(), START) else { panic!("no run") };
        assert_eq!(run.bytes, long.len());
        assert_eq!(plan(&[&short[..], &unit, &long].concat(), START), Plan::Serial(short.len() + unit.len()));
    }
}

#[test]
fn one_thread_gets_what_cannot_be_split() {
    let (long, rest_of_transaction) = (writes(200), encode(["W a", "EXEC"]));
    let input = [&rest_of_transaction[..], &long].concat();
    assert_eq!(plan(&input, StreamState::InTransaction), Plan::Serial(rest_of_transaction.len()));
    let huge = encode([format!("W {}", "k".repeat(RUN_BYTES_MAX))]);
    for start in [&encode(["MULTI"])[..], b"*1\r\n:1\r\n", &huge] {
        assert_eq!(plan(&[start, &long].concat(), START), Plan::Serial(start.len() + long.len()));
    }
    let one_key = encode(["W a"; 500]);
    assert_eq!(plan(&one_key, START), Plan::Serial(one_key.len()));
}

#[test]
fn a_run_is_limited_by_its_bytes_and_its_groups() {
    let Plan::Parallel(run) = plan(&writes(RUN_BYTES_MAX / 16), START) else { panic!("no run") };
    assert!((RUN_BYTES_MAX - 32..=RUN_BYTES_MAX).contains(&run.bytes));
    let mut rng = Rng::from_seed(1);
    let mut line = |_| (0..10).fold("W".to_owned(), |line, _| format!("{line} {}", rng.below(1 << 20)));
    let input = encode((0..800).map(&mut line));
    let Plan::Parallel(run) = plan(&input, START) else { panic!("no run") };
    assert!(run.writes < 400, "{} writes", run.writes);
}

#[test]
fn a_stream_without_runs_is_skipped() {
    let (mut planner, input) = (Planner::default(), encode(["PING"; 2]));
    let plans: Vec<_> = (0..MISSES_MAX + 1).map(|_| planner.plan(&input, START, 2, classify)).collect();
    let first = || Plan::Serial(input.len() / 2);
    assert_eq!(plans[MISSES_MAX as usize - 2..], [first(), Plan::Serial(SKIPPED_BYTES), first()]);
}

#[test]
fn a_run_needs_disk_space_and_no_observer() {
    let idle = RunConditions::default();
    for (conditions, allow_run) in [
        (idle, true),
        (RunConditions { has_keyspace_events: true, ..idle }, true),
        (RunConditions { has_subscribers: true, ..idle }, true),
        (RunConditions { has_keyspace_events: true, has_subscribers: true, ..idle }, false),
        (RunConditions { free_disk_bytes: Some(FREE_DISK_BYTES_MIN), ..idle }, true),
        (RunConditions { free_disk_bytes: Some(FREE_DISK_BYTES_MIN - 1), ..idle }, false),
    ] {
        assert_eq!(conditions.allow_run(), allow_run, "{conditions:?}");
    }
}
