//! `cairn cluster keep-together`, and the other work of the tool with rules. See `store/placement.rs`.

use std::ffi::OsString;

use clap::Args;

use super::client::Client;
use super::view::{self, NodeReport, NodeView, standalone_address};
use super::{Credentials, NodeArguments};
use crate::base::glob;
use crate::base::key_slot::SlotId;
use crate::resp::Reply;
use crate::store::DbIndex;
use crate::store::placement::{Rule, Rules};
use crate::tool::ToolStatus;
use crate::tool::error::ToolError;

/// Time for the replicas of a shard to get a change.
const WAIT_MS: &str = "5000";
/// A change moves all its keys before the reply.
const REPLY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(600);

/// A change with more keys than this needs --force.
const QUICK_KEYS_MAX: usize = 500_000;

#[derive(Args)]
pub struct RuleArguments {
    /// The database of the keys. Without this option, the command lists the rules
    #[arg(long, value_name = "N")]
    db: Option<DbIndex>,
    /// Only the keys that begin with this text
    #[arg(long, value_name = "TEXT", requires = "db", default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// Remove the rule
    #[arg(long, requires = "db")]
    remove: bool,
    /// Go on even if so many keys match that the clients must wait for seconds
    #[arg(long, requires = "db")]
    force: bool,
}

/// A node that is no replica. It needs the rules even without slots, to route requests.
struct Member {
    view: NodeView,
    client: Client,
    rules: Rules,
}

pub fn run(node: &NodeArguments, arguments: &RuleArguments) -> Result<ToolStatus, ToolError> {
    let prefix = arguments.prefix.as_encoded_bytes();
    if let Some(db) = arguments.db.filter(|_| !arguments.force) {
        require_quick_change(&mut connect(&node.node, &node.credentials)?, db, prefix, arguments.remove)?;
    }
    match arguments.db {
        None => print_rules(&mut Client::to_node(node)?)?,
        Some(db) if arguments.remove => remove(&node.node, &node.credentials, db, prefix)?,
        Some(db) => {
            let rule = add(&node.node, &node.credentials, db, prefix)?;
            println!("Slot {} has {rule}.", rule.slot.number());
        }
    }
    Ok(ToolStatus::Intact)
}

fn require_quick_change(members: &mut [Member], db: DbIndex, prefix: &[u8], is_removal: bool) -> Result<(), ToolError> {
    for member in members.iter_mut().filter(|member| member.view.slot_count() > 0) {
        if member.find(db, prefix).is_some() == is_removal && member.has_more_keys(db, prefix, QUICK_KEYS_MAX)? {
            return Err(format!(
                "more than {QUICK_KEYS_MAX} keys match. While they change their slot, all clients of {} wait for seconds, \
                 and each node of its shard needs 100 more bytes for each key. To go on, add --force",
                member.view.address
            )
            .into());
        }
    }
    Ok(())
}

fn print_rules(client: &mut Client) -> Result<(), ToolError> {
    let (nodes, rules) = (view::read(client)?, read(client)?);
    for rule in rules.all() {
        let owner = nodes.iter().find(|node| node.owns(rule.slot.number())).map_or("no node", |node| &node.address);
        println!("Slot {} on {owner} has {rule}.", rule.slot.number());
    }
    if rules.all().is_empty() {
        println!("There are no rules.");
    }
    advice(&NodeReport::read(client)?).inspect(|advice| println!("{advice}"));
    Ok(())
}

/// A server that does not know rules has none.
pub fn read(client: &mut Client) -> Result<Rules, ToolError> {
    let reply = match client.run(&["CLUSTER", "RULES"]) {
        Err(error) if error.code() == "ERR" => return Ok(Rules::default()),
        reply => reply?,
    };
    let rule = |row: &Reply| {
        let [Reply::Integer(db), prefix, Reply::Integer(slot)] = row.items() else { return None };
        let slot = SlotId::new((*slot).try_into().ok()?)?;
        Some(Rule { db: (*db).try_into().ok()?, prefix: prefix.as_bytes()?.into(), slot })
    };
    let rules = reply.items().iter().map(rule).collect::<Option<_>>().and_then(Rules::new);
    rules.ok_or_else(|| format!("{} has sent invalid rules", client.address()).into())
}

