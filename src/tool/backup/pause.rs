//! Keeps transactions across shards from writing while the shards of a backup fix their instants. So the backup has each
//! transaction whole or not at all. Other requests go on.

use crate::resp::Reply;
use crate::tool::cluster::Credentials;
use crate::tool::cluster::client::Client;
use crate::tool::error::ToolError;

const OPTION: [&str; 2] = ["REPLCONF", "pause-transactions"];

/// The connections to the primaries that pause. A pause ends with its connection.
#[derive(Default)]
pub(super) struct TransactionPause(Vec<Client>);

impl TransactionPause {
    /// The addresses must be in the order of their node ids, in which transactions also wait for their shards.
    pub fn begin<'a>(addresses: impl Iterator<Item = &'a str>, credentials: &Credentials) -> Result<Self, ToolError> {
        let mut clients = Vec::new();
        for address in addresses {
            let mut client = Client::connect(address, credentials)?;
            client.require_same_process()?;
            match client.run(&[OPTION[0], OPTION[1], "yes"]) {
                Ok(Reply::Status(_)) => clients.push(client),
                // The node has no such transactions. Redis does not know the option.
                Ok(_) => {}
                Err(error) if matches!(error.code(), "ERR" | "NOPERM") => {}
                Err(error) => return Err(error),
            }
        }
        Ok(TransactionPause(clients))
    }

    /// Returns true if the cluster can have transactions across shards.
    pub fn is_needed(&self) -> bool {
        !self.0.is_empty()
    }

    /// Fails if a node has ended its pause earlier.
    pub fn end(self) -> Result<(), ToolError> {
        self.0.into_iter().try_for_each(|mut client| client.run(&[OPTION[0], OPTION[1], "no"]).map(drop))
    }
}
