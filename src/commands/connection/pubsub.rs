//! Handlers of the publish and subscribe commands.

use super::user_change::follow_changed_user;
use crate::cluster::published::Published;
use crate::commands::server::command::write_help;
use crate::engine::clients::session::ReplyMode;
use crate::engine::messages::pubsub::SubscriptionKind;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::{ReplyError, ReplyWriter};

// ---- subscriptions ------------------------------------------------------------------------------------------------

/// Writes the confirmation of a subscribe or unsubscribe command. The confirmation counts as a message, so CLIENT REPLY
/// OFF does not suppress it.
fn write_confirmation(cx: &mut Cx<'_>, word: &str, name: Option<&[u8]>, count: usize) {
    let write = |reply: &mut ReplyWriter<'_>| {
        reply.push(3);
        reply.bulk_text(word);
        reply.bulk_or_null(name);
        reply.integer(count as i64);
    };
    match cx.session.reply_mode {
        ReplyMode::On => write(&mut cx.reply),
        _ => write(&mut ReplyWriter::new(&mut cx.session.push_messages, cx.session.protocol)),
    }
}

/// Writes the queued pub/sub messages of the client. They must come before the confirmation of an unsubscribe command.
fn write_messages(cx: &mut Cx<'_>) {
    let mut messages = Vec::new();
    cx.session.write_messages(&mut messages);
    match cx.session.reply_mode {
        ReplyMode::On => cx.reply.raw(&messages),
        _ => cx.session.push_messages.append(&mut messages),
    }
}

fn subscribe_generic(cx: &mut Cx<'_>, names: &[&[u8]], kind: SubscriptionKind, word: &str) -> CommandResult {
    let registry = &cx.engine().pubsub;
    for name in names {
        let count = cx.session.update_subscriptions(|subscriptions, client| {
            registry.subscribe(subscriptions, client, kind, name);
            subscriptions.count(kind)
        });
        write_confirmation(cx, word, Some(name), count);
    }
    follow_changed_user(cx);
    Ok(())
}

/// Ends the subscriptions for which `must_end` returns true, although the client has not asked for it. The client gets
/// the usual confirmations after the reply of its command.
pub(super) fn cancel_subscriptions(cx: &mut Cx<'_>, kind: SubscriptionKind, must_end: impl Fn(&[u8]) -> bool) {
    let (registry, session) = (&cx.engine().pubsub, &mut *cx.session);
    let all = session.subscriptions().into_iter().flat_map(|own| own.names(kind));
    for name in all.filter(|name| must_end(name)).cloned().collect::<Vec<_>>() {
        let count = session.update_subscriptions(|own, client| {
            registry.unsubscribe(own, client, kind, &name);
            own.count(kind)
        });
        let mut output = std::mem::take(&mut session.push_messages);
        session.write_messages(&mut output);
        let mut reply = ReplyWriter::new(&mut output, session.protocol);
        reply.push(3);
        reply.bulk_text(["unsubscribe", "punsubscribe", "sunsubscribe"][kind as usize]);
        reply.bulk(&name);
        reply.integer(count as i64);
        session.push_messages = output;
    }
}

/// Ends the subscriptions to `names`, or all subscriptions of this kind if `names` is empty.
fn unsubscribe_generic(cx: &mut Cx<'_>, names: &[&[u8]], kind: SubscriptionKind, word: &str) -> CommandResult {
    let registry = &cx.engine().pubsub;
    let subscriptions = cx.session.subscriptions();
    let all: Vec<Box<[u8]>> = subscriptions.map(|own| own.names(kind).iter().cloned().collect()).unwrap_or_default();
    let all: Vec<&[u8]> = all.iter().map(|name| &name[..]).collect();
    let names = if names.is_empty() { &all[..] } else { names };
    let mut ended = Vec::with_capacity(names.len());
    for name in names {
        let count = cx.session.update_subscriptions(|own, client| {
            registry.unsubscribe(own, client, kind, name);
            own.count(kind)
        });
        ended.push((*name, count));
    }
    write_messages(cx);
    for (name, count) in &ended {
        write_confirmation(cx, word, Some(name), *count);
    }
    if ended.is_empty() {
        let count = cx.session.subscriptions().map_or(0, |own| own.count(kind));
        write_confirmation(cx, word, None, count);
    }
    Ok(())
}

/// SUBSCRIBE channel [channel ...]
pub fn subscribe(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    subscribe_generic(cx, &args[1..], SubscriptionKind::Channel, "subscribe")
}

/// PSUBSCRIBE pattern [pattern ...]
pub fn psubscribe(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    subscribe_generic(cx, &args[1..], SubscriptionKind::Pattern, "psubscribe")
}

