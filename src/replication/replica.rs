//! The replica's side of the replication protocol: its handshake. `incoming_sync.rs` has the full sync.
//!
//! ```text
//! replica: PING
//! replica: AUTH, if there is a password
//!          REPLCONF listening-port, ip-address, capa, version, set-cluster-node-id
//!          CLUSTER MYID, in a cluster
//!          REPLCONF history own-history, if this server has a stream
//! replica: REPLCONF rdb-channel 0, if the primary does not know REPLCONF version
//! replica: CONFIG GET of the write defaults, if the primary is Redis 8
//! replica: REPLCONF write-defaults ?, if the primary is a Cairn whose stream can have writes of Redis 8
//! replica: INFO replication, if the primary does not know REPLCONF history
//! replica: PSYNC id offset [FAILOVER]
//! primary: +CONTINUE or +FULLRESYNC: see `psync.rs`
//! ```
//! For a rewind, PSYNC has the branch point instead of the end of the stream. The second connection of a rewind adds
//! `REPLCONF copy-slots bitmap`, and gets a slot copy as its full sync.
//!
//! The replies also show the author of the stream. Cairn names it in its reply to `capa`. Any other server that
//! accepts `version` is Valkey. Otherwise, a server that accepts `rdb-channel` is Redis 8, and a server that refuses it
//! is an older Redis. `rdb-channel 0` changes nothing on the primary.
//!
//! Each reply is one line, except the reply to INFO and the array of write defaults.
//! Empty lines only show that the primary is alive.

use std::collections::VecDeque;

use super::history::{History, StreamPoint};
use super::link_error::{LinkError, ReplyFault};
use super::primary_start::ReplicaHistory;
use super::psync::{Exactness, PsyncReply};
use super::replica_options::WRITE_DEFAULTS_OPTION;
use super::rewind::{Branch, RewindPlan};
use crate::base::number::parse_u64;
use crate::base::slot_set::SlotSet;
use crate::config::byte_string::ByteString;
use crate::config::write_defaults;
use crate::resp::write_command;
use crate::types::features::FeatureSet;
use crate::types::peer::Product;

const LINE_END_BYTES: usize = 2;
const NULL_LINE: &[u8] = b"$-1";
/// Valkey version that this replica announces. A Valkey primary sends hashes with field expiries only to replicas of
/// version 9 or later.
pub const VALKEY_VERSION: &str = "9.0.0";
/// Errors in reply to PING that do not end the handshake. The replica may have to log in first.
const IGNORED_PING_ERRORS: [&[u8]; 3] = [b"-NOAUTH", b"-NOPERM", b"-ERR operation not permitted"];

/// The data that a replica sends in the handshake.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaInfo {
    pub user: ByteString,
    pub password: Option<ByteString>,
    pub listening_port: u16,
    /// The address that INFO of the primary shows, if it is not the address of the connection.
    pub address: Option<String>,
    /// Cluster id of this node. A Valkey primary needs it to fail over to this replica at shutdown.
    pub node_id: Option<String>,
    /// Expected cluster id of the primary. The handshake checks it, because a new, empty node may now have the
    /// primary's address. A full sync from that node would erase the only copy of the data.
    pub primary_node_id: Option<String>,
    /// The replication ids that the replica knows, and the offset up to which it has the stream.
    pub history: History,
    /// True if this server has been a primary since its last sync.
    pub was_primary: bool,
    /// See [`ReplicaHistory::has_followed`].
    pub has_followed: bool,
    /// True if this server must learn the offset of the primary, to know when it has caught up.
    pub must_catch_up: bool,
    /// The new primary is still a replica, and PSYNC must promote it (command FAILOVER).
    pub must_promote_target: bool,
    /// Set if this connection is only for a copy of these slots.
    pub copy_slots: Option<Box<SlotSet>>,
}

impl ReplicaInfo {
    pub(super) fn auth_words(&self) -> Option<Vec<&[u8]>> {
        auth_words(&self.user, self.password.as_ref()?)
    }
}

