//! The history of a replication stream, and the point at which two histories branch.
//!
//! ```text
//!                     B
//! old primary:  --a---+--a--|        the writes after B are discarded
//! new primary:  --a---+--b------->
//! ```
//! A Cairn primary sends its history in reply to `REPLCONF history`. Other primaries show their last two ids in INFO.

use std::fmt;

use super::ids::{EARLIER_IDS_MAX, is_replication_id};

/// The first word of the reply to `REPLCONF history ?`.
const REPLY_WORD: &str = "HISTORY";
/// Offsets are signed numbers in the protocol.
const OFFSET_MAX: u64 = i64::MAX as u64 - 1;

/// A replication id, and an offset in its stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamPoint {
    pub id: String,
    pub offset: u64,
}

/// The replication ids of a server. Each id has the offset up to which the server has the stream with this id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The oldest is first.
    pub earlier: Vec<StreamPoint>,
    pub end: StreamPoint,
}

/// The writes that a server loses if it syncs with its primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    Nothing,
    /// The commands from this offset to the end of its stream.
    From(u64),
    /// The server was a primary, and its new primary knows none of its ids.
    Unknown,
}

fn parse_point(id: &str, offset: &str) -> Option<StreamPoint> {
    let offset = offset.parse().ok().filter(|offset| *offset <= OFFSET_MAX && is_replication_id(id))?;
    Some(StreamPoint { id: id.to_owned(), offset })
}

impl History {
    fn points(&self) -> impl Iterator<Item = &StreamPoint> {
        self.earlier.iter().chain([&self.end])
    }

    /// Parses the text of the reply to `REPLCONF history ?`. [`fmt::Display`] writes this text.
    pub fn parse(text: &[u8]) -> Option<History> {
        let words: Vec<&str> = str::from_utf8(text).ok()?.split(' ').collect();
        let (pairs, []) = words.strip_prefix(&[REPLY_WORD])?.as_chunks() else { return None };
        let mut earlier: Vec<_> = pairs.iter().map(|[id, offset]| parse_point(id, offset)).collect::<Option<_>>()?;
        let end = earlier.pop()?;
        (earlier.len() <= EARLIER_IDS_MAX).then_some(History { earlier, end })
    }

    /// Finds the history in the lines of `INFO replication`.
    pub fn from_info(lines: &[String]) -> Option<History> {
        let field = |name: &str| lines.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let previous = || {
            // This field counts the bytes from 1.
            let point = parse_point(field("master_replid2")?, field("second_repl_offset")?)?;
            Some(StreamPoint { offset: point.offset.checked_sub(1)?, ..point })
        };
        let end = parse_point(field("master_replid")?, field("master_repl_offset")?)?;
        Some(History { earlier: previous().into_iter().collect(), end })
    }

    /// Returns the last point up to which both streams are known to have the same bytes.
    pub fn branch_point(&self, other: &History) -> Option<StreamPoint> {
        let shared = |own: &StreamPoint| {
            let theirs = other.points().filter(|theirs| theirs.id == own.id).last()?;
            let offset = own.offset.min(theirs.offset).min(self.end.offset).min(other.end.offset);
            Some(StreamPoint { id: own.id.clone(), offset })
        };
        self.points().filter_map(shared).max_by_key(|point| point.offset)
    }

    /// Returns true if this stream is known to have all bytes of `other`.
    pub fn covers(&self, other: &History) -> bool {
        self.branch_point(other).is_some_and(|point| point.offset >= other.end.offset)
    }

    /// Returns true if this stream has all bytes of `other`, and more.
    pub fn is_ahead_of(&self, other: &History) -> bool {
        self.end.offset > other.end.offset && self.covers(other)
    }

    /// Returns the offset up to which the server has the stream with this id.
    pub fn end_of(&self, id: &str) -> Option<u64> {
        self.points().filter(|point| point.id == id).map(|point| point.offset.min(self.end.offset)).max()
    }

    /// Returns the history of a replica that has this stream up to `end`. The id of `end` can be missing in `self`, if
    /// it is newer.
    pub fn up_to(&self, end: StreamPoint) -> History {
        let shortened =
            |point: &StreamPoint| StreamPoint { id: point.id.clone(), offset: point.offset.min(end.offset) };
        let mut earlier: Vec<_> = self.points().filter(|point| point.id != end.id).map(shortened).collect();
        earlier.drain(..earlier.len().saturating_sub(EARLIER_IDS_MAX));
        History { earlier, end }
    }

