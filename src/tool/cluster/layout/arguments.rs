//! The command line of `cairn cluster create` and `cairn cluster shrink`.

use clap::Args;

use crate::tool::cluster::Credentials;
use crate::tool::cluster::client::{accepts_connections, in_parallel, parse_address, split_address};

#[derive(Args)]
pub struct LayoutArguments {
    /// The nodes of one shard, for example a:6379,b:6379. In a new shard, the first node becomes the primary.
    /// A witness can be listed with any shard
    #[arg(required = true, value_name = "SHARD", value_parser = parse_shard)]
    pub(super) shards: Vec<ShardAddresses>,
    /// Give up after this time without progress
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    pub(super) timeout: u32,
    #[command(flatten)]
    pub(super) credentials: Credentials,
}

#[derive(Args)]
pub struct CreateArguments {
    #[command(flatten)]
    pub(super) layout: LayoutArguments,
    /// Give a group its second shard even if programs need a rule of keep-together
    #[arg(long)]
    pub(super) force: bool,
}

#[derive(Args)]
pub struct ShrinkArguments {
    #[command(flatten)]
    pub(super) layout: LayoutArguments,
    /// Also wait until each shard with replicas can do without its last listed node, which a rolling restart stops first
    #[arg(long)]
    pub(super) before_restart: bool,
    /// Succeed if no listed address accepts a connection, unless this environment variable is set
    #[arg(long, value_name = "VARIABLE")]
    new_unless_set: Option<String>,
}

impl ShrinkArguments {
    /// Returns true if the cluster does not exist yet. Needs no password or certificate, because they may not exist either.
    pub(super) fn is_before_first_start(&self) -> bool {
        let addresses: Vec<_> = self.layout.shards.iter().flat_map(|shard| &shard.0).collect();
        self.new_unless_set.as_ref().is_some_and(|name| std::env::var_os(name).is_none())
            && !in_parallel(&addresses, |address| accepts_connections(address)).contains(&true)
    }
}

/// The addresses of the nodes of one shard. There is at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ShardAddresses(pub Vec<String>);

fn parse_shard(text: &str) -> Result<ShardAddresses, &'static str> {
    let parse = |word| {
        let address = parse_address(word).ok()?;
        let (host, port) = split_address(&address);
        (!host.is_empty() && port.parse::<u16>().is_ok()).then_some(address)
    };
    let addresses: Option<_> = text.split(',').map(parse).collect();
    addresses.map(ShardAddresses).ok_or("use HOST:PORT for each node, with commas between the nodes of a shard")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_of_a_shard_needs_a_host_and_a_port() {
        assert_eq!(parse_shard("a:1,[::1]:2"), Ok(ShardAddresses(vec!["a:1".into(), "::1:2".into()])));
        for text in ["", "a", "a:1,", ":1", "a:1,b", "a:65536"] {
            assert!(parse_shard(text).is_err(), "{text}");
        }
    }
}
