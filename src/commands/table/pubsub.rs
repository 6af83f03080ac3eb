//! Rows of the publish and subscribe commands.

use crate::commands::connection::pubsub;
use crate::execution::Handler;
use crate::execution::keys::*;
use crate::execution::spec::*;

const fn row(name: &'static str, arity: i16, flags: Flags, handler: Handler) -> CommandSpec {
    CommandSpec::new(CommandGroup::PubSub, name, arity, flags, 0, handler)
}

const SUBSCRIBE_FLAGS: Flags = PUBSUB | NOSCRIPT | LOADING | STALE | ALLOWED_IN_PUBSUB | CAUSES_OUTPUT;
const PUBLISH_FLAGS: Flags = PUBSUB | LOADING | STALE | FAST | MAY_REPLICATE | PUBLISHES;

pub static ROWS: &[CommandSpec] = &[
    row("psubscribe", -2, SUBSCRIBE_FLAGS, pubsub::psubscribe)
        .channels(Channels::Patterns)
        .doc("2.0.0", "Subscribes to the channels that match patterns.", "O(N), N: patterns given")
        .args(&[pattern("pattern").multiple()]),
    row("publish", 3, PUBLISH_FLAGS, pubsub::publish)
        .channels(Channels::First)
        .doc(
            "2.0.0",
            "Sends a message to a channel.",
            "O(N+M), N: subscribers of the channel, M: patterns of all clients",
        )
        .args(&[string("channel"), string("message")]),
    CommandSpec::container(CommandGroup::PubSub, "pubsub")
        .doc("2.8.0", "Commands about channels and their subscribers.", "Depends on the subcommand")
        .subcommands(&[
            row("channels", -2, PUBSUB | LOADING | STALE, pubsub::channels)
                .spread(Spread::Nodes(Merge::Union))
                .doc("2.8.0", "Lists the channels that have subscribers.", "O(N), N: channels with subscribers")
                .args(&[pattern("pattern").optional()]),
            row("help", 2, LOADING | STALE, pubsub::help).doc("6.2.0", "Lists the subcommands.", "O(1)"),
            row("numpat", 2, PUBSUB | LOADING | STALE, pubsub::numpat).spread(Spread::Nodes(Merge::Patterns)).doc(
                "2.8.0",
                "Counts the patterns that have subscribers.",
                "O(1)",
            ),
            row("numsub", -2, PUBSUB | LOADING | STALE, pubsub::numsub)
                .spread(Spread::Nodes(Merge::Sum))
                .doc("2.8.0", "Counts the subscribers of channels.", "O(N), N: channels given")
                .args(&[string("channel").optional().multiple()]),
            row("shardchannels", -2, PUBSUB | LOADING | STALE, pubsub::shardchannels)
                .spread(Spread::Nodes(Merge::Union))
                .doc(
                    "7.0.0",
                    "Lists the shard channels that have subscribers.",
                    "O(N), N: shard channels with subscribers",
                )
                .args(&[pattern("pattern").optional()]),
            row("shardnumsub", -2, PUBSUB | LOADING | STALE, pubsub::shardnumsub)
                .spread(Spread::Nodes(Merge::Sum))
                .doc("7.0.0", "Counts the subscribers of shard channels.", "O(N), N: shard channels given")
                .args(&[string("shardchannel").optional().multiple()]),
        ]),
    row("punsubscribe", -1, SUBSCRIBE_FLAGS, pubsub::punsubscribe)
        .doc("2.0.0", "Unsubscribes from patterns.", "O(N), N: patterns that end")
        .args(&[pattern("pattern").optional().multiple()]),
    row("spublish", 3, PUBLISH_FLAGS, pubsub::spublish)
        .channels(Channels::First)
        .doc("7.0.0", "Sends a message to a shard channel.", "O(N), N: subscribers of the channel")
        .keys(&[key_at(1, NOT_KEY)])
        .args(&[string("shardchannel"), string("message")]),
    row("ssubscribe", -2, SUBSCRIBE_FLAGS, pubsub::ssubscribe)
        .channels(Channels::All)
        .doc("7.0.0", "Subscribes to shard channels.", "O(N), N: shard channels given")
        .keys(&[keys_from(1, 1, NOT_KEY)])
        .args(&[string("shardchannel").multiple()]),
    row("subscribe", -2, SUBSCRIBE_FLAGS, pubsub::subscribe)
        .channels(Channels::All)
        .doc("2.0.0", "Subscribes to channels.", "O(N), N: channels given")
        .args(&[string("channel").multiple()]),
    row("sunsubscribe", -1, SUBSCRIBE_FLAGS, pubsub::sunsubscribe)
        .doc("7.0.0", "Unsubscribes from shard channels.", "O(N), N: shard channels that end")
        .keys(&[keys_from(1, 1, NOT_KEY)])
        .args(&[string("shardchannel").optional().multiple()]),
    row("unsubscribe", -1, SUBSCRIBE_FLAGS, pubsub::unsubscribe)
        .doc("2.0.0", "Unsubscribes from channels.", "O(N), N: channels that end")
        .args(&[string("channel").optional().multiple()]),
];
