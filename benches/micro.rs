//! Micro-benchmarks of code that runs for every command: request parser, command lookup, hash and slot of a key, key
//! table and journal. Run them with `cargo bench --bench micro`. `make bench` measures whole servers.

use std::hint::black_box;
use std::path::PathBuf;
use std::sync::Arc;

use cairn::base::hash::KeyHasher;
use cairn::base::key_slot::{SLOT_COUNT, SlotId};
use cairn::base::random::Rng;
use cairn::execution::CommandLookup;
use cairn::log::disk::Disk;
use cairn::log::fsync::FsyncPolicy;
use cairn::log::journal::{Journal, JournalOptions};
use cairn::log::journal_recovery::{ExpectedJournal, RecoveryMode, recover_journal};
use cairn::log::slot_index::SlotIndex;
use cairn::log::transaction::SlotChange;
use cairn::resp::parser::{Parsed, RequestLimits, parse};
use cairn::store::entry_table::EntryTable;
use cairn::store::{Entry, StringEncoding};
use divan::Bencher;

const LIMITS: RequestLimits = RequestLimits { bulk_bytes_max: 512 << 20, authenticated: true };
const GET: &[u8] = b"*2\r\n$3\r\nGET\r\n$16\r\nkey:000000000001\r\n";
const SET: &[u8] = b"*3\r\n$3\r\nSET\r\n$16\r\nkey:000000000001\r\n$16\r\nvalue:0000000001\r\n";

fn main() {
    cairn::commands::install();
    divan::main();
}

#[divan::bench(args = [GET, SET])]
fn parse_request(bencher: Bencher, request: &[u8]) {
    let mut arguments = Vec::with_capacity(8);
    bencher.bench_local(|| {
        arguments.clear();
        let parsed = parse(black_box(request), LIMITS, &mut arguments);
        assert!(matches!(parsed, Parsed::Complete { consumed } if consumed == request.len()));
        arguments.len()
    });
}

#[divan::bench(args = ["get", "INCRBYFLOAT", "bitfield_ro", "nosuchcommand"])]
fn look_up_command(bencher: Bencher, name: &str) {
    let lookup = CommandLookup::with_default_names();
    bencher.bench_local(|| lookup.top_level(black_box(name.as_bytes())).is_some());
}

#[divan::bench(args = ["key:000000000001", "user:{1000}:name"])]
fn slot_of_a_key(key: &str) -> SlotId {
    SlotId::of_key(black_box(key.as_bytes()))
}

#[divan::bench]
fn hash_of_a_key(bencher: Bencher) {
    let hasher = KeyHasher::from_seed(1, 2);
    bencher.bench_local(|| hasher.hash(black_box(b"key:000000000001")));
}

fn key(number: u64) -> Vec<u8> {
    format!("key:{number:012}").into_bytes()
}

fn filled_table(count: u64, hasher: &KeyHasher) -> EntryTable {
    let mut table = EntryTable::default();
    for number in 0..count {
        let key = key(number);
        table.insert(hasher.hash(&key), Entry::new_string(&key, &[b'v'; 64], None, StringEncoding::Auto, 0), hasher);
    }
    table
}

/// Finds keys in the table of a slot. A slot has 61 keys if there are a million keys in all slots. It can have a
/// million keys if they have the same hash tag.
#[divan::bench(args = [61, 1_000_000])]
fn find_in_a_table(bencher: Bencher, count: u64) {
    let hasher = KeyHasher::from_seed(3, 4);
    let table = filled_table(count, &hasher);
    let mut rng = Rng::from_seed(5);
    let keys: Vec<Vec<u8>> = (0..4096).map(|_| key(rng.below(count))).collect();
    let mut next = 0;
    bencher.bench_local(|| {
        next = (next + 1) % keys.len();
        let key = &keys[next];
        table.find(hasher.hash(key), key).map(|at| table.entry(at).load().map(|entry| entry.value().len()))
    });
}

