//! The state that a client of `standalone-port` takes along when another node begins to run its requests.
//!
//! Nothing is lost in silence. Watched keys count as changed, and a tracking client is told to flush its cache. A client
//! that can miss messages has no such state, so its connection must close.
//!
//! Between nodes, the state is a sequence of RESP arrays. The first word of each array names its content.

use super::lookup::CommandLookup;
use crate::base::number::parse_u64;
use crate::engine::clients::flag;
use crate::engine::clients::session::ReplyMode;
use crate::engine::messages::tracking::TrackingOptions;
use crate::engine::{Engine, Session};
use crate::resp::parser::parse_arrays;
use crate::resp::{Protocol, ReplyWriter, write_command};
use crate::store::DbIndex;

/// The flags of the client that belong to the state.
const HANDLE_FLAGS: [(u32, &str); 5] = [
    (flag::NO_EVICT, "no-evict"),
    (flag::NO_TOUCH, "no-touch"),
    (flag::FOLLOWS_REDIRECTS, "redirect"),
    (flag::IMPORT_SOURCE, "import-source"),
    (flag::READS_REPLICAS, "readonly"),
];
const REPLY_MODES: [(ReplyMode, &str); 3] =
    [(ReplyMode::Off, "reply-off"), (ReplyMode::SkipNext, "skip-next"), (ReplyMode::Skip, "skip")];

/// Returns false if the session cannot continue on another node.
pub fn is_portable(session: &Session) -> bool {
    session.subscriptions().is_none()
        && !session.is_monitor
        && session.replica.is_none()
        && session.tracking.as_ref().is_none_or(|tracking| tracking.options.redirect == 0)
}

/// Appends the state of a portable session to `out`.
pub fn capture(session: &Session, out: &mut Vec<u8>) {
    capture_for_shards(session, out);
    let has_watch = session.has_lost_watch || session.has_remote_watch || !session.watched_keys().is_empty();
    let reply_modes = REPLY_MODES.iter().map(|(mode, word)| (session.reply_mode == *mode, *word));
    reply_modes
        .chain([(has_watch, "watch")])
        .filter(|(is_on, _)| *is_on)
        .for_each(|(_, word)| write_command(out, &[word]));
    if let Some(transaction) = &session.transaction {
        let queued_db = transaction.queued_db.map_or(String::new(), |db| db.to_string());
        write_command(out, &["multi", if transaction.has_error { "1" } else { "0" }, &queued_db]);
        for queued in &transaction.queue {
            let arguments = queued.arguments.iter().map(Vec::as_slice);
            write_command(out, &std::iter::once(&b"queued"[..]).chain(arguments).collect::<Vec<_>>());
        }
    }
}

/// Appends the part of the state that the shard sessions of a routed client need.
pub fn capture_for_shards(session: &Session, out: &mut Vec<u8>) {
    if let Some(user) = session.logged_in_user() {
        write_command(out, &[&b"user"[..], &user.name]);
    }
    if session.db != 0 {
        write_command(out, &["db", &session.db.to_string()]);
    }
    let names = session.handle.names.lock();
    write_command(out, &["names", &names.name, &names.library_name, &names.library_version]);
    drop(names);
    let of_handle = HANDLE_FLAGS.iter().map(|(bit, word)| (session.handle.has_flag(*bit), *word));
    let switches = [
        (session.protocol == Protocol::Resp3, "resp3"),
        (session.is_debugging_scripts, "debug"),
        (session.is_monitor, "monitor"),
    ];
    of_handle.chain(switches).filter(|(is_on, _)| *is_on).for_each(|(_, word)| write_command(out, &[word]));
    if let Some(tracking) = &session.tracking {
        let TrackingOptions { broadcast, opt_in, opt_out, no_loop, .. } = tracking.options;
        let options = [broadcast, opt_in, opt_out, no_loop, tracking.has_caching_override].map(u8::from);
        let prefixes = tracking.prefixes.iter().map(|prefix| &prefix[..]);
        write_command(out, &[&b"tracking"[..], &options].into_iter().chain(prefixes).collect::<Vec<_>>());
    }
}

/// Removes all that this node keeps for a session, because another node runs its requests from now on.
pub fn release(session: &mut Session, engine: &Engine) {
    session.take_transaction();
    session.unwatch(engine, |_, _| false);
    session.stop_notifications(engine);
}