/// SSUBSCRIBE shardchannel [shardchannel ...]
pub fn ssubscribe(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    subscribe_generic(cx, &args[1..], SubscriptionKind::ShardChannel, "ssubscribe")
}

/// UNSUBSCRIBE [channel ...]
pub fn unsubscribe(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    unsubscribe_generic(cx, &args[1..], SubscriptionKind::Channel, "unsubscribe")
}

/// PUNSUBSCRIBE [pattern ...]
pub fn punsubscribe(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    unsubscribe_generic(cx, &args[1..], SubscriptionKind::Pattern, "punsubscribe")
}

/// SUNSUBSCRIBE [shardchannel ...]
pub fn sunsubscribe(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    unsubscribe_generic(cx, &args[1..], SubscriptionKind::ShardChannel, "sunsubscribe")
}

// ---- publish ------------------------------------------------------------------------------------------------------

/// Sends a published message to other servers: to the nodes of the cluster, or to the replicas. In a group, a message of
/// `standalone-port` goes to the replicas, because some can be outside of the cluster.
fn propagate_message(cx: &mut Cx<'_>, args: &[&[u8]], is_sharded: bool) {
    (cx.session.has_published, cx.session.has_unreported_message) = (true, true);
    if (cx.is_cluster_mode() || cx.engine().cluster.is_routed()) && !cx.session.is_from_primary() {
        if !cx.denies_blocking() || cx.engine().wait_for_bus(cx.config(), &mut cx.bus_delay) {
            cx.engine().relay_message(cx.config(), &Published { channel: args[1], message: args[2], is_sharded });
        }
    } else {
        cx.keyspace.pending_effects.add_replica_command(cx.keyspace.db, args);
    }
}

/// PUBLISH channel message
pub fn publish(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    cx.worker.broadcast_invalidations();
    cx.worker.wakes.borrow_mut().count_publish(args[2]);
    let receivers = cx.engine().pubsub.publish(args[1], args[2], &mut cx.worker.wakes.borrow_mut());
    propagate_message(cx, args, false);
    cx.reply.integer(receivers as i64);
    Ok(())
}

/// SPUBLISH shardchannel message
pub fn spublish(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    cx.worker.broadcast_invalidations();
    cx.worker.wakes.borrow_mut().count_publish(args[2]);
    let receivers = cx.engine().pubsub.publish_to_shard(args[1], args[2], &mut cx.worker.wakes.borrow_mut());
    propagate_message(cx, args, true);
    cx.reply.integer(receivers as i64);
    Ok(())
}

// ---- PUBSUB -------------------------------------------------------------------------------------------------------

fn list_channels(cx: &mut Cx<'_>, args: &[&[u8]], kind: SubscriptionKind) -> CommandResult {
    if args.len() > 3 {
        return Err(unknown_subcommand(cx, args));
    }
    let names = cx.engine().pubsub.active_channels(kind, args.get(2).copied());
    cx.reply.array(names.len());
    names.iter().for_each(|name| cx.reply.bulk(name));
    Ok(())
}

fn count_subscribers(cx: &mut Cx<'_>, args: &[&[u8]], kind: SubscriptionKind) -> CommandResult {
    cx.reply.array(2 * (args.len() - 2));
    for name in &args[2..] {
        let count = cx.engine().pubsub.subscriber_count(kind, name);
        cx.reply.bulk(name);
        cx.reply.integer(count as i64);
    }
    Ok(())
}

fn unknown_subcommand(cx: &Cx<'_>, args: &[&[u8]]) -> ReplyError {
    cx.unknown_subcommand(args)
}

/// PUBSUB CHANNELS [pattern]
pub fn channels(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    list_channels(cx, args, SubscriptionKind::Channel)
}

/// PUBSUB SHARDCHANNELS [pattern]
pub fn shardchannels(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    list_channels(cx, args, SubscriptionKind::ShardChannel)
}

/// PUBSUB NUMSUB [channel ...]
pub fn numsub(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    count_subscribers(cx, args, SubscriptionKind::Channel)
}

/// PUBSUB SHARDNUMSUB [shardchannel ...]
pub fn shardnumsub(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    count_subscribers(cx, args, SubscriptionKind::ShardChannel)
}

/// PUBSUB NUMPAT
pub fn numpat(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let count = cx.engine().pubsub.name_count(SubscriptionKind::Pattern);
    cx.reply.integer(count as i64);
    Ok(())
}

