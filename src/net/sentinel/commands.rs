//! The commands of `sentinel-port`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::group::{Group, Member};
use crate::acl::password;
use crate::base::glob;
use crate::base::version::CAIRN_VERSION;
use crate::engine::Engine;
use crate::resp::{Protocol, ReplyError, ReplyWriter};

const HELP: [&str; 8] = [
    "SENTINEL <subcommand> [<name>]. The subcommands are:",
    "GET-MASTER-ADDR-BY-NAME <name>: the host and the port of the primary",
    "MASTER <name>: the state of the primary",
    "MASTERS: the same, in a list",
    "REPLICAS <name>: the other nodes with data",
    "SENTINELS <name>: the sentinel-port of each other node",
    "CKQUORUM <name>: checks that enough voters answer to replace the primary",
    "MYID: the id of this node",
];
const UNKNOWN_NAME: ReplyError = ReplyError::new("ERR No such master with that name");
const WRONG_PASSWORD: ReplyError = ReplyError::new("WRONGPASS invalid username-password pair or user is disabled.");
const SUBSCRIPTIONS_MAX: usize = 1000;

type Reply<'r, 'w> = &'r mut ReplyWriter<'w>;
type Outcome = Result<(), ReplyError>;
type Record = Vec<(&'static str, String)>;

pub(super) struct Client<'e> {
    engine: &'e Engine,
    id: u64,
    own_ip: IpAddr,
    has_tls: bool,
    protocol: Protocol,
    is_logged_in: bool,
    /// The channels, and the patterns.
    subscriptions: [BTreeSet<Vec<u8>>; 2],
    /// The group at the last event.
    known: Option<Group>,
}

