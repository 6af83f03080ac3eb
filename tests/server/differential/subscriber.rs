//! Connections that subscribe to channels. Replies are compared at once. Messages are compared at the end of a
//! sequence, because they do not arrive from both servers at the same moment.

use std::time::Duration;

use super::{Pair, Servers, format_command};
use crate::support::{Deadline, Protocol, Reply, encode_command, escape};

/// Longest delay of a message.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// Argument of the PING that is sent after every command. Its reply shows that all replies to the command have arrived.
const END: &[u8] = b"the end of the replies";

pub struct Subscriber {
    pair: Pair,
    /// Messages from the tested server and from the oracle.
    messages: [Vec<Reply>; 2],
}

impl Subscriber {
    pub fn new(servers: &Servers, protocol: Protocol) -> Subscriber {
        Subscriber { pair: servers.connect(protocol), messages: Default::default() }
    }

    /// Sends a command to both servers. Returns a report if the replies differ.
    pub fn compare(&mut self, command: &[Vec<u8>]) -> Option<String> {
        let request = [encode_command(command), encode_command(&[b"PING", END])].concat();
        self.pair.tested.send(&request);
        self.pair.oracle.send(&request);
        let resets = command.len() == 1 && command[0].eq_ignore_ascii_case(b"RESET");
        let mut replies: [Vec<Reply>; 2] = Default::default();
        for (side, client) in [&mut self.pair.tested, &mut self.pair.oracle].into_iter().enumerate() {
            loop {
                let reply = client.reply();
                if resets && matches!(reply, Reply::Status(_)) {
                    client.set_protocol(Protocol::Resp2);
                }
                match reply {
                    reply if is_end(&reply) => break,
                    reply if is_message(&reply) => self.messages[side].push(reply),
                    reply => replies[side].push(reply),
                }
            }
        }
        let [tested, oracle] = replies;
        let is_same = tested == oracle
            || (unsubscribes_from_all(command) && sorted_columns(&tested) == sorted_columns(&oracle))
            || (command[0].eq_ignore_ascii_case(b"PUBSUB") && sorted_texts(&tested) == sorted_texts(&oracle));
        (!is_same).then(|| format!("{}\n    tested {tested:?}\n    oracle {oracle:?}", format_command(command)))
    }

    /// Ends all subscriptions. Returns a report if the two servers sent different messages.
    pub fn finish(&mut self) -> Option<String> {
        let mut deadline = Deadline::after(DELAY_MAX);
        while self.messages[0].len() != self.messages[1].len() && !deadline.has_passed() {
            self.compare(&[b"PING".to_vec()]);
        }
        self.compare(&[b"RESET".to_vec()]);
        // If several patterns match a message, the order of its copies is not defined.
        let [tested, oracle] = [0, 1].map(|side| sorted_texts(&self.messages[side]));
        (tested != oracle).then(|| format!("messages\n    tested {tested:?}\n    oracle {oracle:?}"))
    }
}

fn is_end(reply: &Reply) -> bool {
    match reply {
        Reply::Bulk(bytes) => bytes == END,
        Reply::Array(items) => matches!(&items[..], [_, Reply::Bulk(bytes)] if bytes == END),
        _ => false,
    }
}

fn is_message(reply: &Reply) -> bool {
    match reply {
        Reply::Array(items) | Reply::Push(items) => {
            matches!(&items[..], [Reply::Bulk(kind), ..] if kind.ends_with(b"message"))
        }
        _ => false,
    }
}

/// Returns true if the command ends all subscriptions. The order of the channels in its replies is not defined.
fn unsubscribes_from_all(command: &[Vec<u8>]) -> bool {
    command.len() == 1 && command[0].to_ascii_uppercase().ends_with(b"UNSUBSCRIBE")
}

/// Returns the first items of all replies, the second ones and the third ones. Each of the three lists is sorted.
fn sorted_columns(replies: &[Reply]) -> Vec<Vec<String>> {
    let column = |index: usize| {
        let mut items: Vec<String> = replies
            .iter()
            .filter(|reply| matches!(reply, Reply::Array(_) | Reply::Push(_)))
            .map(|reply| format!("{:?}", reply.items().get(index)))
            .collect();
        items.sort();
        items
    };
    (0..3).map(column).collect()
}

/// Returns the replies as sorted texts. The items of arrays are sorted, too, except in messages.
fn sorted_texts(replies: &[Reply]) -> Vec<String> {
    let mut texts: Vec<String> = replies
        .iter()
        .map(|reply| match reply {
            Reply::Array(items) if !is_message(reply) => {
                let mut items: Vec<String> = items.iter().map(|item| format!("{item:?}")).collect();
                items.sort();
                items.join(" ")
            }
            Reply::Array(items) | Reply::Push(items) => {
                items.iter().map(|item| escape(item.bytes())).collect::<Vec<_>>().join(" ")
            }
            other => format!("{other:?}"),
        })
        .collect();
    texts.sort();
    texts
}
