//! Passes any bytes to the decoders of all messages between shards, for a fuzz target and a test.

use cairn_search::{Definition, Definitions, NamedDefinition};

use super::messages::{Question, ShardAnswer};
use crate::commands::search::call::{Arrival, Call};
use crate::commands::search::info::State;
use crate::commands::search::selection::Settings;
use crate::commands::search::task::{Kind, Task};
use crate::commands::series::selection::{self, Selection};
use crate::config::Config;
use crate::engine::search::exchange::Report;
use crate::resp::{Protocol, ReplyWriter};

fn call() -> Call {
    let settings = Settings::of(&Config::default());
    Call {
        settings,
        user_id: None,
        key_patterns: None,
        protocol: Protocol::Resp2,
        reads_replicas: false,
        touches_keys: true,
        reply_bytes_max: 0,
        arrival: Arrival::now(&[]),
    }
}

const SCHEMA: &str = "SCHEMA g TAG v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2";

fn words(line: &str) -> impl Iterator<Item = &[u8]> {
    line.split(' ').map(str::as_bytes)
}

fn is_part_of_series(bytes: &[u8]) -> bool {
    let args: Vec<_> = words("TS.MRANGE - + FILTER a=b GROUPBY a REDUCE max").collect();
    let selection = Selection::parse(selection::Kind::Range, &args, Protocol::Resp2, 1 << 20).expect("it is valid");
    let (part, mut out) = (selection.join(&[bytes.to_vec(), bytes.to_vec()], &|_| true), Vec::new());
    part.is_ok_and(|part| selection.write(part, &|_| true, &mut ReplyWriter::new(&mut out, Protocol::Resp2)).is_ok())
}

/// Returns the number of decoders that accept the bytes.
pub fn read_as_each_message(bytes: &[u8]) -> usize {
    let definition = Definition::parse(words(SCHEMA).map(Vec::from).collect()).expect("the schema is valid");
    let (index, mut call) = (NamedDefinition::new(Vec::new(), definition.into()), call());
    let is_part = |kind: Kind| {
        let line = match kind {
            Kind::Hybrid => "FT i SEARCH g VSIM @v $v",
            Kind::Aggregate => "FT i g WITHCURSOR COUNT 1",
            _ => "FT i g",
        };
        let args: Vec<_> = words(line).collect();
        let task = Task::parse(kind, &args, call.settings, &index).expect("the query is valid");
        task.join(&[bytes.to_vec(), bytes.to_vec()], &|_| true, &|| false).is_ok()
    };
    let parts = Kind::ALL.map(is_part);
    let others = [
        Question::decode(bytes, &mut call).is_some(),
        ShardAnswer::decode(bytes).is_some(),
        State::decode(bytes).is_some(),
        is_part_of_series(bytes),
        Report::decode(bytes, &Definitions::default()).is_some(),
    ];
    parts.into_iter().chain(others).filter(|is_accepted| *is_accepted).count()
}

#[test]
fn a_damaged_message_causes_no_panic() {
    use super::messages::{IndexSubject, Subject};
    use crate::base::random::Rng;
    use crate::base::slot_set::SlotSet;
    use crate::cluster::coverage::Assignment;

    let assignment =
        Assignment { slots: SlotSet::all(), counted_keys: [b"key".to_vec()].into(), ..Assignment::default() };
    let index = IndexSubject { kind: Kind::Search, name: b"i".to_vec(), version: Default::default(), fingerprint: 1 };
    let question = Question { subject: Subject::Index(index), assignment };
    let messages = [
        question.encode(&call()),
        ShardAnswer::Part { remainder: Box::default(), bytes: b"part".to_vec(), warnings: Default::default() }.encode(),
        State::default().encode(),
        Report::encode(&Definitions::default(), 0, None, Default::default()),
    ];
    let mut random = Rng::from_seed(1);
    for message in messages {
        assert!(read_as_each_message(&message) > 0);
        for _ in 0..500 {
            let mut damaged = message.clone();
            damaged[random.below(message.len() as u64) as usize] = [0, 1, 2, 0x7f, 0xff][random.below(5) as usize];
            read_as_each_message(&damaged[..message.len() - random.below(2) as usize]);
        }
    }
}
