//! Rows of the transaction commands.

use crate::commands::connection::transactions;
use crate::engine::persistence_state::restriction;
use crate::execution::Handler;
use crate::execution::keys::*;
use crate::execution::spec::*;
use category::TRANSACTION;

const fn row(name: &'static str, arity: i16, flags: Flags, categories: Categories, handler: Handler) -> CommandSpec {
    CommandSpec::new(CommandGroup::Transactions, name, arity, flags, categories, handler)
}

pub static ROWS: &[CommandSpec] = &[
    row(
        "discard",
        1,
        NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY | NEVER_QUEUED,
        TRANSACTION,
        transactions::discard,
    )
    .doc("2.0.0", "Discards the queued commands and ends the transaction.", "O(N), N: commands queued"),
    row(
        "exec",
        1,
        NOSCRIPT | LOADING | STALE | SKIP_SLOWLOG | NEVER_QUEUED | RUNS_QUEUE,
        TRANSACTION,
        transactions::exec,
    )
    .doc("1.2.0", "Runs the queued commands as one atomic step.", "Depends on the commands queued"),
    row(
        "multi",
        1,
        NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY | NEVER_QUEUED | BEGINS_QUEUE | ALLOWED_IN_MOVE,
        TRANSACTION,
        transactions::multi,
    )
    .doc("1.2.0", "Begins a transaction: commands are queued until EXEC.", "O(1)"),
    row("unwatch", 1, NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY, TRANSACTION, transactions::unwatch).doc(
        "2.2.0",
        "Stops watching all keys.",
        "O(1)",
    ),
    row(
        "watch",
        -2,
        NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY | NEVER_QUEUED | IGNORES_VALUES,
        TRANSACTION,
        transactions::watch,
    )
    .spread(Spread::Watch)
    // A busy script may hold the slots of the keys.
    .refused_if(restriction::BUSY_SCRIPT, |_| true)
    .doc("2.2.0", "Makes the next EXEC fail if one of these keys changes.", "O(1) for each key")
    .keys(&[keys_from(1, 1, RO)])
    .args(&[key("key", 0).multiple()]),
];