/// Returns the command AUTH, or `None` if the password is empty. An empty user is the default user.
pub fn auth_words<'a>(user: &'a ByteString, password: &'a ByteString) -> Option<Vec<&'a [u8]>> {
    let words = [b"AUTH", user.as_bytes(), password.as_bytes()];
    (!password.is_empty()).then(|| words.into_iter().filter(|word| !word.is_empty()).collect())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HandshakeStep {
    Ping,
    Auth,
    /// Errors are ignored, because some primaries do not know all options.
    Replconf,
    Capabilities,
    Version,
    RdbChannel,
    /// The first line of an array. An error does not end the handshake, because the user may lack the permission.
    WriteDefaults,
    /// The length line of an element of this array.
    WriteDefaultLength,
    /// The content of this element.
    WriteDefaultWord,
    CopySlots,
    /// After an error, the replica tries INFO.
    History,
    /// Errors are ignored, because the user of the replica may not have the permission.
    Info,
    /// The first line of the reply to CLUSTER MYID. After an error, the primary is not identified.
    NodeIdLength,
    NodeId,
    Psync,
}

/// What the replica must do after a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HandshakeAction {
    /// Send these bytes, if there are any. Then read the next line.
    Send(Vec<u8>),
    /// Receive a full sync. The stream continues at `offset`. `shared_offset` tells how much of this
    /// server's stream the primary has. `None` means unknown.
    FullSync { replication_id: String, offset: u64, shared_offset: Option<u64>, exactness: Exactness },
    /// Continue the stream. The primary may have a new replication id.
    PartialSync { replication_id: Option<String> },
    /// This server has commands that the primary lacks. Send the result of [`Handshake::request_sync`].
    Diverged(Box<Branch>),
    /// The stream continues at the branch of the plan.
    Rewind { plan: Box<RewindPlan>, replication_id: String },
}

/// The next step on the second connection of a rewind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyAction {
    /// Send these bytes, if there are any. Then read the next line.
    Send(Vec<u8>),
    /// Receive the copy. It has the slots as they are at `position`.
    Receive { primary_history: History, position: StreamPoint },
}

/// The handshake of a replica, up to the reply to PSYNC.
#[derive(Debug)]
pub struct Handshake {
    info: ReplicaInfo,
    pending_steps: VecDeque<HandshakeStep>,
    /// Number of bytes of the reply to INFO that are not read yet. `primary_info` has its lines about ids.
    unread_info_bytes: usize,
    primary_info: Vec<String>,
    primary_history: Option<History>,
    /// Set if PSYNC has asked for the stream from the branch.
    rewind_plan: Option<Box<RewindPlan>>,
    /// True if the primary has sent the expected node id, or if none is expected.
    is_primary_identified: bool,
    primary: Product,
    /// The author that a Cairn primary has named. Any other primary counts as the author itself.
    named_author: Option<Product>,
    write_defaults: Result<Vec<Vec<u8>>, String>,
}

fn to_text(line: &[u8]) -> String {
    String::from_utf8_lossy(line).into_owned()
}

impl Handshake {
    /// Starts a handshake. Also returns the first command to send.
    pub fn start(info: ReplicaInfo) -> (Handshake, Vec<u8>) {
        let mut ping = Vec::new();
        write_command(&mut ping, &["PING"]);
        let pending_steps = VecDeque::from([HandshakeStep::Ping]);
        let is_primary_identified = info.primary_node_id.is_none();
        (
            Handshake {
                info,
                pending_steps,
                unread_info_bytes: 0,
                primary_info: Vec::new(),
                primary_history: None,
                rewind_plan: None,
                is_primary_identified,
                primary: Product::Unknown,
                named_author: None,
                write_defaults: Ok(Vec::new()),
            },
            ping,
        )
    }

    /// Returns false if the server has refused to tell its node id. The replication user may lack the permission, or the
    /// server is no node of a cluster. The caller must then check the id on the cluster bus before a full sync.
    pub fn is_primary_identified(&self) -> bool {
        self.is_primary_identified
    }

    /// Returns the product that has run the writes of the stream first.
    pub fn author(&self) -> Product {
        self.named_author.unwrap_or(self.primary)
    }

    /// Returns the write defaults for the stream, as pairs of name and value. The list is empty if none were sent.
    /// The error is the reply of a primary that has refused the question.
    pub fn write_defaults(&self) -> Result<&[Vec<u8>], &String> {
        self.write_defaults.as_deref()
    }

