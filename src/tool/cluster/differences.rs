//! Finds the settings, users and rules that differ between the nodes of a cluster with `standalone-port`.

use std::collections::{BTreeMap, BTreeSet};

use super::client::{Client, in_parallel};
use super::view::{NodeView, REPORT_TIMEOUT};
use super::{Credentials, rules};
use crate::config::DIRECTIVES;
use crate::resp::Reply;
use crate::store::placement::Rule;
use crate::tool::error::ToolError;

/// These directives must be equal, too, but only a restart changes them.
const FIXED: [&str; 1] = ["cluster-databases"];

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Directive(&'static str),
    User(String),
    Rule(Rule),
}

pub(super) struct Difference {
    pub subject: Subject,
    /// The addresses of the nodes, in one list for each value. The values are left out, because they can be secret.
    pub sides: Vec<Vec<String>>,
}

impl Difference {
    pub fn describe(&self) -> String {
        let sides: Vec<String> = self.sides.iter().map(|addresses| addresses.join(" and ")).collect();
        match &self.subject {
            Subject::Directive(name) => format!("The directive {name} differs between {}.", sides.join(", versus ")),
            Subject::Rule(rule) => format!("The rule for {rule} differs between {}.", sides.join(", versus ")),
            Subject::User(name) => format!("The user {name} differs between {}.", sides.join(", versus ")),
        }
    }

    pub fn remedy(&self) -> String {
        match &self.subject {
            Subject::Directive(name) if FIXED.contains(name) => "Start all nodes with the same value.".into(),
            Subject::Directive(name) => format!("On a standalone-port: CONFIG SET {name} VALUE"),
            Subject::Rule(Rule { db, prefix, .. }) => {
                let (node, prefix) = (&self.sides[0][0], String::from_utf8_lossy(prefix).replace('\'', "'\\''"));
                format!("cairn cluster keep-together {node} --db {db} --prefix '{prefix}'")
            }
            Subject::User(name) => format!("On a standalone-port: ACL SETUSER {name} RULES, or ACL DELUSER {name}"),
        }
    }
}

/// Returns the values of a node, and whether it has a `standalone-port`.
fn read(address: &str, credentials: &Credentials) -> Result<(BTreeMap<Subject, String>, bool), ToolError> {
    let mut client = Client::connect_within(address, credentials, REPORT_TIMEOUT)?;
    let (config, users) = (client.run(&["CONFIG", "GET", "*"])?, client.run(&["ACL", "LIST"])?);
    let names = DIRECTIVES.iter().filter(|directive| directive.is_shared()).map(|directive| directive.name);
    let settings = names.chain(FIXED).map(|name| (Subject::Directive(name), config.entry_text(name)));
    let user = |line: &str| Some((Subject::User(line.split(' ').nth(1)?.into()), line.to_owned()));
    let has_port = |name: &&str| !matches!(config.entry_text(name).as_str(), "" | "0");
    let rules = rules::read(&mut client)?;
    let rules = rules.all().iter().map(|rule| (Subject::Rule(rule.clone()), String::new()));
    Ok((
        settings.chain(users.items().iter().filter_map(Reply::as_str).filter_map(user)).chain(rules).collect(),
        ["standalone-port", "standalone-tls-port"].iter().any(has_port),
    ))
}

/// Leaves out the nodes that do not answer.
pub(super) fn find(nodes: &[NodeView], credentials: &Credentials) -> Vec<Difference> {
    let answers =
        in_parallel(nodes, |node| read(&node.address, credentials).ok().map(|own| (node.address.clone(), own)));
    let mut answers: Vec<_> = answers.into_iter().flatten().collect();
    answers.sort_by(|one, other| one.0.cmp(&other.0));
    if !answers.iter().any(|(_, (_, has_port))| *has_port) {
        return Vec::new();
    }
    let subjects: BTreeSet<&Subject> = answers.iter().flat_map(|(_, (values, _))| values.keys()).collect();
    let compare = |subject: &Subject| {
        let mut sides: BTreeMap<Option<&String>, Vec<String>> = BTreeMap::new();
        for (address, (values, _)) in &answers {
            sides.entry(values.get(subject)).or_default().push(address.clone());
        }
        (sides.len() > 1).then(|| Difference { subject: subject.clone(), sides: sides.into_values().collect() })
    };
    subjects.into_iter().filter_map(compare).collect()
}