/// PUBSUB HELP
pub fn help(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    write_help(
        &mut cx.reply,
        "PUBSUB",
        &[
            "CHANNELS [<pattern>]",
            "    List the channels that have subscribers and match the pattern, if there is one.",
            "NUMPAT",
            "    Return the number of patterns that have subscribers.",
            "NUMSUB [<channel> ...]",
            "    Return the number of subscribers of each channel, without subscribers of patterns.",
            "SHARDCHANNELS [<pattern>]",
            "    List the shard channels that have subscribers and match the pattern, if there is one.",
            "SHARDNUMSUB [<shardchannel> ...]",
            "    Return the number of subscribers of each shard channel.",
        ],
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::execution::testing::TestServer;

    fn spaced(reply: &str) -> String {
        reply.replace("\r\n", " ")
    }

    #[test]
    fn subscribe_publish_and_count() {
        let mut server = TestServer::new();
        server.run_as(1, "HELLO 3");
        for (client, line, reply) in [
            (0, "SUBSCRIBE a b a", "*3 $9 subscribe $1 a :1 *3 $9 subscribe $1 b :2 *3 $9 subscribe $1 a :2 "),
            (0, "PSUBSCRIBE a*", "*3 $10 psubscribe $2 a* :3 "),
            (0, "SSUBSCRIBE s", "*3 $10 ssubscribe $1 s :1 "),
            (1, "SUBSCRIBE a", ">3 $9 subscribe $1 a :1 "),
            (1, "PUBLISH a x", ":3 >3 $7 message $1 a $1 x "),
            (1, "SPUBLISH s y", ":1 "),
            (1, "PUBSUB NUMSUB a none", "*4 $1 a :2 $4 none :0 "),
            (1, "PUBSUB NUMPAT", ":1 "),
            (1, "PUBSUB SHARDNUMSUB s", "*2 $1 s :1 "),
            (1, "PUBSUB CHANNELS b*", "*1 $1 b "),
            (1, "PUBSUB SHARDCHANNELS", "*1 $1 s "),
            (
                1,
                "PUBSUB CHANNELS a b",
                "-ERR unknown subcommand or wrong number of arguments for 'CHANNELS'. Try PUBSUB HELP. ",
            ),
            (
                0,
                "PING",
                "*3 $7 message $1 a $1 x *4 $8 pmessage $2 a* $1 a $1 x *3 $8 smessage $1 s $1 y *2 $4 pong $0  ",
            ),
            (1, "PUBLISH b z", ":1 "),
            (0, "PING hi", "*3 $7 message $1 b $1 z *2 $4 pong $2 hi "),
            (
                0,
                "GET k",
                "-ERR Can't execute 'get': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this \
                 context ",
            ),
            (1, "SPUBLISH s y", ":1 "),
            // Earlier messages precede the confirmation.
            (
                0,
                "UNSUBSCRIBE a none",
                "*3 $8 smessage $1 s $1 y *3 $11 unsubscribe $1 a :2 *3 $11 unsubscribe $4 none :2 ",
            ),
            (0, "UNSUBSCRIBE", "*3 $11 unsubscribe $1 b :1 "),
            (0, "UNSUBSCRIBE", "*3 $11 unsubscribe $-1 :1 "),
            (0, "PUNSUBSCRIBE", "*3 $12 punsubscribe $2 a* :0 "),
            (0, "SUNSUBSCRIBE", "*3 $12 sunsubscribe $1 s :0 "),
            (0, "GET k", "$-1 "),
            (1, "GET k", "_ "),
            (1, "UNSUBSCRIBE", ">3 $11 unsubscribe $1 a :0 "),
            (1, "UNSUBSCRIBE", ">3 $11 unsubscribe _ :0 "),
        ] {
            assert_eq!(spaced(&server.run_as(client, line)), reply, "{line}");
        }
    }

    #[test]
    fn in_a_transaction_and_with_replies_off() {
        let mut server = TestServer::new();
        server.run("HELLO 3");
        for (line, reply) in [
            ("MULTI", "+OK "),
            ("SUBSCRIBE a", "+QUEUED "),
            ("PUBLISH a x", "+QUEUED "),
            ("EXEC", "*2 >3 $9 subscribe $1 a :1 :1 >3 $7 message $1 a $1 x "),
            ("CLIENT REPLY OFF", ""),
            ("PING", ""),
            ("SUBSCRIBE b", ">3 $9 subscribe $1 b :2 "),
            ("PUBLISH a x", ">3 $7 message $1 a $1 x "),
            ("UNSUBSCRIBE a", ">3 $11 unsubscribe $1 a :1 "),
            ("RESET", "+RESET "),
            ("PUBLISH b x", ":0 "),
        ] {
            assert_eq!(spaced(&server.run(line)), reply, "{line}");
        }
    }
}
