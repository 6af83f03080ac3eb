//! Runs the commands of the page on the node that owns their first key, or else on the node that the request names.

use serde_json::{Value, json};

use super::batch::{Batch, Words};
use super::exchange::{Expected, Replies, exchange, reply_to_json, stop_name};
use crate::execution::CommandLookup;
use crate::resp::Reply;
use crate::tool::cluster::client::Client;
use crate::tool::cluster::view::{self, NodeView};
use crate::web::api::{Output, text_field};
use crate::web::error::HttpError;
use crate::web::visitor::Visitor;

/// The reply MOVED or ASK.
#[derive(Debug, PartialEq, Eq)]
struct Redirect<'r> {
    address: &'r str,
    is_ask: bool,
}

pub(in crate::web::api) fn run(visitor: &mut Visitor, input: &Value) -> Output {
    let (id, db, config) = (text_field(input, "node")?, text_field(input, "db")?, visitor.engine.config.load());
    let placement = visitor.engine.keyspace.placement(db.parse().unwrap_or(0));
    // This lookup knows the new and the default names of renamed commands.
    let batch = Batch::parse(&input["commands"], &CommandLookup::for_stream(&config), placement)?;
    // A server that runs a long script refuses CLUSTER NODES, but must get SCRIPT KILL.
    let needs_nodes = config.cluster_enabled && (batch.slot.is_some() || !id.is_empty());
    let nodes = if needs_nodes { view::read(&mut visitor.client)? } else { Vec::new() };
    let node = match batch.slot {
        // If the slot has no owner, this server replies with the reason.
        Some(slot) => nodes.iter().find(|node| node.owns(slot.number())),
        None if id.is_empty() => None,
        None => Some(nodes.iter().find(|node| node.id == id).ok_or(HttpError::UnknownNode)?),
    };
    let replies = run_on(visitor, node, db, &batch.commands, batch.expected)?;
    let next = redirect_of(&batch, &replies).and_then(|redirect| {
        Some((nodes.iter().find(|node| node.client_address() == redirect.address)?, redirect.is_ask))
    });
    let (node, replies) = match next {
        None => (node, replies),
        Some((next, false)) => (Some(next), run_on(visitor, Some(next), db, &batch.commands, batch.expected)?),
        Some((next, true)) => (Some(next), run_asking(visitor, next, db, &batch)?),
    };
    Ok(to_json(node.map_or(visitor.client.address(), |node| &node.address), &replies))
}

/// Returns the reply to COMMAND DOCS, which is larger than the limit of other replies.
pub(in crate::web::api) fn command_docs(visitor: &mut Visitor, _: &Value) -> Output {
    let replies = exchange(&mut visitor.client, &[["COMMAND", "DOCS"]], Expected::CommandDocs)?;
    Ok(to_json(visitor.client.address(), &replies))
}

fn to_json(address: &str, replies: &Replies) -> Value {
    let mut output = json!({ "address": address, "stop": replies.stop.as_ref().map(stop_name) });
    output["replies"] = replies.items.iter().map(reply_to_json).collect();
    output
}

/// `None` stands for this server.
fn run_on(
    visitor: &mut Visitor,
    node: Option<&NodeView>,
    db: &str,
    commands: &[Words],
    expected: Expected,
) -> Result<Replies, HttpError> {
    let other = node.filter(|node| !node.has("myself"));
    let mut other = other.map(|node| Client::connect(&node.address, &visitor.credentials)).transpose()?;
    let client = other.as_mut().unwrap_or(&mut visitor.client);
    if db != "0" {
        client.run(&["SELECT", db])?;
    }
    Ok(exchange(client, commands, expected)?)
}

/// Runs the batch on the target of a move. One ASKING applies to one command, or to a whole transaction.
fn run_asking(visitor: &mut Visitor, node: &NodeView, db: &str, batch: &Batch) -> Result<Replies, HttpError> {
    let group_length = if batch.is_transaction { batch.commands.len() } else { 1 };
    let asking = [vec![b"ASKING".to_vec()]];
    let commands: Vec<Words> =
        batch.commands.chunks(group_length).flat_map(|group| [&asking, group].concat()).collect();
    let Replies { items, stop } = run_on(visitor, Some(node), db, &commands, batch.expected)?;
    let items = items.into_iter().enumerate().filter(|(at, _)| at % (group_length + 1) != 0);
    Ok(Replies { items: items.map(|(_, reply)| reply).collect(), stop })
}

/// Returns a redirect only if no command of the batch has run, so that no command runs twice.
fn redirect_of<'r>(batch: &Batch, Replies { items, stop }: &'r Replies) -> Option<Redirect<'r>> {
    let has_not_run = match &items[..] {
        [Reply::Status(_), .., last] if batch.is_transaction => matches!(last, Reply::Error(_)),
        _ => items.iter().all(|reply| parse_redirect(reply).is_some()),
    };
    items.iter().find_map(parse_redirect).filter(|_| has_not_run && stop.is_none())
}

fn parse_redirect(reply: &Reply) -> Option<Redirect<'_>> {
    let Reply::Error(text) = reply else { return None };
    match str::from_utf8(text).ok()?.split(' ').collect::<Vec<_>>()[..] {
        [code @ ("MOVED" | "ASK"), _, address] => Some(Redirect { address, is_ask: code == "ASK" }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ReplyLimits;
    use crate::resp::reply_parser::ReplyParser;

    #[test]
    fn a_redirect_is_followed_only_if_nothing_has_run() {
        let is_ask = |is_transaction, text: &str| {
            let batch = Batch { commands: Vec::new(), slot: None, expected: Expected::OneForEach, is_transaction };
            let (mut parser, mut input) = (ReplyParser::new(ReplyLimits::uncut(999, 9)), text.as_bytes());
            let items = std::iter::from_fn(|| parser.parse(&mut input).unwrap()).collect();
            let replies = Replies { items, stop: None };
            redirect_of(&batch, &replies).map(|redirect| redirect.is_ask)
        };
        assert_eq!(is_ask(false, "-MOVED 1 a:1\r\n-MOVED 1 a:1\r\n"), Some(false));
        assert_eq!(is_ask(true, "+OK\r\n-ASK 1 a:1\r\n-EXECABORT\r\n"), Some(true));
        assert_eq!(is_ask(false, ":1\r\n-ASK 1 a:1\r\n"), None);
        assert_eq!(is_ask(true, "-NOPERM\r\n:1\r\n-ASK 1 a:1\r\n-ERR EXEC without MULTI\r\n"), None);
        assert_eq!(is_ask(false, "-ERR MOVED 1\r\n"), None);
    }
}
