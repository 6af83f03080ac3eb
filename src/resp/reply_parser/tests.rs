//! Random replies against the encoder of redis-protocol, in random pieces.

use redis_protocol::resp2::encode::encode;
use redis_protocol::resp2::types::{OwnedFrame, Resp2Frame};

use super::*;
use crate::base::random::{self, Rng};

const NO_LIMITS: ReplyLimits = ReplyLimits::uncut(u64::MAX, u64::MAX);

fn seeded() -> Rng {
    let seed = std::env::var("CAIRN_TEST_SEED").map_or_else(|_| random::entropy_u64(), |seed| seed.parse().unwrap());
    println!("CAIRN_TEST_SEED={seed}");
    Rng::from_seed(seed)
}

fn random_bytes(rng: &mut Rng, alphabet: &[u8]) -> Vec<u8> {
    (0..rng.below(40)).map(|_| alphabet[rng.below(alphabet.len() as u64) as usize]).collect()
}

fn random_reply(rng: &mut Rng, depth: u64) -> (OwnedFrame, Reply) {
    let (line, text) = (random_bytes(rng, b"a1 $*"), random_bytes(rng, b"1$*\r\n\xff"));
    let number = rng.next_u64() as i32 as i64;
    match rng.below(if depth == 0 { 5 } else { 8 }) {
        0 => (OwnedFrame::Null, Reply::Null),
        1 => (OwnedFrame::Integer(number), Reply::Integer(number)),
        2 => (OwnedFrame::SimpleString(line.clone()), Reply::Status(line)),
        3 => (OwnedFrame::Error(String::from_utf8(line.clone()).unwrap()), Reply::Error(line)),
        4 => (OwnedFrame::BulkString(text.clone()), Reply::Text(text)),
        _ => {
            let (frames, items) = (0..rng.below(5)).map(|_| random_reply(rng, depth - 1)).unzip();
            (OwnedFrame::Array(frames), Reply::Array(items))
        }
    }
}

fn random_replies(rng: &mut Rng) -> (Vec<u8>, Vec<Reply>) {
    let (frames, replies): (Vec<_>, _) = (0..3).map(|_| random_reply(rng, 3)).unzip();
    let encoded = frames.iter().flat_map(|frame| {
        let mut bytes = vec![0; frame.encode_len(false) + 32];
        let length = encode(&mut bytes, frame, false).unwrap();
        bytes.into_iter().take(length)
    });
    (encoded.collect(), replies)
}

/// Returns the complete replies, and the error that follows them.
fn parse(bytes: &[u8], piece_bytes: usize, limits: ReplyLimits) -> (Vec<Reply>, Option<ParseError>) {
    let (mut parser, mut replies) = (ReplyParser::new(limits), Vec::new());
    for mut piece in bytes.chunks(piece_bytes) {
        loop {
            match parser.parse(&mut piece) {
                Ok(Some(reply)) => replies.push(reply),
                // No byte is left to be read again. So the time is linear.
                Ok(None) => break assert!(piece.is_empty()),
                Err(error) => return (replies, Some(error)),
            }
        }
    }
    (replies, None)
}

#[test]
fn replies_are_read_back_however_they_arrive() {
    let rng = &mut seeded();
    for _ in 0..1000 {
        let (bytes, replies) = random_replies(rng);
        assert_eq!(parse(&bytes, 1 + rng.below(50) as usize, NO_LIMITS), (replies, None));
    }
}

#[test]
fn damage_and_limits_have_the_same_result_for_all_pieces() {
    let rng = &mut seeded();
    for _ in 0..3000 {
        let (mut bytes, _) = random_replies(rng);
        let at = rng.below(bytes.len() as u64) as usize;
        bytes[at] = b"-19$*\r\nx"[rng.below(8) as usize];
        let limits = ReplyLimits { bytes: rng.below(999), values: rng.below(60), text_bytes: |kept| 30 - kept.min(20) };
        assert_eq!(parse(&bytes, 1 + rng.below(9) as usize, limits), parse(&bytes, usize::MAX, limits));
    }
}

#[test]
fn limits_are_exact_and_announced_lengths_take_no_memory() {
    let count = |bytes: &str, limits| parse(bytes.as_bytes(), 99, limits).0.len();
    let limited = |(bytes, values)| count("*2\r\n:1\r\n$1\r\na\r\n", ReplyLimits::uncut(bytes, values));
    assert_eq!([(15, 3), (14, 3), (15, 2)].map(limited), [1, 0, 0]);
    assert_eq!([64, 65].map(|depth| count(&("*1\r\n".repeat(depth) + ":1\r\n"), NO_LIMITS)), [1, 0]);
    assert_eq!(parse(format!("*{0}\r\n${0}\r\nabc", u64::MAX).as_bytes(), 99, NO_LIMITS), (Vec::new(), None));
}

#[test]
fn an_error_may_have_any_byte_and_a_text_must_end_at_its_length() {
    let error = Reply::Error(b"ERR \xff".to_vec());
    assert_eq!(error.error(), Some("ERR "));
    assert_eq!(parse(b"-ERR \xff\r\n$1\r\nab\r\n", 99, NO_LIMITS), (vec![error], Some(ParseError::Invalid)));
}
