//! Connects the commands with the values that belong to the whole cluster. See `cluster::shared`.

use std::sync::Arc;

use parking_lot::MutexGuard;

use crate::acl::user::DEFAULT_NAME;
use crate::cluster::shared::{Kind, Name};
use crate::config::find_directive;
use crate::engine::Session;
use crate::engine::clients::ClientHandle;
use crate::engine::clients::origin::Origin;
use crate::engine::clients::session::{BlockedOn, CloseMode, ReplyMode};
use crate::engine::cluster::shared::{SharedGoal, SharedWait};
use crate::execution::context::{CommandResult, Cx};
use crate::execution::{Executor, RequestBatch};
use crate::resp::parser::parse_arrays;
use crate::resp::{ReplyError, ReplyWriter};
use crate::types::peer::Product;

const OUTDATED: ReplyError = ReplyError::new("TRYAGAIN The value has changed");

/// Begins a command that changes settings or users. Keep the result until [`reply_when_shared`] has run. Fails if the
/// command comes from [`apply_next`], and a client may have changed its value since.
pub(super) fn begin_change<'a>(cx: &Cx<'a>) -> Result<Option<MutexGuard<'a, ()>>, ReplyError> {
    let shared = &cx.engine().cluster.shared;
    let guard = cx.config().cluster_enabled.then(|| shared.change_lock.lock());
    let state = shared.lock();
    let is_outdated = cx.session.must_obey() && state.applying_ticket.is_some_and(|own| own != state.values.ticket());
    if is_outdated { Err(OUTDATED) } else { Ok(guard) }
}

/// Ends a command that has changed these values. On `standalone-port`, they become the values of all nodes, and the reply
/// waits for this. It does not wait in a transaction, or if the command closes the connection.
pub(super) fn reply_when_shared(
    cx: &mut Cx<'_>,
    names: impl IntoIterator<Item = Name>,
    write_reply: impl FnOnce(&mut ReplyWriter<'_>),
) -> CommandResult {
    let mut names = names.into_iter().peekable();
    let ticket = (cx.session.is_standalone() && names.peek().is_some()).then(|| cx.engine().share(names));
    reply_after(cx, ticket, write_reply)
}

/// Replies when a majority has the change with this ticket.
pub(super) fn reply_after(
    cx: &mut Cx<'_>,
    ticket: Option<u64>,
    write_reply: impl FnOnce(&mut ReplyWriter<'_>),
) -> CommandResult {
    let can_wait = !cx.denies_blocking() && cx.session.close_mode == CloseMode::KeepOpen;
    match ticket.filter(|_| can_wait && cx.session.reply_mode == ReplyMode::On) {
        Some(ticket) => {
            let mut reply = Vec::new();
            write_reply(&mut ReplyWriter::new(&mut reply, cx.session.protocol));
            cx.session.blocked_on = Some(BlockedOn::Shared(SharedWait::new(reply, SharedGoal::Completed(ticket))));
        }
        None => write_reply(&mut cx.reply),
    }
    Ok(())
}

/// Returns the shared values that CONFIG SET changes with this directive.
pub(super) fn names_of_directive(name: &[u8]) -> Vec<Name> {
    let found = find_directive(&String::from_utf8_lossy(name)).filter(|(directive, _)| directive.is_shared());
    let Some((directive, _)) = found else { return Vec::new() };
    let user = (directive.name == "requirepass").then(|| Name::new(Kind::User, DEFAULT_NAME));
    std::iter::once(Name::new(Kind::Setting, directive.name)).chain(user).collect()
}

/// Returns the command that gives a server this value.
fn command_for<'v>(name: &'v Name, value: Option<&'v [u8]>) -> Option<Vec<&'v [u8]>> {
    Some(match (name.parts()?, value) {
        ((Kind::Setting, name), Some(value)) if !names_of_directive(name).is_empty() => {
            vec![b"CONFIG", b"SET", name, value]
        }
        ((Kind::User, name), Some(rules)) => {
            [&b"ACL"[..], b"SETUSER", name, b"reset"].into_iter().chain(rules.split(|byte| *byte == b' ')).collect()
        }
        ((Kind::User, name), None) => vec![b"ACL", b"DELUSER", name],
        ((Kind::Script, _), Some(code)) => vec![b"SCRIPT", b"LOAD", code],
        ((Kind::Source, _), Some(words)) => [vec![&b"CLUSTER"[..], b"FOLLOW"], parse_arrays(words)?.pop()?].concat(),
        ((Kind::Source, _), None) => vec![b"CLUSTER", b"FOLLOW", b"NO", b"ONE"],
        ((Kind::ScriptFlush, _), _) => vec![b"SCRIPT", b"FLUSH"],
        ((Kind::UserSave, _), _) => vec![b"ACL", b"SAVE"],
        _ => return None,
    })
}

/// Lets this server use the next shared value that it may lack. Returns false if there is none, or if it must wait.
pub fn apply_next(executor: &mut Executor) -> bool {
    let engine = executor.worker.engine.clone();
    let value_of = |name: &Name| engine.cluster.shared.lock().values.get(name).map(|entry| entry.value.clone());
    let is_ready = !engine.scripting.busy.is_busy() && !engine.persistence.is_loading();
    let Some(name) = is_ready.then(|| engine.cluster.shared.lock().unapplied.pop_first()).flatten() else {
        return false;
    };
    let ticket = engine.cluster.shared.lock().values.ticket();
    let Some(value) = value_of(&name) else { return true };
    let is_needed = match name.is_event() {
        true => !name.is(Kind::UserSave) || !engine.config.load().aclfile.is_empty(),
        false => engine.value_in_use(&name).as_deref() != value.as_deref(),
    };
    let Some(args) = command_for(&name, value.as_deref()).filter(|_| is_needed) else { return true };
    engine.cluster.shared.lock().applying_ticket = Some(ticket);
    let (mut session, mut reply) = (Session::trusted(Arc::new(ClientHandle::placeholder())), Vec::new());
    session.origin = Origin::File { author: Product::Cairn };
    let batch = RequestBatch { arguments: &args, request_ends: &[args.len()], raw: None };
    let has_run = executor.run(&mut session, &batch, &mut reply).completed == 1;
    let is_refused = reply.get(1..).is_some_and(|text| text.starts_with(OUTDATED.bytes()));
    if reply.starts_with(b"-") && !is_refused {
        let (name, error) = (name.0.escape_ascii(), reply.trim_ascii_end().escape_ascii());
        tracing::warn!("This node cannot use the value of the cluster for {name}: {error}");
    }
    // A client may have changed the value meanwhile.
    let is_outdated = is_refused || value_of(&name).as_ref() != Some(&value);
    let mut shared = engine.cluster.shared.lock();
    shared.applying_ticket = None;
    let mut again: Vec<Name> = match name.parts() {
        Some((Kind::ScriptFlush, _)) => {
            shared.values.all().map(|entry| entry.name.clone()).filter(|name| name.is(Kind::Script)).collect()
        }
        Some((Kind::Setting, directive)) => names_of_directive(directive).split_off(1),
        _ => Vec::new(),
    };
    again.extend((!has_run || is_outdated).then_some(name));
    shared.unapplied.extend(again);
    has_run
}