    /// Returns true if the primary is Redis, and its replication id is in the history of this replica. Then the known
    /// write defaults came from this Redis. Redis gets a new id at a restart or promotion.
    pub fn is_known_redis(&self, sync: &HandshakeAction) -> bool {
        let id = match sync {
            HandshakeAction::PartialSync { replication_id } => replication_id.as_ref(),
            HandshakeAction::FullSync { replication_id, .. } => Some(replication_id),
            HandshakeAction::Diverged(branch) => Some(&branch.primary_history.end.id),
            HandshakeAction::Rewind { plan, .. } => Some(&plan.branch.primary_history.end.id),
            HandshakeAction::Send(_) => return false,
        };
        self.primary != Product::Cairn && id.is_none_or(|id| self.info.history.end_of(id).is_some())
    }

    /// Returns the history that the primary had before PSYNC, or `None` if the primary has not sent it.
    pub fn primary_history(&self) -> Option<&History> {
        self.primary_history.as_ref()
    }

    /// Processes a line from the primary, without its line end. After an error the connection must be closed.
    pub fn handle_line(&mut self, line: &[u8]) -> Result<HandshakeAction, ReplyFault> {
        if self.unread_info_bytes > 0 {
            self.unread_info_bytes = self.unread_info_bytes.saturating_sub(line.len() + LINE_END_BYTES);
            if line.starts_with(b"master_repl") || line.starts_with(b"second_repl") {
                self.primary_info.push(to_text(line));
                self.primary_history = History::from_info(&self.primary_info);
            }
            return Ok(self.request_sync_if_due());
        }
        if line.is_empty() && self.pending_steps.front() != Some(&HandshakeStep::WriteDefaultWord) {
            return Ok(HandshakeAction::Send(Vec::new()));
        }
        let is_error = line.starts_with(b"-");
        let step = self.pending_steps.pop_front().ok_or(ReplyFault::Unrequested)?;
        match step {
            HandshakeStep::Ping if is_error && !IGNORED_PING_ERRORS.iter().any(|error| line.starts_with(error)) => {
                return Err(ReplyFault::Ping(to_text(line)));
            }
            HandshakeStep::Ping => return Ok(HandshakeAction::Send(self.info_commands())),
            HandshakeStep::Auth if is_error => return Err(ReplyFault::Auth(to_text(line))),
            HandshakeStep::NodeIdLength if line.starts_with(b"$") => {
                self.pending_steps.push_front(HandshakeStep::NodeId)
            }
            HandshakeStep::NodeId if self.info.primary_node_id != Some(to_text(line)) => {
                return Err(ReplyFault::OtherNode(to_text(line)));
            }
            HandshakeStep::NodeId => self.is_primary_identified = true,
            HandshakeStep::CopySlots if is_error => return Err(ReplyFault::NoSlotCopies(to_text(line))),
            HandshakeStep::Auth | HandshakeStep::Replconf | HandshakeStep::NodeIdLength | HandshakeStep::CopySlots => {}
            HandshakeStep::Capabilities => {
                let name = line.strip_prefix(b"+OK ");
                self.named_author = Product::ALL.into_iter().find(|author| name == Some(author.name().as_bytes()));
                self.primary = self.named_author.map_or(Product::Unknown, |_| Product::Cairn);
                // After a promotion, the stream of a Cairn still has the writes of its old primary.
                if matches!(self.named_author, Some(Product::Cairn | Product::Redis8)) {
                    return Ok(self.ask_for_write_defaults(&["REPLCONF", WRITE_DEFAULTS_OPTION, "?"]));
                }
            }
            HandshakeStep::Version if is_error => {
                let mut command = Vec::new();
                write_command(&mut command, &["REPLCONF", "rdb-channel", "0"]);
                self.pending_steps.push_back(HandshakeStep::RdbChannel);
                return Ok(HandshakeAction::Send(command));
            }
            HandshakeStep::Version if self.primary == Product::Cairn => {}
            HandshakeStep::Version => self.primary = Product::Valkey,
            HandshakeStep::RdbChannel if is_error => self.primary = Product::Redis7,
            HandshakeStep::RdbChannel => {
                self.primary = Product::Redis8;
                let names = write_defaults::directives().map(|directive| directive.name);
                return Ok(self.ask_for_write_defaults(&["CONFIG", "GET"].into_iter().chain(names).collect::<Vec<_>>()));
            }
            HandshakeStep::WriteDefaults if is_error => self.write_defaults = Err(to_text(line)),
            HandshakeStep::WriteDefaults => {
                let count = line.strip_prefix(b"*").and_then(parse_u64).unwrap_or(0);
                if count > 2 * write_defaults::directives().count() as u64 {
                    return Err(ReplyFault::Unrequested);
                }
                (0..count).for_each(|_| self.pending_steps.push_front(HandshakeStep::WriteDefaultLength));
            }
            HandshakeStep::WriteDefaultLength if line != NULL_LINE => {
                self.pending_steps.push_front(HandshakeStep::WriteDefaultWord)
            }
            HandshakeStep::WriteDefaultLength | HandshakeStep::WriteDefaultWord => {
                let word = if step == HandshakeStep::WriteDefaultWord { line } else { b"" };
                self.write_defaults.as_mut().expect("the reply is an array").push(word.to_vec());
            }
            HandshakeStep::History if is_error && self.info.copy_slots.is_none() => {
                let mut command = Vec::new();
                write_command(&mut command, &["INFO", "replication"]);
                self.pending_steps.push_back(HandshakeStep::Info);
                return Ok(HandshakeAction::Send(command));
            }
            HandshakeStep::History => self.primary_history = line.strip_prefix(b"+").and_then(History::parse),
            HandshakeStep::Info => {
                let length = line.strip_prefix(b"$").and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
                self.unread_info_bytes = length.map_or(0, |length: usize| length.saturating_add(LINE_END_BYTES));
            }
            HandshakeStep::Psync => return Ok(self.handle_psync_reply(PsyncReply::parse(&to_text(line))?)),
        }
        Ok(self.request_sync_if_due())
    }