    /// Returns the writes that a server with this history loses if it takes the data of its primary. `primary_id` is
    /// the id in the reply to PSYNC. `was_primary` is true if the server has been a primary since its last sync.
    pub fn loss(&self, shared_offset: Option<u64>, primary_id: &str, was_primary: bool) -> Loss {
        match shared_offset {
            None if was_primary => Loss::Unknown,
            None => Loss::Nothing,
            Some(offset) if offset >= self.end.offset => Loss::Nothing,
            // The primary is itself a replica, and is only behind. It will send these commands again.
            Some(_) if primary_id == self.end.id && !was_primary => Loss::Nothing,
            Some(offset) => Loss::From(offset),
        }
    }
}

impl fmt::Display for History {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(REPLY_WORD)?;
        self.points().try_for_each(|point| write!(out, " {} {}", point.id, point.offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;
    use crate::replication::ids::ReplicationIds;

    /// A server whose stream has a number for each byte.
    #[derive(Clone, Default)]
    struct Server {
        ids: ReplicationIds,
        stream: Vec<u64>,
    }

    impl Server {
        fn history(&self) -> History {
            self.ids.history(self.stream.len() as u64)
        }
    }

    #[test]
    fn the_branch_point_is_the_end_of_the_equal_bytes() {
        for seed in 0..300 {
            let mut rng = Rng::from_seed(seed);
            let mut servers = vec![Server::default()];
            for _ in 0..EARLIER_IDS_MAX {
                // A replica of a random server is promoted. Then both accept writes.
                let at = rng.below(servers.len() as u64) as usize;
                let mut promoted = servers[at].clone();
                promoted.ids.branch(promoted.stream.len() as u64);
                for server in [&mut servers[at], &mut promoted] {
                    server.stream.extend((0..rng.below(4)).map(|_| rng.next_u64()));
                }
                servers.push(promoted);
            }
            for (one, other) in servers.iter().flat_map(|one| servers.iter().map(move |other| (one, other))) {
                let sent = History::parse(other.history().to_string().as_bytes()).unwrap();
                assert_eq!(sent, other.history(), "seed {seed}");
                let point = one.history().branch_point(&sent).unwrap();
                let equal = one.stream.iter().zip(&other.stream).take_while(|(one, other)| one == other).count();
                assert_eq!(point.offset, equal as u64, "seed {seed}");
                let rewound = sent.up_to(StreamPoint { id: sent.end.id.clone(), offset: point.offset });
                assert!(rewound.points().all(|own| own.offset <= point.offset), "seed {seed}");
                assert_eq!(ReplicationIds::of_history(&sent.up_to(sent.end.clone())), other.ids, "seed {seed}");
                assert!(other.ids.end_of(point.id.as_bytes()) >= Some(point.offset), "seed {seed}");
            }
            assert_eq!(servers[0].history().branch_point(&Server::default().history()), None);
        }
    }

    #[test]
    fn a_changed_reply_is_refused_or_written_back() {
        let (a, b) = ("a".repeat(40), "b".repeat(40));
        let valid = format!("HISTORY {a} 7 {b} 900");
        for text in ["", "OK", "HISTORY", &format!("HISTORY {a}"), &format!("HISTORY {a} {}", u64::MAX)] {
            assert_eq!(History::parse(text.as_bytes()), None, "{text}");
        }
        for seed in 0..2000 {
            let (mut rng, mut bytes) = (Rng::from_seed(seed), valid.clone().into_bytes());
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] = rng.next_u64() as u8;
            if let Some(history) = History::parse(&bytes) {
                assert!(history.points().all(|point| is_replication_id(&point.id)), "seed {seed}");
                assert_eq!(History::parse(history.to_string().as_bytes()), Some(history), "seed {seed}");
            }
        }
    }

    #[test]
    fn only_writes_that_the_primary_will_never_have_are_lost() {
        let own = History { earlier: Vec::new(), end: StreamPoint { id: "a".into(), offset: 100 } };
        for (shared_offset, primary_id, was_primary, loss) in [
            (Some(100), "b", true, Loss::Nothing),
            (Some(90), "b", true, Loss::From(90)),
            (Some(90), "b", false, Loss::From(90)),
            (Some(90), "a", false, Loss::Nothing),
            (None, "b", true, Loss::Unknown),
            (None, "b", false, Loss::Nothing),
        ] {
            assert_eq!(own.loss(shared_offset, primary_id, was_primary), loss, "{shared_offset:?} {primary_id}");
        }
    }
}
