//! Checks that the templates cover the commands of the oracle. Every command needs a template, or an entry with a
//! reason in [`EXCLUDED`]. For all commands that use keys, the templates must have all documented options.

use super::Servers;
use super::templates::templates_of;
use crate::support::{Program, Reply};

/// Commands that are not compared, with the reason.
const EXCLUDED: &[(&str, &str)] = &[
    ("BGREWRITEAOF", "the reply depends on background jobs, and the files are different"),
    ("BGSAVE", "the reply depends on background jobs"),
    ("DEBUG", "Cairn has only the subcommands that tests need"),
    ("FAILOVER", "needs other servers"),
    ("LOLWUT", "the reply is random and has the version"),
    ("MIGRATE", "needs a second server"),
    ("MONITOR", "the output has times and addresses, and does not end"),
    ("PFSELFTEST", "takes long, and always returns the same"),
    ("PSYNC", "needs other servers"),
    ("QUIT", "closes the connection"),
    ("READONLY", "Cairn accepts it without a cluster, like Valkey"),
    ("READWRITE", "Cairn accepts it without a cluster, like Valkey"),
    ("REPLCONF", "needs other servers"),
    ("REPLICAOF", "needs other servers"),
    ("ROLE", "needs other servers"),
    ("SAVE", "writes files, and fails while BGSAVE runs"),
    ("SHUTDOWN", "ends the server"),
    ("SLAVEOF", "needs other servers"),
    ("SYNC", "needs other servers"),
];

/// Groups of commands without keys. For all other groups, the documented options must be in templates.
const SERVER_GROUPS: &[&str] = &["cluster", "connection", "module", "server"];

#[test]
fn every_command_has_a_template_or_a_reason_for_none_needs_valkey() {
    let servers = Servers::start(Program::Redis8);
    let reply = servers.oracle.client().run("COMMAND LIST");
    let all = reply.items().iter().map(|name| name.text().to_ascii_uppercase());
    // Leaves out subcommands. Their names are like `config|get`.
    let commands: Vec<String> = all.filter(|name| !name.contains('|')).collect();
    assert!(commands.len() >= 270, "{} commands", commands.len());
    let has_template = |name: &str| !templates_of(name).is_empty();
    let is_excluded = |name: &str| EXCLUDED.iter().any(|(excluded, _)| *excluded == name);
    let missing: Vec<&String> = commands.iter().filter(|name| !has_template(name) && !is_excluded(name)).collect();
    assert!(missing.is_empty(), "commands without a template that are not in EXCLUDED: {missing:?}");
    for (name, _) in EXCLUDED {
        assert!(commands.iter().any(|known| known == name), "{name} is not a command");
        assert!(!has_template(name), "{name} is in EXCLUDED, but it has a template");
    }
}

/// Returns the value of a name in a flat list of names and values.
fn field<'a>(pairs: &'a Reply, name: &str) -> Option<&'a Reply> {
    pairs.items().as_chunks().0.iter().find_map(|[key, value]| (key.bytes() == name.as_bytes()).then_some(value))
}

/// Appends the names of all options in the documentation of a command, also those in nested arguments.
fn collect_options(arguments: &Reply, options: &mut Vec<String>) {
    for argument in arguments.items() {
        options.extend(field(argument, "token").map(|token| String::from_utf8_lossy(token.bytes()).into_owned()));
        if let Some(inner) = field(argument, "arguments") {
            collect_options(inner, options);
        }
    }
}

#[test]
fn templates_have_all_documented_options_needs_valkey() {
    let servers = Servers::start(Program::Redis8);
    let documented = servers.oracle.client().run("COMMAND DOCS");
    let mut commands = 0;
    for [name, documentation] in documented.items().as_chunks().0 {
        let group = field(documentation, "group").expect("a command has a group");
        let is_excluded = EXCLUDED.iter().any(|(excluded, _)| excluded.eq_ignore_ascii_case(name.text()));
        if is_excluded || SERVER_GROUPS.contains(&group.text()) {
            continue;
        }
        commands += 1;
        let name = String::from_utf8_lossy(name.bytes());
        let templates = templates_of(&name);
        assert!(!templates.is_empty(), "{name} has no template");
        let words: Vec<&str> =
            templates.iter().flat_map(|template| template.split([' ', '|', '[', ']', '{', '}'])).collect();
        let mut options = Vec::new();
        if let Some(arguments) = field(documentation, "arguments") {
            collect_options(arguments, &mut options);
        }
        for option in options {
            assert!(words.iter().any(|word| option.eq_ignore_ascii_case(word)), "no template of {name} has {option}");
        }
    }
    assert!(commands > 200, "{commands} commands are documented");
}
