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
    /// The keys of one slot can be on two nodes.
    OpenSlot,
}

const ASKING: &[u8] = b"?";
const OPEN_SLOT: &[u8] = b"open";

impl Hint {
    pub fn encode(self) -> Vec<u8> {
        match self {
            Hint::None => Vec::new(),
            Hint::Node { id, is_asking } => [&id.as_bytes()[..], if is_asking { ASKING } else { b"" }].concat(),
            Hint::OpenSlot => OPEN_SLOT.to_vec(),
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> Hint {
        let (id, is_asking) = bytes.strip_suffix(ASKING).map_or((bytes, false), |id| (id, true));
        let other = if bytes == OPEN_SLOT { Hint::OpenSlot } else { Hint::None };
        NodeId::parse(id).map_or(other, |id| Hint::Node { id, is_asking })
    }
}
