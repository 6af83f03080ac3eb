//! Why a command has no reply.

use std::{fmt, io};

use crate::resp::Reply;

#[derive(Debug)]
pub enum ClientError {
    /// Connecting or the login has failed. So the server has got no command of the caller.
    NotSent(Fault),
    /// The server may have run the commands, or may run them later. The caller must close the connection.
    ResultUnknown(Fault),
}

/// After a timeout, the kind of an `io::Error` is `TimedOut`.
#[derive(Debug)]
pub enum Fault {
    Connect(io::Error),
    Write(io::Error),
    Read(io::Error),
    Closed,
    ExpectsTls,
    ExpectsHttp,
    Invalid,
    TooLarge,
    /// The error reply to a command that must succeed.
    Refused(String),
}

impl ClientError {
    pub fn not_connected(error: io::Error) -> ClientError {
        ClientError::NotSent(Fault::Connect(error))
    }
}

impl Fault {
    /// Returns the fault for a reply that is not the expected one.
    pub fn unexpected(reply: &Reply) -> Fault {
        let Reply::Error(text) = reply else { return Fault::Invalid };
        Fault::Refused(String::from_utf8_lossy(text).into_owned())
    }

    pub fn is_timeout(&self) -> bool {
        let (Fault::Connect(error) | Fault::Write(error) | Fault::Read(error)) = self else { return false };
        error.kind() == io::ErrorKind::TimedOut
    }
}

impl From<ClientError> for Fault {
    fn from((ClientError::NotSent(fault) | ClientError::ResultUnknown(fault)): ClientError) -> Fault {
        fault
    }
}

impl From<ClientError> for io::Error {
    fn from(error: ClientError) -> io::Error {
        io::Error::other(Fault::from(error).to_string())
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Fault::Connect(error) | Fault::Write(error) | Fault::Read(error) => return error.fmt(out),
            Fault::Closed => "the connection was closed",
            Fault::ExpectsTls => "It expects TLS. Set tls-replication to yes",
            Fault::ExpectsHttp | Fault::Invalid => "Its reply is invalid",
            Fault::TooLarge => "Its reply is too large",
            Fault::Refused(text) => text,
        })
    }
}