/// Gives a node without keys the rules of another node.
pub(super) fn copy(from: &mut Client, to: &mut Client) -> Result<(), ToolError> {
    let (wanted, old) = (read(from)?, read(to)?);
    old.all().iter().filter(|rule| !wanted.all().contains(rule)).try_for_each(|rule| send_removal(to, rule))?;
    wanted.all().iter().filter(|rule| !old.all().contains(rule)).try_for_each(|rule| send_rule(to, rule))
}

fn send_rule(client: &mut Client, Rule { db, prefix, slot }: &Rule) -> Result<(), ToolError> {
    let [db, slot] = [*db, slot.number()].map(|number| number.to_string().into_bytes());
    client.run(&[&b"CLUSTER"[..], b"ADDRULE", &db, prefix, &slot]).map(drop)
}

fn send_removal(client: &mut Client, rule: &Rule) -> Result<(), ToolError> {
    client.run(&[&b"CLUSTER"[..], b"DELRULE", rule.db.to_string().as_bytes(), &rule.prefix]).map(drop)
}

fn connect(seed: &str, credentials: &Credentials) -> Result<Vec<Member>, ToolError> {
    let nodes = view::read(&mut Client::connect(seed, credentials)?)?;
    let is_member = |node: &&NodeView| node.has("master") && (node.slot_count() > 0 || !node.is_silent());
    let connect = |node: &NodeView| {
        let mut client = Client::connect_within(&node.address, credentials, REPLY_TIMEOUT)?;
        Ok(Member { view: node.clone(), rules: read(&mut client)?, client })
    };
    nodes.iter().filter(is_member).map(connect).collect()
}

impl Member {
    fn find(&self, db: DbIndex, prefix: &[u8]) -> Option<Rule> {
        self.rules.of_database(db).iter().find(|rule| rule.prefix == prefix).cloned()
    }

    /// Returns true if more than `limit` keys match.
    fn has_more_keys(&mut self, db: DbIndex, prefix: &[u8], limit: usize) -> Result<bool, ToolError> {
        self.client.run(&["SELECT", &db.to_string()])?;
        let (pattern, mut cursor, mut count) = ([&glob::escape(prefix)[..], b"*"].concat(), b"0".to_vec(), 0);
        loop {
            let reply = self.client.run(&[&b"SCAN"[..], &cursor, b"MATCH", &pattern, b"COUNT", b"1000"])?;
            let [next, keys] = reply.items() else { return Err("unexpected reply to SCAN".into()) };
            cursor = next.as_bytes().unwrap_or(b"0").to_vec();
            count += keys.items().len();
            if count > limit || cursor == b"0" {
                return Ok(count > limit);
            }
        }
    }

    fn wait_for_replicas(&mut self) -> Result<(), ToolError> {
        let count = Client::field(&self.client.text(&["INFO", "replication"])?, "connected_slaves");
        self.client.run(&["WAIT", &count, WAIT_MS]).map(drop)
    }
}

/// Adds a rule to all shards, or completes an earlier attempt.
pub fn add(seed: &str, credentials: &Credentials, db: DbIndex, prefix: &[u8]) -> Result<Rule, ToolError> {
    let mut members = connect(seed, credentials)?;
    let rule = match members.iter().find_map(|member| member.find(db, prefix)) {
        Some(begun) => begun,
        None => match choose_slot(&mut members, db, prefix)? {
            (rule, 0 | 1) => rule,
            (rule, _) => gather_keys(&mut members, credentials, &rule).map(|()| rule)?,
        },
    };
    // A shard with the rule takes no matching keys. So the owner is last: until then, all can be undone.
    members.sort_by_key(|member| member.view.owns(rule.slot.number()));
    for at in 0..members.len() {
        match send_rule(&mut members[at].client, &rule) {
            Ok(()) => members[at].wait_for_replicas()?,
            // The node may have added the rule.
            Err(error) if error.reply().is_empty() => return Err(error.with_note("Run the command again.")),
            Err(error) => {
                let mut changed = members[..at].iter_mut().filter(|member| member.find(db, prefix).is_none());
                return changed.try_for_each(|member| send_removal(&mut member.client, &rule)).and(Err(error));
            }
        }
    }
    Ok(rule)
}