    fn ask_for_write_defaults(&mut self, words: &[&str]) -> HandshakeAction {
        let mut command = Vec::new();
        write_command(&mut command, words);
        self.pending_steps.push_back(HandshakeStep::WriteDefaults);
        HandshakeAction::Send(command)
    }

    fn handle_psync_reply(&mut self, reply: PsyncReply<'_>) -> HandshakeAction {
        match (reply, self.rewind_plan.take()) {
            (PsyncReply::FullSync { replication_id: id, offset, exactness }, _) => {
                let shared_offset = self.shared_offset();
                HandshakeAction::FullSync { replication_id: id.to_owned(), offset, shared_offset, exactness }
            }
            (PsyncReply::Continue { replication_id: id }, None) => {
                HandshakeAction::PartialSync { replication_id: id.map(str::to_owned) }
            }
            (PsyncReply::Continue { replication_id: id }, Some(plan)) => {
                HandshakeAction::Rewind { replication_id: id.unwrap_or(&plan.branch.point.id).to_owned(), plan }
            }
        }
    }

    /// Returns the step after the last reply before PSYNC. Before that reply, there is nothing to send.
    fn request_sync_if_due(&mut self) -> HandshakeAction {
        if !self.pending_steps.is_empty() || self.unread_info_bytes > 0 {
            return HandshakeAction::Send(Vec::new());
        }
        match self.branch().filter(|_| self.info.copy_slots.is_none()) {
            Some(branch) => HandshakeAction::Diverged(Box::new(branch)),
            None => HandshakeAction::Send(self.request_sync(None)),
        }
    }

    /// Returns the command PSYNC. With a plan, it asks for the stream from the branch.
    pub fn request_sync(&mut self, plan: Option<RewindPlan>) -> Vec<u8> {
        let point = plan.as_ref().map_or(&self.info.history.end, |plan| &plan.branch.point);
        let next = (point.offset + 1).to_string();
        let words: &[&str] = match self.info.must_promote_target {
            _ if self.info.copy_slots.is_some() => &["PSYNC", "?", "-1"],
            true => &["PSYNC", &point.id, &next, "FAILOVER"],
            false => &["PSYNC", &point.id, &next],
        };
        let mut command = Vec::new();
        write_command(&mut command, words);
        self.pending_steps.push_back(HandshakeStep::Psync);
        self.rewind_plan = plan.map(Box::new);
        command
    }

    /// Like [`Handshake::handle_line`], for the second connection of a rewind. Fails unless the primary sends its
    /// history and offers an exact copy.
    pub fn handle_copy_line(&mut self, line: &[u8]) -> Result<CopyAction, LinkError> {
        match self.handle_line(line)? {
            HandshakeAction::Send(more) => Ok(CopyAction::Send(more)),
            HandshakeAction::FullSync { replication_id: id, offset, exactness: Exactness::Exact, .. } => {
                let primary_history = self.primary_history.clone().ok_or(LinkError::NoCopy)?;
                Ok(CopyAction::Receive { primary_history, position: StreamPoint { id, offset } })
            }
            _ => Err(LinkError::NoCopy),
        }
    }

