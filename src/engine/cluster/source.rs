//! The primary of a group can follow a server outside of its cluster, the *source*. `cairn cluster move-in` uses this.
//!
//! For the other nodes, it stays the primary, and passes on the stream. It refuses writes, and does not serve
//! `standalone-port`. The source is a shared value, so the group goes on after a failover or a restart.

use crate::base::number::parse_u64;
use crate::cluster::shared::{Kind, Name};
use crate::config::byte_string::ByteString;
use crate::engine::Engine;
use crate::replication::link_to_primary::PrimaryAddress;
use crate::resp::parser::parse_arrays;
use crate::resp::write_command;

#[derive(Clone)]
pub struct Source {
    pub address: PrimaryAddress,
    pub user: ByteString,
    pub password: Option<ByteString>,
}

impl Source {
    /// Reads the words `host port [[user] password]`.
    pub fn from_words(words: &[&[u8]]) -> Option<Source> {
        let text = |word: &[u8]| String::from_utf8_lossy(word).into_owned();
        let (host, port, user, password) = match *words {
            [host, port] => (host, port, &b""[..], None),
            [host, port, password] => (host, port, &b""[..], Some(password)),
            [host, port, user, password] => (host, port, user, Some(password)),
            _ => return None,
        };
        let address = PrimaryAddress { host: text(host), port: u16::try_from(parse_u64(port)?).ok()? };
        let (user, password) = (text(user).as_str().into(), password.map(|password| text(password).as_str().into()));
        Some(Source { address, user, password })
    }

    /// Returns the words as a RESP array.
    pub fn encode(&self) -> Vec<u8> {
        let (port, mut bytes) = (self.address.port.to_string(), Vec::new());
        let login = self.password.iter().flat_map(|password| [self.user.as_bytes(), password.as_bytes()]);
        let words: Vec<&[u8]> = [self.address.host.as_bytes(), port.as_bytes()].into_iter().chain(login).collect();
        write_command(&mut bytes, &words);
        bytes
    }
}

impl Engine {
    /// Returns the source that this node follows.
    pub fn source(&self) -> Option<Source> {
        self.cluster.source.lock().clone()
    }

    /// Returns the source that the primary of this group must follow.
    pub(super) fn source_of_group(&self) -> Option<Source> {
        let value = self.cluster.shared.lock().values.get(&Name::new(Kind::Source, ""))?.value.clone()?;
        Source::from_words(parse_arrays(&value)?.first()?).filter(|_| self.cluster.has_all_slots())
    }

    /// The caller must hold the global lock exclusively.
    pub fn follow_source(&self, source: Source) {
        let address = source.address.clone();
        *self.cluster.source.lock() = Some(source);
        tracing::warn!("This primary takes the data of {}:{}, and refuses writes.", address.host, address.port);
        self.become_replica_of(address);
    }

    /// Called after each change of the role.
    pub(in crate::engine) fn forget_source_unless(&self, primary: Option<&PrimaryAddress>) {
        self.cluster.source.lock().take_if(|source| Some(&source.address) != primary);
    }
}
