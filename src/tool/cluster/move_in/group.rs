//! The group into which `move-in` copies the source.

use std::time::Duration;

use crate::base::clock;
use crate::resp::Reply;
use crate::tool::cluster::client::{Client, split_address};
use crate::tool::cluster::view;
use crate::tool::cluster::{Credentials, NodeArguments};
use crate::tool::error::ToolError;
use crate::tool::plural::counted;

const COPY_POLL: Duration = Duration::from_millis(100);
const OFFSET_POLL: Duration = Duration::from_millis(1);
/// A node must begin its full sync within this time.
const SILENT_MS: u64 = 30_000;
const SYNC_ATTEMPTS_MAX: u64 = 20;

pub(super) struct Group {
    /// The `standalone-port` of the primary.
    pub address: String,
    /// The `standalone-port` of each working node.
    addresses: Vec<String>,
    /// The primary, and then its working replicas.
    nodes: Vec<Client>,
    credentials: Credentials,
}

fn number(info: &str, name: &str) -> u64 {
    Client::field(info, name).parse().unwrap_or(0)
}

impl Group {
    pub fn connect(arguments: &NodeArguments) -> Result<Group, ToolError> {
        let (view, credentials) = (view::read(&mut Client::to_node(arguments)?)?, arguments.credentials.clone());
        let [primary] = view.iter().filter(|node| node.slot_count() > 0).collect::<Vec<_>>()[..] else {
            return Err(format!("{} is no node of a cluster with one shard", arguments.node).into());
        };
        let replicas = view.iter().filter(|node| node.primary.as_ref() == Some(&primary.id) && !node.is_silent());
        let (mut nodes, mut addresses) = (Vec::new(), Vec::new());
        for node in std::iter::once(primary).chain(replicas) {
            let mut client = Client::connect(&node.address, &credentials)?;
            addresses.push(view::standalone_address(node, &mut client, credentials.tls)?);
            nodes.push(client);
        }
        Ok(Group { address: addresses[0].clone(), addresses, nodes, credentials })
    }

    pub fn serves_at(&self, address: &str) -> bool {
        self.addresses.iter().any(|own| own == address)
    }

    pub fn follows(&mut self, source: &str) -> Result<bool, ToolError> {
        let info = self.nodes[0].text(&["INFO", "replication"])?;
        Ok(format!("{}:{}", Client::field(&info, "master_host"), Client::field(&info, "master_port")) == source)
    }

    /// Fails if the group has keys, or lacks a database. `source_info` is the reply of the source to INFO.
    pub fn check_room(&mut self, source_info: &str, may_replace: bool) -> Result<(), ToolError> {
        let primary = &mut self.nodes[0];
        let info = primary.text(&["INFO"])?;
        if Client::field(&info, "run_id") == Client::field(source_info, "run_id") {
            return Err("the source is this group. Name the old server first".into());
        }
        if let (count @ 1.., false) = (view::key_count(&info), may_replace) {
            return Err(
                format!("the group has {}. To delete them, add --replace", counted(count, "key", "keys")).into()
            );
        }
        let count = primary.run(&["CONFIG", "GET", "cluster-databases"])?.entry_text("cluster-databases");
        let database = |line: &str| line.strip_prefix("db")?.split_once(":keys=")?.0.parse::<u64>().ok();
        match source_info.lines().filter_map(database).max().filter(|last| Ok(*last) >= count.parse().map_err(drop)) {
            Some(last) => Err(format!("the source uses database {last}, but cluster-databases is {count}").into()),
            None => Ok(()),
        }
    }

    /// Gives the group each user that only the source has.
    pub fn copy_users(&mut self, source: &mut Client) -> Result<(), ToolError> {
        let known = self.nodes[0].run(&["ACL", "USERS"])?;
        for line in source.run(&["ACL", "LIST"])?.items().iter().filter_map(Reply::as_str) {
            let words: Vec<&str> = line.split(' ').skip(1).collect();
            if let Some(name) = words.first().filter(|name| !known.items().iter().any(|own| own.as_str() == Some(name)))
            {
                let copied =
                    Client::connect(&self.address, &self.credentials)?.run(&[&["ACL", "SETUSER"], &words[..]].concat());
                copied.map_err(|error| error.with_note(format!("Create the user {name} in the group yourself.")))?;
                println!("Copied the user {name}.");
            }
        }
        Ok(())
    }

    /// Returns when all nodes have a copy of the source.
    pub fn follow(&mut self, source: &str, login: &Credentials) -> Result<(), ToolError> {
        if !self.follows(source)? {
            let (host, port) = split_address(source);
            let login = login.user.as_deref().into_iter().chain(login.password());
            self.nodes[0].run(&["CLUSTER", "FOLLOW", host, port].into_iter().chain(login).collect::<Vec<_>>())?;
        }
        let mut id = None;
        for at in 0..self.nodes.len() {
            let mut active_ms = clock::steady_ms();
            loop {
                if !self.follows(source)? {
                    return Err("the primary of the group has changed. Run the command again".into());
                }
                let info = self.nodes[at].text(&["INFO", "replication", "persistence"])?;
                let own_id = Client::field(&info, "master_replid");
                if Client::field(&info, "master_link_status") == "up" && *id.get_or_insert(own_id.clone()) == own_id {
                    break;
                } else if number(&info, "master_sync_in_progress") + number(&info, "loading") > 0 {
                    active_ms = clock::steady_ms();
                }
                if clock::steady_ms() > active_ms + SILENT_MS
                    || at == 0 && number(&info, "master_current_sync_attempts") > SYNC_ATTEMPTS_MAX
                {
                    let address = self.nodes[at].address().to_owned();
                    self.take_over()?;
                    return Err(format!("{address} cannot copy the data. Its server log has the reason. Keep the clients on the source, and run the command again with --replace").into());
                }
                std::thread::sleep(COPY_POLL);
            }
        }
        Ok(())
    }

    /// Returns true if all nodes get the writes that the source has now within `limit_ms`.
    pub fn catches_up(&mut self, source: &mut Client, limit_ms: u64) -> Result<bool, ToolError> {
        let (deadline_ms, wanted) = (clock::steady_ms() + limit_ms, source.text(&["INFO", "replication"])?);
        for node in &mut self.nodes {
            loop {
                let info = node.text(&["INFO", "replication"])?;
                if Client::field(&info, "master_link_status") == "up"
                    && Client::field(&info, "master_replid") == Client::field(&wanted, "master_replid")
                    && number(&info, "master_repl_offset") >= number(&wanted, "master_repl_offset")
                {
                    break;
                } else if clock::steady_ms() > deadline_ms {
                    return Ok(false);
                }
                std::thread::sleep(OFFSET_POLL);
            }
        }
        Ok(true)
    }

    pub fn take_over(&mut self) -> Result<(), ToolError> {
        self.nodes[0].run(&["CLUSTER", "FOLLOW", "NO", "ONE"]).map(drop)
    }
}
