//! Fuzz target: the parser for the replies of other servers.
//!
//! For every input and all limits:
//! - Nothing panics, and the parser takes all bytes before it asks for more.
//! - The replies and the error do not depend on the pieces in which the bytes arrive.
//! - The replies have at most as many values as the limit allows.
#![no_main]

use cairn::resp::reply_parser::{ParseError, ReplyParser};
use cairn::resp::{Reply, ReplyLimits};
use libfuzzer_sys::fuzz_target;

/// Returns the complete replies, the error that follows them, and the incomplete reply.
fn parse(input: &[u8], piece_bytes: usize, limits: ReplyLimits) -> (Vec<Reply>, Option<ParseError>, Option<Reply>) {
    let (mut parser, mut replies) = (ReplyParser::new(limits), Vec::new());
    let outcome = input.chunks(piece_bytes).try_for_each(|mut piece| {
        while let Some(reply) = parser.parse(&mut piece)? {
            replies.push(reply);
        }
        assert!(piece.is_empty());
        Ok(())
    });
    (replies, outcome.err(), parser.into_partial())
}

fn value_count(reply: &Reply) -> u64 {
    u64::from(!matches!(reply, Reply::Omitted(_))) + reply.items().iter().map(value_count).sum::<u64>()
}

fuzz_target!(|data: &[u8]| {
    let &[piece_bytes, bytes, values, ref input @ ..] = data else { return };
    let mut limits = ReplyLimits::uncut(u64::from(bytes) * 16, values.into());
    if bytes % 2 == 0 {
        limits.text_bytes = |kept_bytes| if kept_bytes < 64 { 32 } else { 8 };
    }
    let (whole, in_pieces) = (parse(input, usize::MAX, limits), parse(input, usize::from(piece_bytes) + 1, limits));
    assert_eq!((&whole.0, whole.1), (&in_pieces.0, in_pieces.1));
    // After invalid bytes, the incomplete reply can lack the piece that has them.
    assert!(whole.2 == in_pieces.2 || whole.1 == Some(ParseError::Invalid));
    assert!(whole.0.iter().chain(&whole.2).map(value_count).sum::<u64>() <= limits.values);
});
