//! Sends commands, and reads their replies within limits of time and size.
//!
//! So no reply can keep a request running or fill the memory. The caller closes the connection after a stop, and the
//! server then ends a blocked command or a subscription, and frees the rest of the reply.

use std::time::Duration;

use serde_json::{Value, json};

use super::byte_string;
use crate::net::client::{Connection, Fault, block_on, within};
use crate::resp::reply_parser::ReplyParser;
use crate::resp::{Reply, ReplyLimits};
use crate::tool::cluster::client::Client;
use crate::tool::error::ToolError;

/// Time limit for all replies of one exchange.
const EXCHANGE_TIME: Duration = Duration::from_secs(5);
/// An exchange stops after this amount, which includes the skipped parts of long texts.
const RECEIVED_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// An exchange keeps this part of a text. `page/commands.js` has the same number.
const TEXT_BYTES_MAX: usize = 64 * 1024;
/// After an exchange has kept this amount, it keeps only [`SHORT_TEXT_BYTES_MAX`] of each further text.
const KEPT_BYTES_MAX: usize = 2 * 1024 * 1024;
const SHORT_TEXT_BYTES_MAX: usize = 256;
const VALUES_MAX: u64 = 10_000;
/// Replaces [`VALUES_MAX`] for COMMAND DOCS, which describes all commands.
const DOCS_VALUES_MAX: u64 = 150_000;

/// The replies that the caller expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    OneForEach,
    /// Any number of replies, as after SUBSCRIBE or MONITOR.
    Messages,
    CommandDocs,
}

pub(super) struct Replies {
    pub items: Vec<Reply>,
    /// If this is set, replies can be missing, and the last one can be incomplete.
    pub stop: Option<Fault>,
}

/// Returns the name that the page has for the reason of a stop.
pub(super) fn stop_name(fault: &Fault) -> &'static str {
    match fault {
        Fault::TooLarge => "size",
        _ if fault.is_timeout() => "time",
        Fault::Invalid | Fault::ExpectsTls | Fault::ExpectsHttp => "invalid",
        Fault::Connect(_) | Fault::Write(_) | Fault::Read(_) | Fault::Closed | Fault::Refused(_) => "closed",
    }
}

/// Afterwards, use `client` only for further exchanges, and only if the replies have no stop.
pub(super) fn exchange<W: AsRef<[u8]>>(
    client: &mut Client,
    commands: &[impl AsRef<[W]>],
    expected: Expected,
) -> Result<Replies, ToolError> {
    client.send_all(commands)?;
    let values_max = if expected == Expected::CommandDocs { DOCS_VALUES_MAX } else { VALUES_MAX };
    let expects_more = |items: &[Reply]| {
        let last_reply = items[..commands.len().min(items.len())].last();
        items.len() < commands.len() || expected == Expected::Messages && last_reply.and_then(Reply::error).is_none()
    };
    Ok(read_replies(&mut client.connection, values_max, expects_more))
}

fn read_replies(connection: &mut Connection, values: u64, expects_more: impl Fn(&[Reply]) -> bool) -> Replies {
    let text_bytes = |kept_bytes| if kept_bytes < KEPT_BYTES_MAX { TEXT_BYTES_MAX } else { SHORT_TEXT_BYTES_MAX };
    let (mut parser, mut items) =
        (ReplyParser::new(ReplyLimits { bytes: RECEIVED_BYTES_MAX, values, text_bytes }), vec![]);
    let reading = async {
        while expects_more(&items) {
            items.push(connection.read_with(&mut parser, Duration::MAX).await?);
        }
        Ok(())
    };
    let stop = block_on(async { within(EXCHANGE_TIME, "no reply", reading).await.map_err(Fault::Read)? }).err();
    items.extend(parser.into_partial());
    Replies { items, stop }
}