    fn branch(&self) -> Option<Branch> {
        let (own, primary_history) = (&self.info.history, self.primary_history.clone()?);
        // The streams can be equal while the ids differ, for example after a promotion without writes. Then a rewind is
        // enough. But outside a cluster, operators use REPLICAOF NO ONE in this way to force a full sync.
        let wants_full_sync = self.info.was_primary && self.info.node_id.is_none();
        let has_other_id = |point: &StreamPoint| !wants_full_sync && point.id != own.end.id;
        let point =
            own.branch_point(&primary_history).filter(|point| point.offset < own.end.offset || has_other_id(point))?;
        Some(Branch { point, primary_history, has_slot_copies: self.primary_info.is_empty() })
    }

    /// Returns the offset up to which the primary has the stream of this server.
    fn shared_offset(&self) -> Option<u64> {
        Some(self.info.history.branch_point(self.primary_history.as_ref()?)?.offset)
    }

    fn info_commands(&mut self) -> Vec<u8> {
        let mut commands = Vec::new();
        if let Some(words) = self.info.auth_words() {
            write_command(&mut commands, &words);
            self.pending_steps.push_back(HandshakeStep::Auth);
        }
        let mut add = |step, words: &[&str]| {
            write_command(&mut commands, words);
            self.pending_steps.push_back(step);
        };
        let ReplicaInfo { listening_port, address, node_id, .. } = &self.info;
        add(HandshakeStep::Replconf, &["REPLCONF", "listening-port", &listening_port.to_string()]);
        if let Some(address) = address {
            add(HandshakeStep::Replconf, &["REPLCONF", "ip-address", address]);
        }
        let words = FeatureSet::OWN.iter().filter_map(|feature| feature.row().word).flat_map(|word| ["capa", word]);
        add(HandshakeStep::Capabilities, &["REPLCONF"].into_iter().chain(words).collect::<Vec<_>>());
        add(HandshakeStep::Version, &["REPLCONF", "version", VALKEY_VERSION]);
        if let Some(node_id) = node_id {
            add(HandshakeStep::Replconf, &["REPLCONF", "set-cluster-node-id", node_id]);
        }
        if self.info.primary_node_id.is_some() {
            add(HandshakeStep::NodeIdLength, &["CLUSTER", "MYID"]);
        }
        if self.info.history.end.offset > 0 || self.info.must_catch_up {
            let own = ReplicaHistory { history: self.info.history.clone(), has_followed: self.info.has_followed };
            add(HandshakeStep::History, &["REPLCONF", "history", &own.to_string()]);
        }
        if let Some(slots) = &self.info.copy_slots {
            let mut bitmap = Vec::new();
            slots.write_to(&mut bitmap);
            write_command(&mut commands, &[&b"REPLCONF"[..], b"copy-slots", &bitmap]);
            self.pending_steps.push_back(HandshakeStep::CopySlots);
        }
        commands
    }
}

