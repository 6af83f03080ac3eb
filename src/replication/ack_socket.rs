//! The *ack socket*: a second connection on which a replica in a cluster sends its acknowledgements.
//!
//! If a killed process has unread input on a socket, or gets more, its kernel resets the connection and drops the unsent
//! output. Without input, the kernel sends all output and then closes the connection normally. So a replica with an ack
//! socket has each byte that its primary wrote, if it has read the stream to a normal close.
//!
//! ```text
//! second connection   replica: AUTH, if there is a password
//!                              REPLCONF ack-socket node-id
//!                     primary: +OK
//! first connection    replica: REPLCONF use-ack-socket 1     its last bytes on this connection
//! second connection   replica: REPLCONF ACK offset ...
//! ```
//! On each side, both sockets then belong to one client. So CLIENT LIST shows only one. If the replica cannot write to
//! its ack socket, it makes a new offer. A primary that still runs then closes the link.

use super::link_error::ReplyFault;
use super::replica::ReplicaInfo;
use crate::resp::write_command;

pub const OFFER_OPTION: &[u8] = b"ack-socket";
pub const SWITCH_OPTION: &[u8] = b"use-ack-socket";
pub const ACCEPTED_REPLY: &[u8] = b"+OK\r\n";
/// The error of a primary that has no link with the node id of the offer.
pub const UNKNOWN_LINK_ERROR: &str = "ERR No replica with this node id is connected";
/// Start of the reply of Redis and Valkey.
const UNSUPPORTED_REPLY: &[u8] = b"-ERR Unrecognized REPLCONF option";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OfferResult {
    Accepted,
    /// The primary has no ack sockets, so another offer is useless.
    Unsupported,
    /// The primary has refused the node id in the handshake, for example before its user got the permission. It cannot
    /// tell which node acknowledges the writes, so the replica needs a new link.
    UnknownLink,
}

/// The offer of a replica to use a new connection as its ack socket.
#[derive(Debug)]
pub struct Offer {
    missing_replies: usize,
}

impl Offer {
    /// Starts an offer. Also returns the commands to send. Returns `None` if cluster mode is off.
    pub fn start(info: &ReplicaInfo) -> Option<(Offer, Vec<u8>)> {
        let (node_id, auth, mut commands) = (info.node_id.as_ref()?, info.auth_words(), Vec::new());
        if let Some(words) = &auth {
            write_command(&mut commands, words);
        }
        write_command(&mut commands, &[b"REPLCONF", OFFER_OPTION, node_id.as_bytes()]);
        Some((Offer { missing_replies: 1 + usize::from(auth.is_some()) }, commands))
    }

    /// Processes a line from the primary, without its line end. Returns `None` if another line must follow.
    pub fn handle_line(&mut self, line: &[u8]) -> Result<Option<OfferResult>, ReplyFault> {
        assert!(self.missing_replies > 0, "the offer has ended");
        self.missing_replies -= 1;
        match line {
            b"+OK" => Ok((self.missing_replies == 0).then_some(OfferResult::Accepted)),
            _ if line.starts_with(UNSUPPORTED_REPLY) => Ok(Some(OfferResult::Unsupported)),
            [b'-', error @ ..] if error == UNKNOWN_LINK_ERROR.as_bytes() => Ok(Some(OfferResult::UnknownLink)),
            _ => Err(ReplyFault::AckSocket(String::from_utf8_lossy(line).into_owned())),
        }
    }
}

/// Returns the last command that a replica sends on its first connection.
pub fn switch_command() -> Vec<u8> {
    let mut command = Vec::new();
    write_command(&mut command, &[b"REPLCONF", SWITCH_OPTION, b"1"]);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offer_ends_with_its_last_reply_or_its_first_error() {
        assert!(Offer::start(&ReplicaInfo::default()).is_none());
        let replies = |password: Option<&str>, lines: &[&str]| {
            let info =
                ReplicaInfo { node_id: Some("id".into()), password: password.map(Into::into), ..Default::default() };
            let (mut offer, _) = Offer::start(&info).unwrap();
            lines.iter().map(|line| offer.handle_line(line.as_bytes())).collect::<Vec<_>>()
        };
        let accepted = || Ok(Some(OfferResult::Accepted));
        assert_eq!(replies(None, &["+OK"]), [accepted()]);
        assert_eq!(replies(Some("p"), &["+OK", "+OK"]), [Ok(None), accepted()]);
        assert_eq!(replies(Some("p"), &["-WRONGPASS"]), [Err(ReplyFault::AckSocket("-WRONGPASS".into()))]);
        let unknown = "-ERR Unrecognized REPLCONF option: ack-socket";
        assert_eq!(replies(None, &[unknown]), [Ok(Some(OfferResult::Unsupported))]);
    }
}
