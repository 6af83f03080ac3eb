//! Tells the user about the keys that a server has evicted while a command of the tool gave it keys.

use super::client::Client;
use crate::tool::error::ToolError;
use crate::tool::plural::counted;

/// The value of `evicted_keys` before the work.
pub struct Evictions(u64);

impl Evictions {
    pub fn read(client: &mut Client) -> Result<Evictions, ToolError> {
        Ok(Evictions::from_info(&client.text(&["INFO", "stats"])?))
    }

    pub fn from_info(info: &str) -> Evictions {
        Evictions(Client::field(info, "evicted_keys").parse().unwrap_or(0))
    }

    /// Prints the number of keys that the server has evicted since. Returns false, and prints nothing, if it is 0.
    pub fn print_new(&self, client: &mut Client) -> Result<bool, ToolError> {
        let count = Evictions::read(client)?.0.saturating_sub(self.0);
        if count > 0 {
            println!(
                "{} has evicted {} meanwhile, because of maxmemory.",
                client.address(),
                counted(count, "key", "keys")
            );
        }
        Ok(count > 0)
    }
}