/// Returns REPLCONF ACK. `durable_offset` is the offset that is on the disk, or 0 if this is unknown.
pub fn ack_command(offset: u64, durable_offset: u64) -> Vec<u8> {
    let words = ["REPLCONF", "ACK", &offset.to_string(), "FACK", &durable_offset.to_string()];
    let mut command = Vec::new();
    write_command(&mut command, if durable_offset == 0 { &words[..3] } else { &words });
    command
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::ids::ReplicationIds;

    const ID: &str = "0123456789abcdef0123456789abcdef01234567";

    fn replica_info() -> ReplicaInfo {
        replica_at(ID, 0)
    }

    fn replica_at(id: &str, offset: u64) -> ReplicaInfo {
        let history = ReplicationIds::of_primary(id).history(offset);
        ReplicaInfo { listening_port: 7001, history, ..ReplicaInfo::default() }
    }

    fn words(commands: &[u8]) -> String {
        let text = String::from_utf8_lossy(commands);
        let words = text.split("\r\n").filter(|line| !line.is_empty() && !line.starts_with(['*', '$']));
        words.collect::<Vec<_>>().join(" ")
    }

    /// Returns the commands that the replica sends after each line. Errors are in brackets.
    fn run_handshake(info: ReplicaInfo, lines: &[&str]) -> Vec<String> {
        let (mut handshake, first) = Handshake::start(info);
        let mut sent = vec![words(&first)];
        sent.extend(lines.iter().map(|line| match handshake.handle_line(line.as_bytes()) {
            Ok(HandshakeAction::Send(commands)) => words(&commands),
            Ok(HandshakeAction::FullSync { replication_id: id, offset, shared_offset: None, .. }) => {
                format!("full sync {id} {offset}")
            }
            Ok(HandshakeAction::FullSync { shared_offset: Some(offset), .. }) => format!("full sync, shared {offset}"),
            Ok(HandshakeAction::PartialSync { replication_id: id }) => format!("continue {id:?}"),
            Ok(HandshakeAction::Diverged(branch)) => {
                // Rewinds only to the offset 100.
                let plan = RewindPlan::new(*branch, 0, Default::default(), &SlotSet::default()).ok();
                words(&handshake.request_sync(plan.filter(|plan| plan.branch.point.offset == 100)))
            }
            Ok(HandshakeAction::Rewind { replication_id: id, .. }) => format!("rewind {id}"),
            Err(error) => format!("[{error}]"),
        }));
        sent
    }

    #[test]
    fn a_handshake_ends_with_a_full_or_partial_sync() {
        let info_commands = "REPLCONF listening-port 7001 REPLCONF capa cairn-json capa cairn-search capa cairn-vector-sets capa cairn-sketches capa cairn-time-series capa eof capa psync2 capa cairn-slot-copy capa cairn-transactions REPLCONF version 9.0.0";
        let psync = format!("PSYNC {ID} 1");
        let full = format!("+FULLRESYNC {ID} 7");
        assert_eq!(
            run_handshake(replica_info(), &["+PONG", "+OK", "+OK", "-ERR what", "-ERR what", "", &full]),
            ["PING", info_commands, "", "", "REPLCONF rdb-channel 0", &psync, "", &format!("full sync {ID} 7")]
        );
        let with_password = ReplicaInfo {
            user: "u".into(),
            password: Some("p".into()),
            address: Some("host".into()),
            node_id: Some("id".into()),
            ..replica_info()
        };
        let sent = run_handshake(
            with_password,
            &["-NOAUTH Authentication required.", "+OK", "+OK", "+OK", "+OK", "+OK", "+OK", "+CONTINUE"],
        );
        assert!(sent[1].starts_with("AUTH u p REPLCONF listening-port 7001 REPLCONF ip-address host "), "{}", sent[1]);
        assert!(sent[1].ends_with(" REPLCONF set-cluster-node-id id"), "{}", sent[1]);
        assert_eq!(&sent[2..], ["", "", "", "", "", &psync, "continue None"]);
        let sent = run_handshake(replica_info(), &["+PONG", "+OK", "+OK", "+OK", &format!("+CONTINUE {ID}")]);
        assert_eq!(sent[5], format!("continue {:?}", Some(ID)));
    }

    #[test]
    fn the_replies_show_the_author_of_the_stream() {
        for (replies, expected) in [
            (&["+OK cairn", "+OK"][..], Product::Cairn),
            (&["+OK redis7", "+OK"], Product::Redis7),
            (&["+OK", "+OK"], Product::Valkey),
            (&["+OK", "-ERR what", "+OK", "*0"], Product::Redis8),
            (&["+OK", "-ERR what", "-ERR what"], Product::Redis7),
        ] {
            let (mut handshake, _) = Handshake::start(replica_info());
            for line in [&["+PONG", "+OK"], replies, &["+CONTINUE"]].concat() {
                handshake.handle_line(line.as_bytes()).unwrap();
            }
            assert_eq!(handshake.author(), expected, "{replies:?}");
        }
    }

    #[test]
    fn a_stream_of_redis_8_comes_with_its_write_defaults() {
        let array = ["*4", "$20", "ts-compaction-policy", "$0", "", "$15", "bf-initial-size", "$1", "7"];
        let words = ["ts-compaction-policy", "", "bf-initial-size", "7"];
        for (replies, question, answer, expected) in [
            (&["+OK", "-ERR what", "+OK"][..], "CONFIG GET bf-error-rate ", &array[..], Some(&words[..])),
            (&["+OK", "-ERR what", "+OK"], "CONFIG GET bf-error-rate ", &["-NOPERM no"], None),
            (&["+OK redis8", "+OK"], "REPLCONF write-defaults ?", &array, Some(&words)),
            (&["+OK cairn", "+OK"], "REPLCONF write-defaults ?", &array, Some(&words)),
        ] {
            let lines = [&["+PONG", "+OK"], replies, answer].concat();
            let sent = run_handshake(replica_info(), &lines);
            assert!(sent.iter().any(|command| command.starts_with(question)), "{sent:?}");
            assert_eq!(sent.iter().position(|command| command.starts_with("PSYNC")), Some(lines.len()), "{sent:?}");
            let (mut handshake, _) = Handshake::start(replica_info());
            lines.iter().for_each(|line| drop(handshake.handle_line(line.as_bytes()).unwrap()));
            let found = handshake.write_defaults().ok().map(|found| found.join(&b' '));
            assert_eq!(found, expected.map(|words| words.join(" ").into_bytes()));
        }
    }

    #[test]
    fn the_primary_reports_how_much_it_has_of_the_own_stream() {
        let id = |letter: &str| letter.repeat(40);
        let last = |own: &str, info: &[&str]| {
            let full = format!("+FULLRESYNC {ID} 7");
            let lines = [&["+PONG", "+OK", "+OK", "+OK"], info, &[full.as_str()]].concat();
            let sent = run_handshake(replica_at(&id(own), 999), &lines);
            assert!(sent[1].ends_with(&format!(" REPLCONF history HISTORY {} 999", id(own))), "{}", sent[1]);
            assert_eq!(sent[5] == "INFO replication", info[0].starts_with('-'));
            assert_eq!(sent[sent.len() - 2], format!("PSYNC {} 1000", id(own)));
            assert_eq!(sent.iter().filter(|commands| commands.starts_with("PSYNC")).count(), 1);
            sent[sent.len() - 1].clone()
        };
        let lines = [
            "# Replication".to_owned(),
            format!("master_replid:{}", id("b")),
            format!("master_replid2:{}", id("a")),
            "master_repl_offset:500".to_owned(),
            "second_repl_offset:301".to_owned(),
        ];
        let header = format!("${}", lines.iter().map(|line| line.len() + 2).sum::<usize>());
        let mut reply = vec!["-ERR Unrecognized REPLCONF option: history", header.as_str()];
        reply.extend(lines.iter().map(String::as_str));
        reply.push("");
        assert_eq!(last("a", &reply), "full sync, shared 300");
        assert_eq!(last("b", &reply), "full sync, shared 500");
        assert_eq!(last("a", &[&format!("+HISTORY {} 200 {} 500", id("a"), id("b"))]), "full sync, shared 200");
        for (own, reply) in [("c", &reply[..]), ("a", &["-ERR no", "-NOPERM no"]), ("a", &["+OK"])] {
            assert_eq!(last(own, reply), format!("full sync {ID} 7"));
        }
    }

    #[test]
    fn a_rewind_continues_at_the_branch_and_asks_for_slots() {
        let new_id = "b".repeat(40);
        let (history, continues) = (format!("+HISTORY {ID} 100 {new_id} 500"), format!("+CONTINUE {new_id}"));
        let start = ["+PONG", "+OK", "+OK", "+OK", &history];
        let sent = run_handshake(replica_at(ID, 999), &[&start[..], &[&continues]].concat());
        assert_eq!(sent[5..], [format!("PSYNC {ID} 101"), format!("rewind {new_id}")]);
        let for_copy = ReplicaInfo { copy_slots: Some(Box::default()), ..replica_at(ID, 999) };
        assert_eq!(run_handshake(for_copy.clone(), &[&start[..], &["+OK"]].concat())[6], "PSYNC ? -1");
        assert!(run_handshake(for_copy, &[&start[..], &["-ERR no"]].concat())[6].starts_with('['));
    }

    #[test]
    fn invalid_replies_end_the_handshake() {
        let last = |info, lines: &[&str]| run_handshake(info, lines).pop().unwrap();
        assert_eq!(last(replica_info(), &["-ERR no"]), "[Error reply to PING from primary: '-ERR no']");
        let with_password = ReplicaInfo { password: Some("p".into()), ..replica_info() };
        assert_eq!(last(with_password, &["+PONG", "-WRONGPASS no"]), "[Unable to AUTH to MASTER: -WRONGPASS no]");
        for line in
            ["+FULLRESYNC x 1", "+FULLRESYNC", "-NOMASTERLINK no", "-ERR unknown command", "hello", "+FULLRESYNC 1"]
        {
            assert!(last(replica_info(), &["+PONG", "+OK", "+OK", "+OK", line]).starts_with('['), "{line}");
        }
    }
}