/// Gives the state to a new or released session, or to a shard session. Appends messages for the client to `output`. Returns `None` if the state is
/// invalid, or if this node lacks its user or database.
pub fn restore(
    state: &[u8],
    session: &mut Session,
    engine: &Engine,
    lookup: &CommandLookup,
    output: &mut Vec<u8>,
) -> Option<()> {
    let text = |word: &[u8]| String::from_utf8(word.to_vec()).ok();
    let database = |word: &[u8]| {
        parse_u64(word).and_then(|db| DbIndex::try_from(db).ok()).filter(|db| *db < engine.keyspace.database_count())
    };
    let arrays = parse_arrays(state)?;
    let lacks = |word: &str| arrays.iter().all(|words| words.first() != Some(&word.as_bytes()));
    // Other threads can send messages to a shard session now. So its user and its tracking must have no gap.
    if lacks("user") {
        session.log_out(&engine.users);
    }
    if lacks("tracking") {
        engine.tracking.disable(&engine.keyspace, &session.handle, &mut session.tracking);
    }
    if lacks("monitor") {
        session.stop_monitor(engine);
    }
    session.select(0);
    session.set_protocol(Protocol::Resp2);
    HANDLE_FLAGS.iter().for_each(|(bit, _)| session.handle.set_flag(*bit, false));
    (session.reply_mode, session.is_debugging_scripts) = (ReplyMode::On, false);
    for words in &arrays {
        match *words.as_slice() {
            [b"user", name] => session.log_in(engine.users.get(name)?, &engine.users),
            [b"monitor"] => {
                session.is_monitor = true;
                engine.clients.add_monitor(session.handle.clone());
            }
            [b"db", db] => session.select(database(db)?),
            [b"names", name, library_name, library_version] => {
                let mut names = session.handle.names.lock();
                (names.name, names.library_name) = (text(name)?, text(library_name)?);
                names.library_version = text(library_version)?;
            }
            [b"resp3"] => session.set_protocol(Protocol::Resp3),
            [b"debug"] => session.is_debugging_scripts = true,
            [b"watch"] => session.has_lost_watch = true,
            [b"tracking", options, ref prefixes @ ..] => {
                let [broadcast, opt_in, opt_out, no_loop, has_override] =
                    <[u8; 5]>::try_from(options).ok()?.map(|byte| byte == 1);
                let options = TrackingOptions { broadcast, opt_in, opt_out, no_loop, redirect: 0 };
                restore_tracking(session, engine, options, prefixes);
                session.tracking.as_mut()?.has_caching_override = has_override;
                if session.protocol == Protocol::Resp3 && !session.is_shard_session() {
                    let mut message = ReplyWriter::new(output, Protocol::Resp3);
                    message.push(2);
                    message.bulk_text("invalidate");
                    message.null();
                }
            }
            [b"multi", has_error, queued_db] => {
                session.begin_transaction();
                let transaction = session.transaction.as_mut()?;
                (transaction.has_error, transaction.queued_db) = (has_error == b"1", database(queued_db));
            }
            [b"queued", ref args @ ..] if !args.is_empty() => match lookup.resolve(args) {
                Ok(command) if command.spec.accepts(args.len()) => session.enqueue(command.id.0, args),
                Ok(_) | Err(_) => session.set_transaction_error(),
            },
            [word] => match HANDLE_FLAGS.iter().find(|(_, known)| known.as_bytes() == word) {
                Some((bit, _)) => session.handle.set_flag(*bit, true),
                None => session.reply_mode = REPLY_MODES.iter().find(|(_, known)| known.as_bytes() == word)?.0,
            },
            _ => return None,
        }
    }
    session.no_touch = session.handle.has_flag(flag::NO_TOUCH);
    session.reads_replicas = session.handle.has_flag(flag::READS_REPLICAS);
    Some(())
}

fn restore_tracking(session: &mut Session, engine: &Engine, options: TrackingOptions, prefixes: &[&[u8]]) {
    if let Some(old) = &session.tracking {
        let keeps_prefixes = old.prefixes.iter().all(|prefix| prefixes.contains(&&prefix[..]));
        if keeps_prefixes && old.prefixes.len() == prefixes.len() && old.options == options {
            return;
        } else if !keeps_prefixes || old.options.broadcast != options.broadcast {
            engine.tracking.disable(&engine.keyspace, &session.handle, &mut session.tracking);
        }
    }
    engine.tracking.enable(&engine.keyspace, &session.handle, &mut session.tracking, options, prefixes);
}
