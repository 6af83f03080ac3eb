//! The commands of a move: CLUSTER SYNCSLOTS, as in Valkey 9. The source connects to the client port of the target.
//! Only ESTABLISH has a reply. After it, both sides send commands.

use std::sync::Arc;

use super::MoveName;
use crate::base::key_slot::SlotId;
use crate::base::number::parse_i64;
use crate::base::slot_set::SlotSet;
use crate::cluster::NodeId;
use crate::resp::write_command;

const SYNTAX_ERROR: &str = "syntax error";

/// A subcommand without arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// Shows that the sender is alive.
    Ack,
    SnapshotEof,
    RequestPause,
    Paused,
    RequestFailover,
    FailoverGranted,
}

impl Signal {
    const ALL: [Signal; 6] = [
        Signal::Ack,
        Signal::SnapshotEof,
        Signal::RequestPause,
        Signal::Paused,
        Signal::RequestFailover,
        Signal::FailoverGranted,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Signal::Ack => "ACK",
            Signal::SnapshotEof => "SNAPSHOT-EOF",
            Signal::RequestPause => "REQUEST-PAUSE",
            Signal::Paused => "PAUSED",
            Signal::RequestFailover => "REQUEST-FAILOVER",
            Signal::FailoverGranted => "FAILOVER-GRANTED",
        }
    }
}

/// The first command of a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Establish {
    pub source: NodeId,
    pub name: MoveName,
    pub slots: Arc<SlotSet>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SyncCommand {
    Establish(Establish),
    Signal(Signal),
    /// The target tells the source why it closes the connection.
    Failure {
        name: MoveName,
        reason: String,
    },
    /// A list of optional features. Cairn has none.
    Capabilities,
}

impl SyncCommand {
    pub fn encode(&self) -> Vec<u8> {
        let arguments = match self {
            SyncCommand::Establish(Establish { source, name, slots }) => {
                let start = ["ESTABLISH", "SOURCE", source.as_str(), "NAME", name.as_str(), "SLOTSRANGE"];
                start.map(String::from).into_iter().chain(range_words(slots)).collect()
            }
            SyncCommand::Signal(signal) => vec![signal.name().to_owned()],
            SyncCommand::Failure { name, reason } => {
                ["FINISH", "STATE", "failed", "NAME", name.as_str(), "MESSAGE", reason].map(String::from).to_vec()
            }
            SyncCommand::Capabilities => vec!["CAPA".to_owned()],
        };
        let mut command = Vec::new();
        write_command(&mut command, &[vec!["CLUSTER".to_owned(), "SYNCSLOTS".to_owned()], arguments].concat());
        command
    }

    /// Reads the arguments after CLUSTER SYNCSLOTS. The error is a text for the sender.
    pub fn parse(arguments: &[&[u8]]) -> Result<SyncCommand, String> {
        let [subcommand, rest @ ..] = arguments else { return Err(SYNTAX_ERROR.into()) };
        let signal = Signal::ALL.into_iter().find(|signal| subcommand.eq_ignore_ascii_case(signal.name().as_bytes()));
        match (subcommand.to_ascii_lowercase().as_slice(), rest) {
            (b"establish", _) => parse_establish(rest).map(SyncCommand::Establish),
            (b"capa", _) => Ok(SyncCommand::Capabilities),
            (b"finish", [_, _, _, name, _, reason]) => {
                let name = MoveName::parse(name).ok_or(SYNTAX_ERROR)?;
                Ok(SyncCommand::Failure { name, reason: String::from_utf8_lossy(reason).into_owned() })
            }
            _ => signal.map(SyncCommand::Signal).ok_or_else(|| SYNTAX_ERROR.into()),
        }
    }
}

fn parse_establish(mut rest: &[&[u8]]) -> Result<Establish, String> {
    let (mut source, mut name, mut slots) = (None, None, None);
    while let [option, value, more @ ..] = rest {
        rest = match option.to_ascii_lowercase().as_slice() {
            b"source" if source.replace(NodeId::parse(value)).is_none() => more,
            b"name" if name.replace(MoveName::parse(value)).is_none() => more,
            b"slotsrange" if slots.is_none() => {
                let (set, more) = parse_ranges(&rest[1..])?;
                slots = Some(Arc::new(set));
                more
            }
            _ => break,
        };
    }
    match (source.flatten(), name.flatten(), slots) {
        (Some(source), Some(name), Some(slots)) if rest.is_empty() => Ok(Establish { source, name, slots }),
        _ => Err(SYNTAX_ERROR.into()),
    }
}

