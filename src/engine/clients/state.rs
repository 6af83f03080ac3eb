//! The state of a connection, from its start to its end. Any thread can change it.

use std::sync::atomic::{AtomicU8, Ordering};

/// A connection only moves to a later state, and can skip states.
///
/// | state | begins | runs requests | sends output | takes data while blocked |
/// |---|---|---|---|---|
/// | `Open` | | yes | yes | yes |
/// | `Draining` | the peer accepts no output | those that have arrived | no | no |
/// | `Closing` | QUIT, a protocol error, the end of the input | no | the rest | no |
/// | `Killed` | CLIENT KILL, a limit, a timeout | no | no | no |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientState {
    Open,
    Draining,
    Closing,
    Killed,
}

#[derive(Default)]
pub(super) struct AtomicState(AtomicU8);

impl AtomicState {
    #[inline]
    pub fn load(&self) -> ClientState {
        match self.0.load(Ordering::Acquire) {
            0 => ClientState::Open,
            1 => ClientState::Draining,
            2 => ClientState::Closing,
            _ => ClientState::Killed,
        }
    }

    /// Moves to `state`, unless the connection has a later state.
    pub fn advance(&self, state: ClientState) {
        self.0.fetch_max(state as u8, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_never_returns_to_an_earlier_state() {
        let state = AtomicState::default();
        for next in [ClientState::Open, ClientState::Draining, ClientState::Closing, ClientState::Killed] {
            state.advance(next);
            state.advance(ClientState::Open);
            assert_eq!(state.load(), next);
        }
    }
}
