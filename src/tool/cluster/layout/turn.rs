//! Lets one command at a time change the layout, and keeps `create` from filling a shard that `shrink` empties.
//!
//! Each command keeps a named connection to its first listed node. So a command that has crashed leaves nothing behind.
//! Commands with different first nodes do not see each other.
//!
//! - A `create` that sees a `shrink` fails, because its list may have the nodes that `shrink` removes.
//! - A `shrink` waits until each `create` has ended. So no `create` misses a short `shrink`.
//! - Among equal commands, the oldest connection has the turn.

use super::obstacle::Obstacle;
use crate::tool::cluster::Credentials;
use crate::tool::cluster::client::Client;
use crate::tool::cluster::view::REPORT_TIMEOUT;

#[derive(Clone, Copy, PartialEq, Eq)]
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

    fn require_turn(self, own_id: Option<i64>, list: &str) -> Result<(), Obstacle> {
        match (self, LayoutCommand::Create.oldest(list), LayoutCommand::Shrink.oldest(list)) {
            (LayoutCommand::Create, _, Some(_)) => Err(Obstacle::Shrinking),
            (LayoutCommand::Create, oldest, None) | (LayoutCommand::Shrink, None, oldest) if oldest == own_id => Ok(()),
            _ => Err(Obstacle::OtherCommand),
        }
    }
}

/// A place in the queue of the commands.
pub(super) struct Turn {
    command: LayoutCommand,
    client: Option<Client>,
}

impl Turn {
    pub fn new(command: LayoutCommand) -> Turn {
        Turn { command, client: None }
    }

    /// Succeeds if this command may change the cluster now. Adds the command to the queue if it is not there yet.
    pub fn take(&mut self, address: &str, credentials: &Credentials) -> Result<(), Obstacle> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => Client::connect_within(address, credentials, REPORT_TIMEOUT)?,
        };
        // The client may have replaced its connection, and a new connection has no name.
        client.run(&["CLIENT", "SETNAME", self.command.client_name()])?;
        let own_id = Client::integer(&client.run(&["CLIENT", "ID"])?);
        let list = client.text(&["CLIENT", "LIST", "TYPE", "normal"])?;
        self.client = Some(client);
        self.command.require_turn(own_id, &list)
    }
}

impl Drop for Turn {
    /// Removes the name. The next command of a script could ask before the node notices the closed connection.
    fn drop(&mut self) {
        if let Some(client) = &mut self.client {
            let _ = client.run(&["CLIENT", "SETNAME", ""]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LayoutCommand::{Create, Shrink};
    use super::*;

    #[test]
    fn the_oldest_of_equal_commands_has_the_turn() {
        for command in [Create, Shrink] {
            let name = command.client_name();
            let list = format!("id=3 name={name}-2 lib-name={name}\nid=12 name={name} db=0\nid=9 name={name} db=0\n");
            assert_eq!(command.require_turn(Some(9), &list), Ok(()));
            assert_eq!(command.require_turn(Some(12), &list), Err(Obstacle::OtherCommand));
        }
    }

    #[test]
    fn create_ends_and_shrink_waits_in_either_order() {
        for (create, shrink) in [(1, 2), (2, 1)] {
            let list = format!("id={create} name=cairn-cluster-create\nid={shrink} name=cairn-cluster-shrink\n");
            assert_eq!(Create.require_turn(Some(create), &list), Err(Obstacle::Shrinking));
            assert_eq!(Shrink.require_turn(Some(shrink), &list), Err(Obstacle::OtherCommand));
        }
    }
}