/// Returns the type `Reply` of `page/types.d.ts`.
pub(super) fn reply_to_json(reply: &Reply) -> Value {
    match reply {
        Reply::Null => Value::Null,
        // A number of JavaScript has only 53 bits.
        Reply::Integer(number) => json!({ "integer": number.to_string() }),
        Reply::Status(text) => json!({ "status": byte_string::to_json(text) }),
        Reply::Error(text) => json!({ "error": byte_string::to_json(text) }),
        Reply::Text(text) => byte_string::to_json(text),
        Reply::Array(items) => items.iter().map(reply_to_json).collect(),
        Reply::CutText(text) => {
            let mut parts = json!({ "start": byte_string::to_json(&text.start), "length": text.length });
            // With the digest, the page notices each change of the text.
            if let Some(sha1) = &text.sha1 {
                parts["sha1"] = sha1.as_str().into();
            }
            parts
        }
        Reply::Omitted(count) => json!({ "omitted": count }),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::UnixStream;

    use super::*;
    use crate::base::sha1;

    /// Returns the first `count` replies of a server that sends `bytes`, and then closes its connection.
    fn read(bytes: impl AsRef<[u8]>, count: usize, values_max: u64) -> (Value, Option<&'static str>) {
        let ((near, mut far), bytes) = (UnixStream::pair().unwrap(), bytes.as_ref().to_vec());
        let server = std::thread::spawn(move || drop(far.write_all(&bytes)));
        let mut client = Client::in_process("test", near).unwrap();
        let Replies { items, stop } = read_replies(&mut client.connection, values_max, |items| items.len() < count);
        drop(client);
        server.join().unwrap();
        (items.iter().map(reply_to_json).collect(), stop.as_ref().map(stop_name))
    }

    fn text(length: usize) -> String {
        format!("${length}\r\n{}\r\n", "x".repeat(length))
    }

    #[test]
    fn each_kind_of_reply_is_read() {
        let bytes = b"+OK\r\n-ERR no\r\n*4\r\n:9223372036854775807\r\n$-1\r\n$3\r\n\xff\r\n\r\n*0\r\n*-1\r\n";
        let array = json!([{ "integer": "9223372036854775807" }, null, "\u{ff}\r\n", []]);
        assert_eq!(read(bytes, 4, 100), (json!([{ "status": "OK" }, { "error": "ERR no" }, array, null]), None));
    }

    #[test]
    fn a_long_text_or_line_is_cut_and_the_next_reply_is_read() {
        let (replies, stop) = read(format!("{}-{}\r\n:1\r\n", text(100_000), "e".repeat(100_000)), 3, 100);
        let sha1 = sha1::hex(&[b'x'; 100_000]);
        assert_eq!(replies[0], json!({ "start": "x".repeat(TEXT_BYTES_MAX), "length": 100_000, "sha1": sha1 }));
        assert_eq!(read(&text(100_000)[..90_000], 1, 1).0[0].get("sha1"), None);
        assert_eq!(replies[1]["error"], "e".repeat(TEXT_BYTES_MAX - 1));
        assert_eq!((&replies[2], stop), (&json!({ "integer": "1" }), None));
    }

    #[test]
    fn later_texts_are_short_after_many_long_texts() {
        let (replies, _) = read(text(TEXT_BYTES_MAX).repeat(40), 40, 100);
        assert_eq!(replies[0], "x".repeat(TEXT_BYTES_MAX));
        assert_eq!(replies[39]["start"], "x".repeat(SHORT_TEXT_BYTES_MAX));
    }

    #[test]
    fn the_reader_stops_at_its_limits() {
        let bytes = format!("*1000000000000\r\n{}", text(1).repeat(5));
        assert_eq!(read(bytes, 2, 3), (json!([["x", "x", { "omitted": 999_999_999_998u64 }]]), Some("size")));
        assert_eq!(read("*1\r\n".repeat(100_000), 1, u64::MAX).1, Some("size"));
    }

    #[test]
    fn the_reader_stops_at_bad_or_missing_bytes() {
        for bytes in ["%1\r\n", "\r\n", ":x\r\n", "+OK\n"] {
            assert_eq!(read(bytes, 1, 9), (json!([]), Some("invalid")), "{bytes}");
        }
        for bytes in ["", "+O", "$5\r\nab"] {
            assert_eq!(read(bytes, 1, 9), (json!([]), Some("closed")), "{bytes}");
        }
    }
}
