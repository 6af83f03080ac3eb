//! Where the requests of a session come from, and what follows from this.
//!
//! | origin | checked like a new request | a busy slot | a refused write in a transaction |
//! |---|---|---|---|
//! | a client | yes | delays the request | is undone |
//! | the primary | no | delays the request | is undone |
//! | a file | no | blocks the thread | fails the load |
//! | a move | only its slots and the memory | delays the request | fails the move |

use std::sync::Arc;

use super::ClientKind;
use super::session::{ReplyMode, Session};
use crate::base::pieces::Pieces;
use crate::engine::cluster::slot_imports::SlotImport;
use crate::types::peer::Product;

pub enum Origin {
    /// A client, or a task of this server that acts like a client.
    Client,
    /// A client of a test that has no connection, and so cannot send a request again.
    #[cfg(test)]
    WaitingClient,
    /// The primary of this replica. `relay_buffer` has its requests until they are relayed to the replicas of this
    /// server. A transaction is relayed when it is complete.
    Primary { relay_buffer: Box<Pieces> },
    /// A file that is being imported, or the commands of a rewind. They may run while the server is loading. `author`
    /// says which server has written the commands.
    File { author: Product },
    /// The source of an atomic move.
    Move(Arc<SlotImport>),
}

impl Origin {
    pub fn primary() -> Origin {
        Origin::Primary { relay_buffer: Box::default() }
    }
}

impl Session {
    #[inline]
    pub fn is_from_primary(&self) -> bool {
        matches!(self.origin, Origin::Primary { .. })
    }

    #[inline]
    pub fn is_from_file(&self) -> bool {
        matches!(self.origin, Origin::File { .. })
    }

    /// Returns the import, if the client is the source of an atomic move.
    #[inline]
    pub fn slot_import(&self) -> Option<&Arc<SlotImport>> {
        if let Origin::Move(import) = &self.origin { Some(import) } else { None }
    }

    /// Returns true if another server has already accepted the commands. The table above shows the remaining checks.
    #[inline]
    pub fn must_obey(&self) -> bool {
        matches!(self.origin, Origin::Primary { .. } | Origin::File { .. } | Origin::Move(_))
    }

    /// Returns true if the commands come from a file or from the primary. Unlike a move, these cannot be cancelled.
    #[inline]
    pub fn is_from_primary_or_file(&self) -> bool {
        matches!(self.origin, Origin::Primary { .. } | Origin::File { .. })
    }

    /// Returns true if the server cannot delay a request and run it again later. It then waits for locks without a limit.
    #[inline]
    pub fn cannot_be_delayed(&self) -> bool {
        match self.origin {
            Origin::Client | Origin::Primary { .. } | Origin::Move(_) => false,
            #[cfg(test)]
            Origin::WaitingClient => true,
            Origin::File { .. } => true,
        }
    }

    /// Makes the client the source of an atomic move.
    pub fn begin_import(&mut self, import: Arc<SlotImport>) {
        self.handle.become_link(ClientKind::MoveSource);
        (self.origin, self.reply_mode) = (Origin::Move(import), ReplyMode::Off);
    }

    /// If the client is the source of an atomic move, makes it an ordinary client and returns the import.
    pub fn take_import(&mut self) -> Option<Arc<SlotImport>> {
        let import = self.slot_import()?.clone();
        self.origin = Origin::Client;
        Some(import)
    }
}