impl<'e> Client<'e> {
    pub fn new(engine: &'e Engine, own_ip: IpAddr, has_tls: bool) -> Client<'e> {
        let (id, is_logged_in) = (engine.clients.next_id(), engine.config.load().sentinel_password.is_empty());
        let (protocol, subscriptions) = (Protocol::Resp2, Default::default());
        Client { engine, id, own_ip, has_tls, protocol, is_logged_in, subscriptions, known: None }
    }

    pub fn has_subscriptions(&self) -> bool {
        self.subscriptions.iter().any(|names| !names.is_empty())
    }

    fn group(&self) -> Option<Group> {
        let config = self.engine.config.load();
        self.engine.cluster.read(|state| Group::of(state, &config, self.own_ip, self.has_tls))?
    }

    fn name(&self) -> String {
        self.engine.config.load().sentinel_name.to_string()
    }

    /// Writes the messages about the changes since the last call.
    pub fn write_events(&mut self, output: &mut Vec<u8>) {
        let Some(group) = self.has_subscriptions().then(|| self.group()).flatten() else { return };
        let events = self.known.as_ref().map(|known| group.events_since(known, &self.name())).unwrap_or_default();
        let ([channels, patterns], reply) = (&self.subscriptions, &mut ReplyWriter::new(output, self.protocol));
        for (channel, text) in events.iter().map(|(channel, text)| (channel.as_bytes(), text.as_bytes())) {
            let direct = channels.contains(channel).then(|| vec![&b"message"[..], channel, text]);
            let matching = patterns.iter().filter(|pattern| glob::matches(pattern, channel, false));
            for words in
                direct.into_iter().chain(matching.map(|pattern| vec![&b"pmessage"[..], pattern, channel, text]))
            {
                reply.push(words.len());
                words.iter().for_each(|word| reply.bulk(word));
            }
        }
        self.known = Some(group);
    }

    /// Runs a request. Returns false if the connection must close.
    pub fn run(&mut self, args: &[&[u8]], output: &mut Vec<u8>) -> bool {
        let Some((name, args)) = args.split_first() else { return true };
        let (name, reply) = (name.to_ascii_lowercase(), &mut ReplyWriter::new(output, self.protocol));
        if let Err(error) = self.answer(&name, args, reply) {
            reply.error(&error);
        }
        name != b"quit"
    }

    fn answer(&mut self, name: &[u8], args: &[&[u8]], reply: Reply<'_, '_>) -> Outcome {
        match (name, args) {
            (b"quit", _) => reply.ok(),
            (b"auth", [password] | [_, password]) => self.log_in(password).map(|()| reply.ok())?,
            (b"hello", _) => self.hello(args, reply)?,
            _ if !self.is_logged_in => return Err(ReplyError::NotAuthenticated),
            (b"ping", [] | [_]) if self.has_subscriptions() && self.protocol == Protocol::Resp2 => {
                reply.array(2);
                [b"pong", args.first().copied().unwrap_or_default()].iter().for_each(|word| reply.bulk(word));
            }
            (b"ping", []) => reply.simple("PONG"),
            (b"ping" | b"echo", [text]) => reply.bulk(text),
            (b"client", [subcommand, ..]) => match &subcommand.to_ascii_lowercase()[..] {
                b"setname" | b"setinfo" => reply.ok(),
                b"id" => reply.unsigned(self.id),
                _ => return Err(unknown("subcommand", subcommand)),
            },
            (b"role", []) => {
                reply.array(2);
                reply.bulk_text("sentinel");
                reply.array(1);
                reply.bulk_text(&self.name());
            }
            (b"info", _) => reply.verbatim("txt", self.info()),
            (b"sentinel", [subcommand, args @ ..]) => self.sentinel(&subcommand.to_ascii_lowercase(), args, reply)?,
            (b"subscribe" | b"psubscribe", [_, ..]) | (b"unsubscribe" | b"punsubscribe", _) => {
                self.change_subscriptions(name, args, reply)?;
            }
            _ => return Err(unknown("command", name)),
        }
        Ok(())
    }

    /// Without `sentinel-password`, any login succeeds. Many clients send the password of the data.
    fn log_in(&mut self, given: &[u8]) -> Outcome {
        let config = self.engine.config.load();
        let [wanted, given] = [config.sentinel_password.as_bytes(), given].map(password::hash);
        if !config.sentinel_password.is_empty() && !password::constant_time_eq(&wanted, &given) {
            return Err(WRONG_PASSWORD);
        }
        self.is_logged_in = true;
        Ok(())
    }

    fn hello(&mut self, args: &[&[u8]], reply: Reply<'_, '_>) -> Outcome {
        let (protocol, mut options) = match *args {
            [] => (self.protocol, args),
            [b"2", ref options @ ..] => (Protocol::Resp2, options),
            [b"3", ref options @ ..] => (Protocol::Resp3, options),
            _ => return Err(ReplyError::new("NOPROTO unsupported protocol version")),
        };
        while !options.is_empty() {
            options = match options {
                [word, _, password, rest @ ..] if word.eq_ignore_ascii_case(b"auth") => {
                    self.log_in(password).map(|()| rest)?
                }
                [word, _, rest @ ..] if word.eq_ignore_ascii_case(b"setname") => rest,
                _ => return Err(ReplyError::Syntax),
            };
        }
        if !self.is_logged_in {
            return Err(ReplyError::NotAuthenticated);
        }
        (self.protocol, reply.protocol) = (protocol, protocol);
        reply.map(6);
        let version = self.engine.config.load().redis_version.to_string();
        ["server", "redis", "version", &version, "proto"].iter().for_each(|word| reply.bulk_text(word));
        reply.integer(protocol.number());
        reply.bulk_text("id");
        reply.unsigned(self.id);
        ["mode", "sentinel", "modules"].iter().for_each(|word| reply.bulk_text(word));
        reply.array(0);
        Ok(())
    }

    fn change_subscriptions(&mut self, command: &[u8], names: &[&[u8]], reply: Reply<'_, '_>) -> Outcome {
        let (kind, is_removal) = (usize::from(command.starts_with(b"p")), command.ends_with(b"unsubscribe"));
        if !is_removal && self.subscriptions[kind].len() + names.len() > SUBSCRIPTIONS_MAX {
            return Err(ReplyError::new("ERR too many subscriptions"));
        }
        if !self.has_subscriptions() {
            self.known = self.group();
        }
        let mut names: Vec<Option<Vec<u8>>> = names.iter().map(|name| Some(name.to_vec())).collect();
        if names.is_empty() {
            names.extend(self.subscriptions[kind].iter().cloned().map(Some));
            names.resize(names.len().max(1), None);
        }
        for name in names {
            match name.clone() {
                Some(name) if is_removal => _ = self.subscriptions[kind].remove(&name),
                name => self.subscriptions[kind].extend(name),
            }
            reply.push(3);
            reply.bulk(command);
            reply.bulk_or_null(name.as_deref());
            reply.unsigned(self.subscriptions.iter().map(|names| names.len() as u64).sum());
        }
        Ok(())
    }

    fn info(&self) -> String {
        let (config, group) = (self.engine.config.load(), self.group());
        let port = if self.has_tls { config.sentinel_tls_port } else { config.sentinel_port };
        let mut text = format!(
            "# Server\r\nredis_version:{}\r\ncairn_version:{CAIRN_VERSION}\r\nredis_mode:sentinel\r\nrun_id:{}\r\n\
             tcp_port:{port}\r\n\r\n# Sentinel\r\nsentinel_masters:{}\r\n",
            config.redis_version,
            self.engine.statistics.run_id,
            u8::from(group.is_some())
        );
        if let Some(Group { primary: Member { host, port, is_down, .. }, replicas, sentinels, .. }) = group {
            let (status, slaves, sentinels) =
                (if is_down { "odown" } else { "ok" }, replicas.len(), sentinels.len() + 1);
            let name = self.name();
            text += &format!(
                "master0:name={name},status={status},address={host}:{port},slaves={slaves},sentinels={sentinels}\r\n"
            );
        }
        text
    }

    fn sentinel(&self, subcommand: &[u8], args: &[&[u8]], reply: Reply<'_, '_>) -> Outcome {
        let name = self.name();
        let group = self.group().filter(|_| args.first().is_none_or(|asked| *asked == name.as_bytes()));
        match (subcommand, args, &group) {
            (b"myid", [], _) => reply.bulk_or_null(
                self.engine.cluster.read(|state| state.myself().id).as_ref().map(|id| &id.as_bytes()[..]),
            ),
            (b"masters", [], _) => write_records(group.iter().map(|group| self.primary_record(group)).collect(), reply),
            (b"get-master-addr-by-name" | b"get-primary-addr-by-name", [_], None) => reply.null_array(),
            (b"get-master-addr-by-name" | b"get-primary-addr-by-name", [_], Some(group)) => {
                reply.array(2);
                [&group.primary.host, &group.primary.port.to_string()].iter().for_each(|word| reply.bulk_text(word));
            }
            (b"ckquorum", [asked], _)
                if *asked == name.as_bytes() && !group.as_ref().is_some_and(|group| group.can_elect) =>
            {
                return Err(ReplyError::new("NOQUORUM Too few voters answer to replace the primary"));
            }
            (b"master" | b"replicas" | b"slaves" | b"sentinels" | b"ckquorum", [_], None) => return Err(UNKNOWN_NAME),
            (b"master", [_], Some(group)) => write_record(&self.primary_record(group), reply),
            (b"replicas" | b"slaves", [_], Some(group)) => {
                write_records(group.replicas.iter().map(|replica| replica_record(replica, group)).collect(), reply);
            }
            (b"sentinels", [_], Some(group)) => {
                write_records(
                    group.sentinels.iter().map(|other| record(other.id.to_string(), other, "sentinel")).collect(),
                    reply,
                );
            }
            (b"ckquorum", [_], Some(_)) => reply.simple("OK Enough voters answer to replace the primary"),
            (b"help", [], _) => {
                reply.array(HELP.len());
                HELP.iter().for_each(|line| reply.simple(line));
            }
            (b"failover", _, _) => {
                return Err(ReplyError::new("ERR Send CLUSTER FAILOVER to the port of a replica instead"));
            }
            _ => return Err(unknown("subcommand", subcommand)),
        }
        Ok(())
    }

    fn primary_record(&self, group: &Group) -> Record {
        let mut fields = record(self.name(), &group.primary, "master");
        fields.extend([
            ("down-after-milliseconds", self.engine.config.load().cluster_node_timeout.to_string()),
            ("role-reported", "master".into()),
            ("config-epoch", group.epoch.to_string()),
            ("num-slaves", group.replicas.len().to_string()),
            ("num-other-sentinels", group.sentinels.len().to_string()),
            ("quorum", group.quorum.to_string()),
        ]);
        fields
    }
}

fn unknown(what: &str, name: &[u8]) -> ReplyError {
    ReplyError::with_quoted_bytes(&format!("ERR unknown {what} '"), &name[..name.len().min(128)], "' on sentinel-port")
}

/// Returns the fields with which each record begins. Some clients find them by their position.
fn record(name: String, member: &Member, role: &str) -> Record {
    let flags = match member {
        Member { is_down: true, .. } => format!("s_down,{role},disconnected"),
        Member { is_connected: false, .. } => format!("{role},disconnected"),
        _ => role.to_owned(),
    };
    vec![
        ("name", name),
        ("ip", member.host.clone()),
        ("port", member.port.to_string()),
        ("runid", member.id.to_string()),
        ("flags", flags),
    ]
}

fn replica_record(replica: &Member, group: &Group) -> Record {
    let mut fields = record(format!("{}:{}", replica.host, replica.port), replica, "slave");
    fields.extend([
        ("role-reported", "slave".into()),
        ("master-link-status", if replica.is_synced && !replica.is_down { "ok" } else { "err" }.into()),
        ("master-host", group.primary.host.clone()),
        ("master-port", group.primary.port.to_string()),
        ("slave-priority", if replica.may_take_over { "100" } else { "0" }.into()),
        ("slave-repl-offset", replica.offset.to_string()),
    ]);
    fields
}

fn write_record(record: &Record, reply: Reply<'_, '_>) {
    reply.map(record.len());
    record.iter().flat_map(|(name, value)| [*name, value]).for_each(|word| reply.bulk_text(word));
}

fn write_records(records: Vec<Record>, reply: Reply<'_, '_>) {
    reply.array(records.len());
    records.iter().for_each(|record| write_record(record, reply));
}
