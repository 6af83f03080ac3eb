//! Fuzz target: what the nodes of a group send each other and store: frames, replies, sessions, rules, the records of
//! transactions with their parts, and the file of shared values.
//!
//! For every input:
//! - Nothing panics.
//! - If a parser accepts the input, it reads the same values from what the server writes.
#![no_main]

use std::sync::{Arc, LazyLock};

use cairn::base::hash::KeyHasher;
use cairn::cluster::transactions::record::TransactionRecord;
use cairn::config::{Config, LiveConfig};
use cairn::engine::clients::ClientHandle;
use cairn::engine::{Engine, Session};
use cairn::execution::across::part::Part;
use cairn::execution::across::participant::Declined;
use cairn::execution::{CommandLookup, registry, session_state};
use cairn::net::forwarding::Frame;
use cairn::persistence::shared_file;
use cairn::resp::encode_command;
use cairn::resp::raw_reply::{self, ReplyScanner, Scanned};
use cairn::store::placement::Rules;
use libfuzzer_sys::fuzz_target;

const SHARED_FILE: &[u8] = include_bytes!("../../tests/fixtures/shared-v1");
const RECORD: &[u8] = include_bytes!("../../tests/fixtures/transaction-v1");
const STATE_WORDS: [&str; 8] = ["user", "db", "names", "tracking", "multi", "queued", "watch", "resp3"];

static SERVER: LazyLock<(Engine, CommandLookup)> = LazyLock::new(|| {
    let config = LiveConfig::new(Config::default(), None);
    (Engine::new(config, 1, registry::count(), KeyHasher::from_entropy()), CommandLookup::with_default_names())
});

fn read_frames(mut input: &[u8]) {
    while let Ok(Some((channel, frame))) = Frame::read(&mut input) {
        let mut bytes = Vec::new();
        frame.write(channel, &mut bytes);
        assert_eq!(Frame::read(&mut &bytes[..]), Ok(Some((channel, frame))));
    }
}

/// A reply must end at the same byte if it arrives in two pieces.
fn scan_replies(input: &[u8], cut: usize) {
    let (mut scanner, whole) = (ReplyScanner::default(), ReplyScanner::default().scan(input));
    if let (Scanned::Partial(used), Scanned::Complete(length)) = (scanner.scan(&input[..cut.min(input.len())]), whole) {
        assert_eq!(scanner.scan(&input[used..]), Scanned::Complete(length - used));
    }
    for item in raw_reply::replies(input).flat_map(raw_reply::items) {
        assert!(raw_reply::text(item).is_none() || raw_reply::integer(item).is_none());
    }
}

/// Each line of the input becomes an array. Its first byte selects the first word.
fn restore_session(input: &[u8]) {
    let array = |line: &[u8]| {
        let (first, rest) = line.split_first()?;
        let first = STATE_WORDS[usize::from(*first) % STATE_WORDS.len()].as_bytes();
        Some(encode_command(
            &std::iter::once(first).chain(rest.split(|byte| *byte == b' ').skip(1)).collect::<Vec<_>>(),
        ))
    };
    let (engine, lookup) = &*SERVER;
    let restored = |state: &[u8]| {
        let (mut session, mut captured) =
            (Session::new(Arc::new(ClientHandle::placeholder()), &engine.users), Vec::new());
        let is_valid = session_state::restore(state, &mut session, engine, lookup, &mut Vec::new()).is_some();
        session_state::capture(&session, &mut captured);
        session_state::release(&mut session, engine);
        is_valid.then_some(captured)
    };
    if let Some(state) = restored(&input.split(|byte| *byte == b'\n').filter_map(array).collect::<Vec<_>>().concat()) {
        assert_eq!(restored(&state), Some(state));
    }
}

fuzz_target!(init: cairn::commands::install(), |data: &[u8]| {
    let [position, removed, input @ ..] = data else { return };
    read_frames(input);
    scan_replies(input, usize::from(*position));
    restore_session(input);
    if let Some(rules) = Rules::decode(&[b"cairn-rules 1\n", input].concat()) {
        assert!(rules.stored_form().is_none_or(|stored| Rules::decode(stored).as_ref() == Some(&rules)));
    }
    let changed = |file: &[u8]| {
        let (before, rest) = file.split_at(file.len() * usize::from(*position) / 255);
        [before, input, rest.get(usize::from(*removed)..).unwrap_or_default()].concat()
    };
    if let Some(record) = TransactionRecord::decode(&changed(RECORD)) {
        let again = TransactionRecord::decode(TransactionRecord::new(record.head.clone(), record.body()).stored_form());
        assert!(again.is_some_and(|again| again.head == record.head && again.body() == record.body()));
        assert!(Part::decode(record.body()).is_none_or(|part| part.steps.iter().all(|step| !step.words.is_empty())));
    }
    Declined::read(input);
    if let Some(shared) = shared_file::decode(&changed(SHARED_FILE), Default::default()) {
        let again = shared_file::decode(&shared_file::encode(&shared), Default::default()).expect("its own file");
        assert!(again.values.all().eq(shared.values.all()));
    }
});
