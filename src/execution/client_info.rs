//! The line that describes a client in CLIENT LIST, CLIENT INFO and ACL LOG.

use std::borrow::Cow;
use std::sync::atomic::Ordering;

use super::registry::{self, CommandId};
use crate::base::clock;
use crate::base::number::DecimalText;
use crate::base::quoting::escape;
use crate::engine::clients::{ClientHandle, NO_COMMAND, flag};

/// Returns the size of a request in the protocol, in bytes. It includes the line with the number of arguments, and the
/// line with the length of each argument.
fn request_bytes(args: &[&[u8]]) -> usize {
    let line_bytes = |number: usize| DecimalText::new(number as i64).as_bytes().len() + 3;
    line_bytes(args.len()) + args.iter().map(|argument| line_bytes(argument.len()) + argument.len() + 2).sum::<usize>()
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
         redir={} resp={} lib-name={} lib-ver={}\n",
        client.id,
        field_value(client.peer.address().as_bytes()),
        field_value(client.peer.local_address().as_bytes()),
        client.file_descriptor,
        names.name,
        seconds_since(client.connected_ms),
        idle_seconds,
        flag::letters(client.flags.load(Ordering::Relaxed)),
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
}