#[divan::bench(args = [61, 100_000], sample_count = 20)]
fn fill_a_table(bencher: Bencher, count: u64) {
    let hasher = KeyHasher::from_seed(6, 7);
    bencher.bench_local(|| filled_table(black_box(count), &hasher).len());
}

/// A journal in a temporary directory, which is removed when it is dropped.
struct TempJournal {
    path: PathBuf,
    disk: Arc<Disk>,
    journal: Arc<Journal>,
}

impl TempJournal {
    fn new(name: &str, lanes: usize) -> TempJournal {
        let path = std::env::temp_dir().join(format!("cairn-micro-{name}-{}", std::process::id()));
        let disk = Arc::new(Disk::open(&path).expect("a directory for the journal"));
        let options = JournalOptions { fsync_policy: FsyncPolicy::No, ..JournalOptions::new(lanes) };
        let journal = Journal::create(disk.clone(), options).expect("a journal");
        TempJournal { path, disk, journal }
    }

    /// Appends a SET of a 16-byte key and a 64-byte value. This effect has 87 bytes.
    fn append(&self, lane: usize, slot: SlotId, sequence: u64) {
        let arguments: &[&[u8]] = &[b"SET", b"key:000000000001", &[b'v'; 64]];
        let change = SlotChange { slot, database: 0, sequence, time_ms: 1, arguments: black_box(arguments) };
        self.journal.append(lane, &change).expect("an append");
    }

    /// Creates a journal with `count` changes, spread over all slots and two lanes.
    fn filled(name: &str, count: u64) -> TempJournal {
        let journal = TempJournal::new(name, 2);
        for number in 0..count {
            let slot = SlotId::new((number * 7919 % SLOT_COUNT as u64) as u16).expect("a slot");
            journal.append((number >> 3 & 1) as usize, slot, number / SLOT_COUNT as u64 + 1);
        }
        journal
    }
}

impl Drop for TempJournal {
    fn drop(&mut self) {
        std::fs::remove_dir_all(&self.path).expect("remove the directory of the journal");
    }
}

#[divan::bench(sample_size = 10_000)]
fn append(bencher: Bencher) {
    /// Number of appends after which the segments are released. Otherwise they would fill the disk.
    const RELEASE_INTERVAL: u64 = 1 << 20;
    let temp = TempJournal::new("append", 1);
    let slot = SlotId::of_key(b"key:000000000001");
    let mut sequence = 0;
    bencher.bench_local(|| {
        sequence += 1;
        temp.append(0, slot, sequence);
        if sequence % RELEASE_INTERVAL == 0 {
            temp.journal.release(&temp.journal.rotate().expect("rotate the journal"));
        }
    });
}

/// Appends a million records without a pause. The preallocator may be slower than this.
#[divan::bench(sample_count = 3, sample_size = 1)]
fn append_a_million(bencher: Bencher) {
    bencher.with_inputs(|| TempJournal::new("million", 1)).bench_local_values(|temp| {
        let slot = SlotId::of_key(b"key:000000000001");
        (1..=1_000_000).for_each(|sequence| temp.append(0, slot, sequence));
        temp
    });
}

#[divan::bench(sample_count = 5, sample_size = 1)]
fn index_a_million_records(bencher: Bencher) {
    let temp = TempJournal::filled("index", 1_000_000);
    let segments = temp.journal.rotate().expect("rotate the journal");
    bencher.bench_local(|| SlotIndex::build(black_box(&segments), &mut || ()).len());
}

#[divan::bench(sample_count = 5, sample_size = 1)]
fn scan_a_million_records(bencher: Bencher) {
    let temp = TempJournal::filled("scan", 1_000_000);
    temp.journal.close().expect("close the journal");
    bencher.bench_local(|| {
        let found = recover_journal(&*temp.disk, ExpectedJournal::default(), &|_| 0, RecoveryMode::Check)
            .expect("a valid journal");
        assert_eq!(found.index.len(), 1_000_000);
    });
}
