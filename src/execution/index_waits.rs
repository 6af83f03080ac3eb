//! Prevents a request from holding all slots while it builds or empties a whole index.
//!
//! A transaction or a script with a query begins only when its index is built. A long removal runs in *steps*: its
//! request runs again and again, and other clients run in between.

use cairn_search::{Field, FieldKind};

use super::context::Cx;
use super::delays::DelayReason;
use super::registry::{self, Command};
use super::request::Request;
use super::spec::{RUNS_QUEUE, RUNS_SCRIPT};
use super::{queue, scripts};
use crate::engine::clients::session::Steps;
use crate::engine::command_keyspace::Rerun;
use crate::engine::search::LiveIndex;
use crate::engine::{Session, Worker};

pub(super) const BUILD: DelayReason = DelayReason::LongWork { delay_ms: 5 };
pub(super) const NEXT_STEP: DelayReason = DelayReason::LongWork { delay_ms: 1 };
/// A longer argument of a script is data, and names neither a command nor an index.
const NAME_BYTES_MAX: usize = 1024;

/// Returns true if EXEC or a script has a query whose index is being built.
#[cold]
pub(super) fn needs_unbuilt_index(worker: &Worker, session: &Session, request: Request<'_>) -> bool {
    let waits = |command: &Command, args: &[&[u8]]| match command.spec.waits_for_index {
        Some(waits) => waits(worker, args),
        None => command.has(RUNS_SCRIPT) && script_waits(worker, command, args),
    };
    let can_wait = request.has_valid_arity() && !session.must_obey() && !session.cannot_be_delayed();
    can_wait
        && !session.needs_auth()
        && !request.is_for_queue(session)
        && match request.command.has(RUNS_QUEUE) {
            true => queue::requests(session).any(|(command, args)| waits(command, &args)),
            false => request.command.has(RUNS_SCRIPT) && script_waits(worker, request.command, request.args),
        }
}

/// The commands of a script are not known before it runs. So it waits if its code or its arguments have the name of a
/// query command, and the name of an index that may be unable to answer.
fn script_waits(worker: &Worker, command: &Command, args: &[&[u8]]) -> bool {
    scripts::with_code(worker, command, args, |code| {
        let texts = || args[2..].iter().copied().filter(|text| text.len() <= NAME_BYTES_MAX).chain([code]);
        let is_separator = |byte: &u8| !byte.is_ascii_alphabetic() && *byte != b'.';
        if !texts().flat_map(|text| text.split(is_separator)).any(is_query_command) {
            return false;
        }
        let is_named = |name: &Vec<u8>| texts().any(|text| memchr::memmem::find(text, name).is_some());
        let may_be_used =
            |field: &Field| matches!(field.kind, FieldKind::Text(_)) || texts().any(|text| field.is_named_in(text));
        let (catalog, all) = (worker.engine.catalog.current(), worker.engine.indexes.all());
        all.iter().filter(|live| live.is_building()).any(|live| {
            let mut aliases = catalog.indexes.get(&live.name).into_iter().flat_map(|index| &index.aliases);
            (is_named(&live.name) || aliases.any(is_named))
                && live.previous().is_none_or(|previous| live.fields_after(&previous).iter().any(may_be_used))
        })
    })
}

fn is_query_command(word: &[u8]) -> bool {
    let has_name =
        |it: &Command| it.spec.waits_for_index.is_some() && word.eq_ignore_ascii_case(it.spec.name.as_bytes());
    word.get(..3).is_some_and(|start| start.eq_ignore_ascii_case(b"ft.")) && registry::all().iter().any(has_name)
}

impl Cx<'_> {
    /// Returns the progress of the request, unless this is its first step.
    pub(crate) fn steps(&self) -> Option<&Steps> {
        self.session.steps.as_deref().filter(|steps| steps.command_count == self.session.handle.commands_total.get())
    }

    /// Lets the request run again after a pause, from the start of its handler. Its changes so far stay, and its reply is
    /// dropped. The next step must check that it still works on this index.
    pub fn continue_later(&mut self, live: &LiveIndex) {
        assert!(self.can_use_pool(), "the client can wait");
        self.session.steps = Some(Box::new(Steps {
            command_count: self.session.handle.commands_total.get(),
            count: self.steps().map_or(0, |steps| steps.count) + 1,
            index: live.identity(),
        }));
        self.keyspace.slots.rerun = Some(Rerun::NextStep);
    }
}
