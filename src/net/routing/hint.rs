//! What a shard session tells its router when it ends before a request.

use crate::cluster::NodeId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hint {
    None,
    /// This node can run the request.
    Node {
        id: NodeId,
        is_asking: bool,
    },
    /// A slot is moving, so the request may need two nodes.
    MovingSlot,
}

const ASKING: &[u8] = b"?";
const MOVING_SLOT: &[u8] = b"moving";

impl Hint {
    pub fn encode(self) -> Vec<u8> {
        match self {
            Hint::None => Vec::new(),
            Hint::Node { id, is_asking } => [&id.as_bytes()[..], if is_asking { ASKING } else { b"" }].concat(),
            Hint::MovingSlot => MOVING_SLOT.to_vec(),
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> Hint {
        let (id, is_asking) = bytes.strip_suffix(ASKING).map_or((bytes, false), |id| (id, true));
        let other = if bytes == MOVING_SLOT { Hint::MovingSlot } else { Hint::None };
        NodeId::parse(id).map_or(other, |id| Hint::Node { id, is_asking })
    }
}
