//! The reasons why an attempt of a replica to sync with its primary fails. The server log and `master_link_error` in
//! INFO show their texts.

use std::{fmt, io};

use super::incoming_sync::SyncError;
use super::rewind::RewindError;
use super::sync_retry::SyncFault;

/// A line of the primary that ends the attempt. Each `String` is the text of this line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplyFault {
    /// The primary has sent a line while the replica expected no reply.
    Unrequested,
    Ping(String),
    Auth(String),
    /// The server at the address of the primary is another node of the cluster.
    OtherNode(String),
    NoSlotCopies(String),
    /// The primary refuses PSYNC, but may accept it later without a change of the configuration.
    NotReady(String),
    InvalidFullSync(String),
    Psync(String),
    /// The line does not begin a data set.
    NoDataSet(String),
    /// The primary refuses the ack socket.
    AckSocket(String),
}

impl fmt::Display for ReplyFault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReplyFault::Unrequested => out.write_str("the primary sent an unexpected line"),
            ReplyFault::Ping(line) => write!(out, "Error reply to PING from primary: '{line}'"),
            ReplyFault::Auth(line) => write!(out, "Unable to AUTH to MASTER: {line}"),
            ReplyFault::OtherNode(line) => write!(out, "another node has this address now: {line}"),
            ReplyFault::NoSlotCopies(line) => write!(out, "no slots are copied: {line}"),
            ReplyFault::NotReady(line) => write!(out, "the primary cannot start replication now: {line}"),
            ReplyFault::InvalidFullSync(line) => write!(out, "the primary sent an invalid +FULLRESYNC: {line}"),
            ReplyFault::Psync(line) => write!(out, "Unexpected reply to PSYNC from primary: {line}"),
            ReplyFault::NoDataSet(line) => write!(out, "expected the data set of the primary, but received: {line}"),
            ReplyFault::AckSocket(line) => write!(out, "the primary refuses it: {line}"),
        }
    }
}

#[derive(Debug)]
pub enum LinkError {
    /// There was a newer REPLICAOF.
    Outdated,
    ShuttingDown,

    // The handshake.
    Connect(io::Error),
    ConnectTimeout,
    Send(io::Error),
    SendTimeout,
    Read(io::Error),
    ReplyTimeout,
    /// The connection has closed inside a line, or the line is too long.
    BrokenLine,
    Reply(ReplyFault),
    /// The server has not confirmed its node id, and the primary does not answer on the cluster bus.
    NotIdentified,

    // A full sync.
    SyncClosed,
    SyncTimeout,
    /// The primary has sent a full sync that this server cannot use.
    Load(SyncError),

    // A rewind.
    Closed,
    Silent,
    NoCopy,
    Rewind(Box<RewindError>),

    /// Any other error of a socket.
    Socket(io::Error),
}

impl LinkError {
    /// Returns the fault if a full sync could not be stored or loaded. Such a fault delays the next attempt.
    pub fn sync_fault(&self) -> Option<SyncFault> {
        if let LinkError::Load(error) = self { error.fault() } else { None }
    }
}

impl From<ReplyFault> for LinkError {
    fn from(fault: ReplyFault) -> LinkError {
        LinkError::Reply(fault)
    }
}

impl fmt::Display for LinkError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LinkError::Outdated => out.write_str("the primary was changed meanwhile"),
            LinkError::ShuttingDown => out.write_str("the server is shutting down"),
            LinkError::Connect(error) => write!(out, "Unable to connect: {error}"),
            LinkError::ConnectTimeout => out.write_str("Timeout connecting"),
            LinkError::Send(error) => write!(out, "Error sending: {error}"),
            LinkError::SendTimeout => out.write_str("Timeout sending"),
            LinkError::Read(error) => write!(out, "Error reading: {error}"),
            LinkError::ReplyTimeout => out.write_str("Timeout waiting for a reply"),
            LinkError::BrokenLine => out.write_str("the connection was closed, or a line is too long"),
            LinkError::Reply(fault) => fault.fmt(out),
            LinkError::NotIdentified => out.write_str(
                "the primary does not answer on the cluster bus, so another server may have this address now",
            ),
            LinkError::SyncClosed => out.write_str("the connection was closed during the full sync"),
            LinkError::SyncTimeout => out.write_str("Timeout receiving the full sync"),
            LinkError::Load(error) => error.fmt(out),
            LinkError::Closed => out.write_str("the primary has closed the connection"),
            LinkError::Silent => out.write_str("the primary has sent nothing for repl-timeout seconds"),
            LinkError::NoCopy => out.write_str("the primary does not send a copy"),
            LinkError::Rewind(error) => write!(out, "The rewind has failed, because {error}"),
            LinkError::Socket(error) => error.fmt(out),
        }
    }
}

impl std::error::Error for LinkError {}
