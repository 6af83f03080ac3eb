//! The messages on a link between a forwarder and a primary. All numbers are little-endian.
//!
//! ```text
//! 0  u64  channel      8  u32  length of the body      12  u8  kind      13  the body
//! ```
//! A text in a body is a u32 length and its bytes. The last field of a body has no length.

use std::net::SocketAddr;

const HEAD_BYTES: usize = 13;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame<'f> {
    /// To the primary.
    Open(Opening<'f>),
    /// Requests or replies.
    Data(&'f [u8]),
    /// To the primary: the client has closed its sending side.
    EndOfInput,
    /// The sender forgets the channel.
    Close,
    /// To the primary: the client has taken this many more bytes.
    Credit(u64),
    /// To the forwarder.
    Progress(Progress<'f>),
    /// The forwarder sends it ten times a second, and the primary sends it back. It belongs to no channel.
    Ping,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Opening<'f> {
    pub peer: SocketAddr,
    pub local: SocketAddr,
    pub has_tls: bool,
    /// For a shard session, the id of its client. Otherwise 0.
    pub routed_id: u64,
    /// The replication id and the offset after the last write of the client. The id is empty if there is none.
    pub last_write: (&'f [u8], u64),
    /// See `execution::session_state`.
    pub state: &'f [u8],
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress<'f> {
    /// Number of input bytes that the primary has taken from the channel.
    pub read_bytes: u64,
    /// Number of input bytes that the forwarder need not keep.
    pub run_bytes: u64,
    pub status: SessionStatus,
    /// As in [`Opening`], but an empty id means that the id is unchanged.
    pub last_write: (&'f [u8], u64),
    /// Empty if it is unchanged. A shard session has no state of its own. When it leaves, this is a `routing::Hint`.
    pub state: &'f [u8],
    /// Only with [`SessionStatus::Left`]: requests that come before the input that the forwarder keeps. For a shard
    /// session, the form in which its blocked command must run again.
    pub unrun: &'f [u8],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionStatus {
    /// The session cannot continue elsewhere now.
    Busy,
    /// All output for `run_bytes` was sent, and the state belongs to this point.
    Settled,
    /// Like `Settled`, and this node runs no further request of the channel.
    Left,
    /// The client must be closed without its remaining output.
    Killed,
    /// Like `Busy`, and the shard session has published a message.
    Published,
}

impl SessionStatus {
    /// In the order of their numbers.
    const ALL: [SessionStatus; 5] = [Self::Busy, Self::Settled, Self::Left, Self::Killed, Self::Published];
}

#[derive(Debug, PartialEq, Eq)]
pub struct InvalidFrame;

impl<'f> Frame<'f> {
    #[inline]
    pub fn write(&self, channel: u64, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&[0; HEAD_BYTES]);
        let kind = match self {
            Frame::Open(Opening { peer, local, has_tls, routed_id, last_write, state }) => {
                [peer, local].iter().for_each(|address| put_text(out, address.to_string().as_bytes()));
                out.push(u8::from(*has_tls));
                out.extend_from_slice(&routed_id.to_le_bytes());
                put_write(out, *last_write);
                out.extend_from_slice(state);
                0
            }
            Frame::Data(bytes) => {
                out.extend_from_slice(bytes);
                1
            }
            Frame::EndOfInput => 2,
            Frame::Close => 3,
            Frame::Credit(bytes) => {
                out.extend_from_slice(&bytes.to_le_bytes());
                4
            }
            Frame::Progress(Progress { read_bytes, run_bytes, status, last_write, state, unrun }) => {
                [read_bytes, run_bytes].iter().for_each(|bytes| out.extend_from_slice(&bytes.to_le_bytes()));
                out.push(*status as u8);
                put_write(out, *last_write);
                put_text(out, state);
                out.extend_from_slice(unrun);
                5
            }
            Frame::Ping => 6,
        };
        let length = u32::try_from(out.len() - start - HEAD_BYTES).expect("the caller limits the body");
        out[start..start + 8].copy_from_slice(&channel.to_le_bytes());
        out[start + 8..start + 12].copy_from_slice(&length.to_le_bytes());
        out[start + 12] = kind;
    }

    /// Takes the first frame from `input`, with its channel. Returns `None` if the frame is incomplete.
    #[inline]
    pub fn read(input: &mut &'f [u8]) -> Result<Option<(u64, Frame<'f>)>, InvalidFrame> {
        let mut fields = Fields(input);
        let (Some(channel), Some(length), Some([kind])) = (fields.number(), fields.length(), fields.array()) else {
            return Ok(None);
        };
        let Some((body, rest)) = fields.0.split_at_checked(length) else { return Ok(None) };
        *input = rest;
        Frame::read_body(kind, Fields(body)).map(|frame| Some((channel, frame))).ok_or(InvalidFrame)
    }

    #[inline]
    fn read_body(kind: u8, mut body: Fields<'f>) -> Option<Frame<'f>> {
        Some(match kind {
            0 => {
                let (peer, local, has_tls) = (body.address()?, body.address()?, body.array()? == [1]);
                let (routed_id, last_write) = (body.number()?, (body.text()?, body.number()?));
                Frame::Open(Opening { peer, local, has_tls, routed_id, last_write, state: body.0 })
            }
            1 => Frame::Data(body.0),
            2 => Frame::EndOfInput,
            3 => Frame::Close,
            4 => Frame::Credit(body.number()?),
            5 => {
                let (read_bytes, run_bytes, [status]) = (body.number()?, body.number()?, body.array()?);
                let status = *SessionStatus::ALL.get(usize::from(status))?;
                let (last_write, state) = ((body.text()?, body.number()?), body.text()?);
                Frame::Progress(Progress { read_bytes, run_bytes, status, last_write, state, unrun: body.0 })
            }
            6 => Frame::Ping,
            _ => return None,
        })
    }
}

fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    out.extend_from_slice(&(text.len() as u32).to_le_bytes());
    out.extend_from_slice(text);
}

fn put_write(out: &mut Vec<u8>, (id, offset): (&[u8], u64)) {
    put_text(out, id);
    out.extend_from_slice(&offset.to_le_bytes());
}

/// Reads fields one after another. Each method returns `None` if too few bytes are left.
struct Fields<'f>(&'f [u8]);

impl<'f> Fields<'f> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*array)
    }

    fn number(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    fn length(&mut self) -> Option<usize> {
        self.array().map(|bytes| u32::from_le_bytes(bytes) as usize)
    }

    fn text(&mut self) -> Option<&'f [u8]> {
        let length = self.length()?;
        self.0.split_off(..length)
    }

    fn address(&mut self) -> Option<SocketAddr> {
        str::from_utf8(self.text()?).ok()?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    fn random_frame<'f>(rng: &mut Rng, bytes: &'f [u8]) -> Frame<'f> {
        let [id, state, unrun] = [(); 3].map(|()| &bytes[..rng.below(bytes.len() as u64) as usize]);
        let (last_write, status) = ((id, rng.next_u64()), SessionStatus::ALL[rng.below(5) as usize]);
        let [peer, local] = ["10.0.0.1:5", "[::1]:6379"].map(|address| address.parse().unwrap());
        match rng.below(7) {
            0 => Frame::Open(Opening { peer, local, has_tls: rng.below(2) == 0, routed_id: 7, last_write, state }),
            1 => Frame::Data(state),
            2 => Frame::EndOfInput,
            3 => Frame::Close,
            4 => Frame::Credit(rng.next_u64()),
            5 => {
                Frame::Progress(Progress { read_bytes: 9, run_bytes: rng.next_u64(), status, last_write, state, unrun })
            }
            _ => Frame::Ping,
        }
    }

    #[test]
    fn frames_survive_a_round_trip_and_damage_is_no_panic() {
        let mut rng = Rng::from_seed(1);
        let noise: Vec<u8> = (0..50).map(|_| rng.next_u64() as u8).collect();
        for _ in 0..2000 {
            let (channel, frame, mut bytes) = (rng.next_u64(), random_frame(&mut rng, &noise), Vec::new());
            frame.write(channel, &mut bytes);
            let (at, mut input) = (rng.below(bytes.len() as u64) as usize, &bytes[..]);
            assert_eq!((Frame::read(&mut input), input), (Ok(Some((channel, frame))), &[][..]));
            let mut start = &bytes[..at];
            assert_eq!((Frame::read(&mut start), start.len()), (Ok(None), at));
            bytes[at] = rng.next_u64() as u8;
            let _ = Frame::read(&mut &bytes[..]);
        }
    }
}
