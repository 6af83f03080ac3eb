//! Lets one command at a time change the layout, and keeps `create` from filling a shard that `shrink` empties.
//!
//! Each command keeps a named connection to each listed node. So a command that has crashed leaves nothing behind, and
//! the restart of a node hides no command.
//!
//! - A `create` that sees a `shrink` fails, because its list may have the nodes that `shrink` removes.
//! - A `shrink` waits until each `create` has ended. So no `create` misses a short `shrink`.
//! - Among equal commands, the oldest connection to the node with the lowest address has the turn.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use parking_lot::Mutex;

use super::arguments::LayoutArguments;
use super::obstacle::Obstacle;
use crate::tool::cluster::Credentials;
use crate::tool::cluster::client::{Client, in_parallel};
use crate::tool::cluster::view::REPORT_TIMEOUT;
use crate::tool::error::ToolError;

/// Time between two renewals of the names. The shortest `timeout` of a server is one second.
const RENEWAL_PERIOD: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LayoutCommand {
    Create,
    Shrink,
}

impl LayoutCommand {
    fn client_name(self) -> &'static str {
        match self {
            LayoutCommand::Create => "cairn-cluster-create",
            LayoutCommand::Shrink => "cairn-cluster-shrink",
        }
    }

    /// Returns the lowest id of the connections of this command in a reply to CLIENT LIST.
    fn oldest(self, list: &str) -> Option<i64> {
        let is_named = |field: &str| field.strip_prefix("name=") == Some(self.client_name());
        let named = list.lines().filter(|line| line.split(' ').any(is_named));
        named.filter_map(|line| line.strip_prefix("id=")?.split(' ').next()?.parse().ok()).min()
    }

    /// `lists` has the clients of some nodes, in the order of their addresses.
    fn require_turn(self, lists: &[ClientList]) -> Result<(), Obstacle> {
        let runs = |command: LayoutCommand| lists.iter().any(|list| command.oldest(&list.text).is_some());
        match self {
            LayoutCommand::Create if runs(LayoutCommand::Shrink) => Err(Obstacle::Shrinking),
            LayoutCommand::Shrink if runs(LayoutCommand::Create) => Err(Obstacle::OtherCommand),
            _ if lists.first().is_some_and(|list| self.oldest(&list.text) == list.own_id) => Ok(()),
            _ => Err(Obstacle::OtherCommand),
        }
    }
}

/// The replies of a node to CLIENT ID and CLIENT LIST.
struct ClientList {
    own_id: Option<i64>,
    text: String,
}

/// The named connection to one listed node.
struct Link<'a> {
    address: &'a str,
    client: Mutex<Option<Client>>,
}

impl Link<'_> {
    /// Connects if needed. Also call it for an open link, because its client may have replaced its connection.
    fn set_name(&self, name: &str, credentials: &Credentials) -> Result<(), ToolError> {
        let mut place = self.client.lock();
        let connect = || Client::connect_within(self.address, credentials, REPORT_TIMEOUT);
        let mut client = place.take().map_or_else(connect, Ok)?;
        client.run(&["CLIENT", "SETNAME", name])?;
        *place = Some(client);
        Ok(())
    }

    /// Returns `None` if the last call of [`Link::set_name`] has failed.
    fn read_clients(&self) -> Option<Result<ClientList, ToolError>> {
        self.client.lock().as_mut().map(|client| {
            let own_id = client.run(&["CLIENT", "ID"])?.integer();
            Ok(ClientList { own_id, text: client.text(&["CLIENT", "LIST", "TYPE", "normal"])? })
        })
    }
}

/// A place in the queue of the commands.
pub(super) struct Turn<'a> {
    command: LayoutCommand,
    credentials: &'a Credentials,
    /// Sorted by address, so that the order of the command line does not matter.
    links: Vec<Link<'a>>,
}

impl<'a> Turn<'a> {
    pub fn new(command: LayoutCommand, arguments: &'a LayoutArguments) -> Turn<'a> {
        let addresses = arguments.shards.iter().flat_map(|shard| &shard.0);
        let mut links: Vec<_> = addresses.map(|address| Link { address, client: Mutex::new(None) }).collect();
        links.sort_by_key(|link| link.address);
        Turn { command, credentials: &arguments.credentials, links }
    }

    /// Succeeds if this command may change the cluster now. Adds the command to the queue if it is not there yet.
    pub fn take(&self) -> Result<(), Obstacle> {
        // If no node answers, this returns the first error.
        self.set_names().into_iter().reduce(|one, other| if other.is_ok() { other } else { one }).transpose()?;
        // CLIENT LIST is slow with many clients. Only `shrink` must ask all nodes, because it must miss no `create`.
        let count = if self.command == LayoutCommand::Shrink { self.links.len() } else { 1 };
        let lists = self.links.iter().filter_map(Link::read_clients).take(count);
        self.command.require_turn(&lists.collect::<Result<Vec<_>, _>>()?)
    }

    /// Runs `work`, and renews the names meanwhile. During long moves, a node can restart or close idle connections.
    pub fn keep_during<T>(&self, work: impl FnOnce() -> T) -> T {
        std::thread::scope(|scope| {
            // Dropping the sender ends the thread.
            let (_sender, receiver) = mpsc::channel::<()>();
            scope.spawn(move || {
                while receiver.recv_timeout(RENEWAL_PERIOD) == Err(RecvTimeoutError::Timeout) {
                    self.set_names();
                }
            });
            work()
        })
    }

    fn set_names(&self) -> Vec<Result<(), ToolError>> {
        in_parallel(&self.links, |link| link.set_name(self.command.client_name(), self.credentials))
    }
}

impl Drop for Turn<'_> {
    /// Removes the names. The next command of a script could ask before a node notices the closed connection.
    fn drop(&mut self) {
        in_parallel(&self.links, |link| {
            link.client.lock().as_mut().map(|client| client.run(&["CLIENT", "SETNAME", ""]))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::LayoutCommand::{Create, Shrink};
    use super::*;

    fn seen_by(own_id: i64, text: &str) -> ClientList {
        ClientList { own_id: Some(own_id), text: text.into() }
    }

    #[test]
    fn shrink_waits_for_a_create_that_only_a_later_node_knows() {
        let first = "id=1 name=cairn-cluster-shrink\n";
        assert_eq!(Shrink.require_turn(&[seen_by(1, first), seen_by(1, first)]), Ok(()));
        let later = format!("{first}id=2 name=cairn-cluster-create\n");
        assert_eq!(Shrink.require_turn(&[seen_by(1, first), seen_by(1, &later)]), Err(Obstacle::OtherCommand));
    }

    #[test]
    fn the_oldest_of_equal_commands_has_the_turn() {
        for command in [Create, Shrink] {
            let name = command.client_name();
            let list = format!("id=3 name={name}-2 lib-name={name}\nid=12 name={name} db=0\nid=9 name={name} db=0\n");
            assert_eq!(command.require_turn(&[seen_by(9, &list)]), Ok(()));
            assert_eq!(command.require_turn(&[seen_by(12, &list)]), Err(Obstacle::OtherCommand));
        }
    }

    #[test]
    fn create_ends_and_shrink_waits_in_either_order() {
        for (create, shrink) in [(1, 2), (2, 1)] {
            let list = format!("id={create} name=cairn-cluster-create\nid={shrink} name=cairn-cluster-shrink\n");
            assert_eq!(Create.require_turn(&[seen_by(create, &list)]), Err(Obstacle::Shrinking));
            assert_eq!(Shrink.require_turn(&[seen_by(shrink, &list)]), Err(Obstacle::OtherCommand));
        }
    }
}