/// Returns the command that makes the owner of the slots move them to the node with the id `target`.
pub fn migrate_words(slots: &SlotSet, target: &str) -> Vec<String> {
    let start = ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE"].map(String::from).into_iter();
    start.chain(range_words(slots)).chain(["NODE", target].map(String::from)).collect()
}

/// Returns the first and the last slot of each range.
fn range_words(slots: &SlotSet) -> impl Iterator<Item = String> {
    slots.ranges().into_iter().flat_map(|(first, last)| [first, last]).map(|slot| slot.number().to_string())
}

/// Reads pairs of slots, up to the first word that is no number. Also returns the remaining words.
pub fn parse_ranges<'w, 'b>(mut rest: &'w [&'b [u8]]) -> Result<(SlotSet, &'w [&'b [u8]]), String> {
    let slot = |text: &[u8]| {
        let number = parse_i64(text).and_then(|number| u16::try_from(number).ok());
        number.and_then(SlotId::new).ok_or("Invalid or out of range slot")
    };
    let mut slots = SlotSet::default();
    while rest.first().is_some_and(|word| parse_i64(word).is_some()) {
        let [first, last, more @ ..] = rest else { return Err("No end slot for final slot range".into()) };
        let (first, last) = (slot(first)?, slot(last)?);
        let (first_number, last_number) = (first.number(), last.number());
        if first > last {
            return Err(format!("Start slot number {first_number} is greater than end slot number {last_number}."));
        }
        if !SlotId::range(first, last).all(|slot| slots.insert(slot)) {
            return Err(format!("Slot range {first_number}-{last_number} overlaps with a previous range."));
        }
        rest = more;
    }
    if slots.is_empty() { Err("No slot ranges specified".into()) } else { Ok((slots, rest)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;
    use crate::replication::stream_parser::LIMITS;
    use crate::resp::parser;

    #[test]
    fn commands_are_read_back_equal() {
        let mut rng = Rng::from_seed(1);
        let name = MoveName::random(&mut rng);
        let mut commands = Signal::ALL.map(SyncCommand::Signal).to_vec();
        commands.extend([SyncCommand::Capabilities, SyncCommand::Failure { name, reason: "a\r\nb".into() }]);
        for count in 1..50 {
            let slots = (0..count * count).filter_map(|_| SlotId::new(rng.below(16_384) as u16)).collect();
            commands.push(SyncCommand::Establish(Establish {
                source: NodeId::random(&mut rng),
                name,
                slots: Arc::new(slots),
            }));
        }
        for command in commands {
            let (bytes, mut words) = (command.encode(), Vec::new());
            parser::parse(&bytes, LIMITS, &mut words);
            assert_eq!(SyncCommand::parse(&words[2..]), Ok(command));
        }
    }

    #[test]
    fn invalid_commands_are_refused() {
        for (line, error) in [
            ("other", SYNTAX_ERROR),
            ("establish source ID name ID", SYNTAX_ERROR),
            ("establish source ID source ID name ID slotsrange 1 2", SYNTAX_ERROR),
            ("establish source x name ID slotsrange 1 2", SYNTAX_ERROR),
            ("establish source ID name ID slotsrange 1 2 more", SYNTAX_ERROR),
            ("establish source ID name ID slotsrange x", "No slot ranges specified"),
            ("establish source ID name ID slotsrange 1", "No end slot for final slot range"),
            ("establish source ID name ID slotsrange 1 16384", "Invalid or out of range slot"),
            ("establish source ID name ID slotsrange 2 1", "Start slot number 2 is greater than end slot number 1."),
            ("establish source ID name ID slotsrange 1 5 5 6", "Slot range 5-6 overlaps with a previous range."),
        ] {
            let line = line.replace("ID", &"a".repeat(40));
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            assert_eq!(SyncCommand::parse(&words), Err(error.into()), "{line}");
        }
    }
}
