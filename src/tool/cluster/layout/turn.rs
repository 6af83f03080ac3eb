//! Lets one command at a time change the layout. Otherwise `create` could fill a shard that `shrink` empties.
//!
//! Each command keeps a named connection to its first listed node. The oldest such connection has the turn. So a
//! command that has crashed leaves nothing behind. Commands with different first nodes do not see each other.

use super::obstacle::Obstacle;
use crate::tool::cluster::Credentials;
use crate::tool::cluster::client::Client;
use crate::tool::cluster::view::REPORT_TIMEOUT;

const CLIENT_NAME: &str = "cairn-cluster-layout";

/// A place in the queue of the commands.
#[derive(Default)]
pub(super) struct Turn {
    client: Option<Client>,
}

impl Turn {
    /// Joins the queue if needed. Succeeds if this command is the first in it.
    pub fn take(&mut self, address: &str, credentials: &Credentials) -> Result<(), Obstacle> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => Client::connect_within(address, credentials, REPORT_TIMEOUT)?,
        };
        // The client may have replaced its connection, and a new connection has no name.
        client.run(&["CLIENT", "SETNAME", CLIENT_NAME])?;
        let own_id = Client::integer(&client.run(&["CLIENT", "ID"])?);
        let list = client.text(&["CLIENT", "LIST", "TYPE", "normal"])?;
        self.client = Some(client);
        if first_in_queue(&list) == own_id { Ok(()) } else { Err(Obstacle::OtherCommand) }
    }

    pub fn leave(&mut self) {
        self.client = None;
    }
}

/// Returns the lowest id of the named connections in a reply to CLIENT LIST.
fn first_in_queue(list: &str) -> Option<i64> {
    let named =
        list.lines().filter(|line| line.split(' ').any(|field| field.strip_prefix("name=") == Some(CLIENT_NAME)));
    named.filter_map(|line| line.strip_prefix("id=")?.split(' ').next()?.parse().ok()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_named_connection_is_first() {
        let list = format!("id=3 name= db=0\nid=12 name={CLIENT_NAME} db=0\nid=9 name={CLIENT_NAME} db=0\n");
        assert_eq!(first_in_queue(&list), Some(9));
        assert_eq!(first_in_queue(&format!("id=3 name={CLIENT_NAME}-2 lib-name={CLIENT_NAME}\n")), None);
    }
}