/// Adds a rule whose keys are on several shards, in one transaction.
fn gather_keys(members: &mut [Member], credentials: &Credentials, rule: &Rule) -> Result<(), ToolError> {
    let Member { view, client, .. } =
        members.iter_mut().find(|it| it.view.owns(rule.slot.number())).ok_or("the slot has no owner")?;
    let address = standalone_address(view, client, credentials.tls)?;
    send_rule(&mut Client::connect_within(&address, credentials, REPLY_TIMEOUT)?, rule).map_err(|error| {
        error.with_note("Several shards have matching keys. If they are too large, remove some, or shrink the cluster to one shard.")
    })?;
    members.iter_mut().try_for_each(|member| read(&mut member.client).map(|rules| member.rules = rules))
}

/// Chooses a slot. If only one shard has matching keys, it keeps them. Also returns the number of such shards.
fn choose_slot(members: &mut [Member], db: DbIndex, prefix: &[u8]) -> Result<(Rule, usize), ToolError> {
    let slot = SlotId::of_key(&[format!("{db}:").as_bytes(), prefix].concat());
    let (mut rule, mut holders) = (Rule { db, prefix: prefix.into(), slot }, Vec::new());
    for member in members.iter_mut().filter(|member| member.view.slot_count() > 0) {
        if member.has_more_keys(db, prefix, 0)? {
            holders.push(member.view.slot_set());
        }
    }
    if let [slots] = &holders[..]
        && !slots.contains(slot)
    {
        rule.slot = slots.iter().nth(slot.index() % slots.len()).unwrap_or(slot);
    }
    Ok((rule, holders.len()))
}

fn remove(seed: &str, credentials: &Credentials, db: DbIndex, prefix: &[u8]) -> Result<(), ToolError> {
    let mut members = connect(seed, credentials)?;
    let rule = members.iter().find_map(|member| member.find(db, prefix)).ok_or("there is no such rule")?;
    // Only the owner can refuse.
    members.sort_by_key(|member| !member.view.owns(rule.slot.number()));
    for member in &mut members {
        send_removal(&mut member.client, &rule)?;
        member.wait_for_replicas()?;
    }
    println!("No rule keeps {rule} together any more.");
    Ok(())
}

/// Returns a text if programs have used keys that they have not declared, in a database without a rule.
fn advice(report: &NodeReport) -> Option<String> {
    let list = Client::field(&report.info, "cluster_databases_without_rule");
    let (first, _) = list.split_once(',').unwrap_or((&list, ""));
    let (address, names) = (&report.myself()?.address, if first == list { "database" } else { "the databases" });
    (!list.is_empty()).then(|| {
        format!(
            "In {names} {}, scripts or commands have used keys that they do not name. They fail if these keys are on \
             different shards. For each database, add a rule: cairn cluster keep-together {address} --db {first}",
            list.replace(',', ", ")
        )
    })
}

/// Fails if a second shard would break programs. Takes the report of the node that gives up slots.
pub(super) fn check_growth(source: &NodeReport) -> Result<(), ToolError> {
    let is_only_shard = source.view.iter().filter(|node| node.slot_count() > 0).count() == 1;
    match advice(source).filter(|_| is_only_shard) {
        Some(advice) => Err(ToolError::from(advice).with_note("To add a second shard without rules, add --force.")),
        None => Ok(()),
    }
}
