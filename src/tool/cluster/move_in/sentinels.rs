//! The Sentinels that watch the source. They must not undo the move, and must send their clients to the group.
//!
//! Every two seconds, a Sentinel publishes a *hello* on the server that it watches. A Sentinel that gets a hello with a
//! higher epoch takes the address of the primary from it, and tells its clients.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::base::clock;
use crate::net::client::block_on;
use crate::resp::{Reply, ReplyLimits};
use crate::tool::cluster::Credentials;
use crate::tool::cluster::client::{Client, split_address};
use crate::tool::error::ToolError;

const CHANNEL: &str = "__sentinel__:hello";
const LISTEN_MS: u64 = 5000;
/// With this quorum, the Sentinels never agree that the primary is down.
const NO_QUORUM: &str = "1000000";

struct Hello {
    /// The IP address, the port and the id of the Sentinel, with commas.
    sender: String,
    address: String,
    name: String,
    epoch: u64,
}

impl Hello {
    fn parse(text: &str) -> Option<Hello> {
        let [ip, port, id, epoch, name, _, _, config_epoch] = text.split(',').collect::<Vec<_>>()[..] else {
            return None;
        };
        let epoch = epoch.parse::<u64>().ok()?.max(config_epoch.parse().ok()?);
        Some(Hello { sender: format!("{ip},{port},{id}"), address: format!("{ip}:{port}"), name: name.into(), epoch })
    }
}

struct Sentinel {
    hello: Hello,
    client: Client,
    quorum: String,
}

pub(super) struct Sentinels(Vec<Sentinel>);

impl Sentinels {
    /// Connects to each Sentinel that is connected to the source.
    pub fn find(source: &str, source_login: &Credentials, login: &Credentials) -> Result<Sentinels, ToolError> {
        let mut listener = Client::connect_within(source, source_login, Duration::from_millis(LISTEN_MS))?;
        let count = match listener.run(&["PUBSUB", "NUMSUB", CHANNEL])?.items() {
            [_, Reply::Integer(count)] => *count as usize,
            _ => 0,
        };
        listener.run(&["SUBSCRIBE", CHANNEL])?;
        let (mut hellos, deadline_ms) = (BTreeMap::new(), clock::steady_ms() + LISTEN_MS);
        while hellos.len() < count
            && clock::steady_ms() < deadline_ms
            && let Ok(message) = block_on(listener.connection.read_reply(ReplyLimits::uncut(1 << 20, 10)))
        {
            let hello = message.items().last().and_then(Reply::as_str).and_then(Hello::parse);
            hellos.extend(hello.map(|hello| ((hello.sender.clone(), hello.name.clone()), hello)));
        }
        let connect = |hello: Hello| {
            let mut client = Client::connect(&hello.address, login)?;
            let quorum = client.run(&["SENTINEL", "MASTER", &hello.name])?.entry_text("quorum");
            println!("The Sentinel {} watches the source as {}.", hello.address, hello.name);
            Ok(Sentinel { hello, client, quorum })
        };
        let sentinels: Result<_, ToolError> = hellos.into_values().map(connect).collect();
        let advice =
            "The command must reach each Sentinel of the source. If it has a password, see --sentinel-password.";
        sentinels.map(Sentinels).map_err(|error| format!("{error}\n{advice}").into())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Prevents failovers. A failover would choose an old server, which would then accept writes beside the group.
    pub fn disarm(&mut self) -> Result<(), ToolError> {
        self.0
            .iter_mut()
            .try_for_each(|one| one.client.run(&["SENTINEL", "SET", &one.hello.name, "quorum", NO_QUORUM]).map(drop))
    }

    pub fn rearm(&mut self) {
        for Sentinel { hello, client, quorum } in &mut self.0 {
            if let Err(error) = client.run(&["SENTINEL", "SET", &hello.name, "quorum", quorum]) {
                eprintln!("Warning: {error}. Send SENTINEL SET {} quorum {quorum} to this Sentinel.", hello.name);
            }
        }
    }

    /// Makes the Sentinels name `address` as the primary. They log in there with `login`.
    pub fn announce(&mut self, address: &str, login: &Credentials) -> Result<(), ToolError> {
        let epoch = self.0.iter().map(|one| one.hello.epoch).max().unwrap_or(0).saturating_add(1);
        let (senders, (host, port)) =
            (self.0.iter().map(|one| one.hello.sender.clone()).collect::<Vec<_>>(), split_address(address));
        // A Sentinel takes each unknown sender for a new Sentinel. So each gets the hello of the next one.
        for (Sentinel { hello, client, .. }, sender) in self.0.iter_mut().zip(senders.iter().cycle().skip(1)) {
            if let Some(password) = login.password() {
                let user = login.user.as_deref().unwrap_or_default();
                client.run(&["SENTINEL", "SET", &hello.name, "auth-pass", password, "auth-user", user])?;
            }
            client.run(&["PUBLISH", CHANNEL, &format!("{sender},{epoch},{},{host},{port},{epoch}", hello.name)])?;
        }
        Ok(())
    }
}
