//! The line that describes a client in CLIENT LIST, CLIENT INFO and ACL LOG.

use std::borrow::Cow;
use std::sync::atomic::Ordering;

use super::registry::{self, CommandId};
use super::statistics::request_bytes;
use crate::base::clock;
use crate::base::quoting::escape;
use crate::engine::clients::{ClientHandle, ClientKind, ClientState, NO_COMMAND, flag};

/// Returns the value of the field `flags`.
pub fn flag_letters(client: &ClientHandle) -> String {
    let (kind, state, has) = (client.kind(), client.state(), |flag| client.has_flag(flag));
    let has_changed_key = client.watched.lock().flag.as_ref().is_some_and(|flag| flag.load(Ordering::Relaxed));
    let letters = [
        (kind == ClientKind::Replica, 'S'),
        (kind == ClientKind::Primary, 'M'),
        (has(flag::MONITOR), 'O'),
        (has(flag::PUBSUB), 'P'),
        (has(flag::MULTI), 'x'),
        (has(flag::BLOCKED), 'b'),
        (has(flag::TRACKING), 't'),
        (has(flag::TRACKING_BROKEN), 'R'),
        (has(flag::TRACKING_BROADCAST), 'B'),
        (has_changed_key, 'd'),
        (matches!(state, ClientState::Draining | ClientState::Closing), 'c'),
        (state == ClientState::Killed, 'A'),
        (has(flag::UNIX_SOCKET), 'U'),
        (has(flag::READS_REPLICAS), 'r'),
        (has(flag::NO_EVICT), 'e'),
        (has(flag::NO_TOUCH), 'T'),
        (has(flag::IMPORT_SOURCE), 'I'),
        (kind == ClientKind::MoveSource, 'i'),
    ];
    let letters: String = letters.into_iter().filter_map(|(is_set, letter)| is_set.then_some(letter)).collect();
    if letters.is_empty() { "N".into() } else { letters }
}

/// Returns `text` as the value of one field of the line.
pub fn field_value(text: &[u8]) -> Cow<'_, str> {
    escape(text, &[' '])
}

/// Appends the line that describes `client`. `args` are the arguments of the command that `caller` is running. Their
/// size only counts if `client` is `caller`.
pub fn write_client_info(caller: &ClientHandle, args: &[&[u8]], client: &ClientHandle, line: &mut String) {
    let names = client.names.lock().clone();
    let is_self = client.id == caller.id;
    let seconds_since = |ms: u64| clock::steady_ms().saturating_sub(ms) / 1000;
    let idle_seconds = if is_self { 0 } else { seconds_since(client.last_active_ms.load(Ordering::Relaxed)) };
    let argument_bytes: usize = if is_self { args.iter().map(|argument| argument.len()).sum() } else { 0 };
    let request_bytes = if is_self { request_bytes(args) } else { 0 };
    let output_bytes = client.output_bytes.load(Ordering::Relaxed) + client.mailbox_bytes();
    let command = match client.last_command.load(Ordering::Relaxed) {
        NO_COMMAND => "NULL",
        id => &registry::by_id(CommandId(id)).full_name,
    };
    let subscriptions = client.subscription_counts.each_ref().map(|count| count.load(Ordering::Relaxed));
    let redirect = match client.has_flag(flag::TRACKING) {
        true => client.redirect.load(Ordering::Relaxed) as i64,
        false => -1,
    };
    line.push_str(&format!(
        "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={} db={} sub={} psub={} ssub={} multi={} qbuf={} \
         qbuf-free={} argv-mem={} multi-mem={} rbs=0 rbp=0 obl=0 oll={} omem={} tot-mem={} events={} cmd={} user={} \
         redir={} resp={} lib-name={} lib-ver={}",
        client.id,
        field_value(client.peer.address().as_bytes()),
        field_value(client.peer.local_address().as_bytes()),
        client.file_descriptor,
        names.name,
        seconds_since(client.connected_ms),
        idle_seconds,
        flag_letters(client),
        client.db.load(Ordering::Relaxed),
        subscriptions[0],
        subscriptions[1],
        subscriptions[2],
        client.queued_commands.load(Ordering::Relaxed),
        client.query_buffer_bytes.load(Ordering::Relaxed).max(request_bytes),
        client.query_buffer_free_bytes.load(Ordering::Relaxed),
        argument_bytes,
        client.queue_bytes.load(Ordering::Relaxed),
        usize::from(output_bytes > 0),
        output_bytes,
        client.memory_bytes() + argument_bytes,
        if output_bytes > 0 { "rw" } else { "r" },
        command,
        field_value(&names.user),
        redirect,
        client.protocol.load(Ordering::Relaxed),
        names.library_name,
        names.library_version,
    ));
    // Add new fields at the end, because some programs find a field by its position.
    let shared_bytes = client.output_shared_bytes.load(Ordering::Relaxed);
    let watched_keys = client.watched.lock().key_hashes.len();
    line.push_str(&format!(
        " watch={watched_keys} omem-shared={shared_bytes} omem-unshared={} io-thread={} tot-net-in={} \
         tot-net-out={} tot-cmds={} read-events={} avg-pipeline-len-sum={} avg-pipeline-len-cnt={}\n",
        output_bytes.saturating_sub(shared_bytes),
        client.worker,
        client.input_bytes_total.load(Ordering::Relaxed),
        client.output_bytes_total.load(Ordering::Relaxed),
        client.commands_total.get(),
        client.reads_total.get(),
        client.pipelines.requests.get(),
        client.pipelines.count.get(),
    ));
}
