//! Publishes keyspace events after a command, and records which keys a client with CLIENT TRACKING has read.
//!
//! The events are published and the reads are recorded while the slots of the command are locked. So events have the
//! correct order, and each change after a read causes an invalidation.

use super::context::Cx;
use super::keys::{self, KeyRefs};
use super::spec::{KEEPS_CACHING, PUBSUB, READONLY, category};
use crate::engine::command_keyspace::KeyChanges;
use crate::engine::messages::notify;

/// Sends invalidations to clients that cache a changed key, and then publishes the keyspace events of the command. So a
/// client that reacts to an event reads no old value from its cache.
#[cold]
pub fn publish_events(cx: &mut Cx<'_>) {
    if cx.session.evaluating.is_some() {
        return;
    }
    let engine = cx.engine();
    let (wakes, changed_keys) = (&mut *cx.worker.wakes.borrow_mut(), &mut *cx.worker.broadcast_keys.borrow_mut());
    let KeyChanges { keys: changed, is_flushed: flushed } = cx.keyspace.notifications.take_key_changes();
    let client = cx.session.handle.id;
    for key in changed {
        engine.tracking.invalidate(&engine.clients, &key.key, client, key.is_expired, changed_keys, wakes);
    }
    if flushed {
        engine.tracking.invalidate_all(&engine.clients, wakes);
    }
    let (enabled_events, mut events) =
        (cx.keyspace.notifications.enabled_events, cx.keyspace.notifications.take_events());
    // The subscribers of `standalone-port` get the events of all shards. For them, a move changes no key.
    if !engine.may_have_event_subscribers() || cx.session.slot_import().is_some() && engine.cluster.is_routed() {
        events.clear();
    }
    if !cx.in_exec || !events.is_empty() {
        engine.tracking.broadcast(changed_keys, wakes, &engine.clients, &engine.users);
    }
    for event in events {
        notify::publish(engine, enabled_events, event.db, event.name, &event.key, &event.fields, wakes);
    }
}

/// Records the keys that the command has read, if its client uses CLIENT TRACKING.
#[cold]
pub fn track_reads(cx: &mut Cx<'_>, args: &[&[u8]]) {
    let Some(tracking) = &mut cx.session.tracking else { return };
    // Reads of a script are recorded when its commands run.
    let is_script = cx.command.categories & category::SCRIPTING != 0;
    if cx.command.has(READONLY) && !is_script && !cx.command.has(PUBSUB) && tracking.tracks_reads() {
        let mut found = KeyRefs::new();
        // If the keys are invalid, the command has read nothing.
        if keys::find_keys(cx.command, args, &mut found).is_ok() {
            let client = cx.session.handle.id;
            for key in &found {
                cx.worker.engine.tracking.track_read(client, args[key.index as usize]);
            }
        }
    }
    // CLIENT CACHING applies only to the next command or transaction.
    let is_kept = cx.command.has(KEEPS_CACHING)
        || cx.command.parent.is_some_and(|parent| super::registry::by_id(parent).has(KEEPS_CACHING));
    if cx.session.transaction.is_none() && !cx.in_exec && !is_kept {
        tracking.has_caching_override = false;
    }
}

#[cfg(test)]
mod tests {
    use crate::config::special_values::KeyspaceEvents;
    use crate::execution::testing::TestServer;

    /// Returns the events that client 1 received since the last call, for example "set a, del b".
    fn received_events(server: &mut TestServer) -> String {
        let messages = server.messages(1);
        let lines: Vec<&str> = messages.split("\r\n").collect();
        let events: Vec<String> = lines
            .chunks_exact(9)
            .map(|message| format!("{} {}", message[6].split_once("__:").unwrap().1, message[8]))
            .collect();
        events.join(", ")
    }

    #[test]
    fn events_of_commands() {
        let mut server = TestServer::with_config(|config| {
            let classes = KeyspaceEvents::ALL | KeyspaceEvents::NEW_KEY | KeyspaceEvents::KEY_MISS;
            config.notify_keyspace_events = KeyspaceEvents(classes | KeyspaceEvents::KEYEVENT);
        });
        server.run_as(1, "PSUBSCRIBE *");
        for (line, events) in [
            ("SET a 1", "new a, set a"),
            ("SET a 1 EX 100", "set a, expire a"),
            ("SET a 1 NX", ""),
            ("SETEX a 100 1", "set a, expire a"),
            ("GET none", "keymiss none"),
            ("EXISTS none a", "keymiss none"),
            ("GETSET a 2", "set a"),
            ("GETEX a EX 10", "expire a"),
            ("GETEX a PERSIST", "persist a"),
            ("GETEX a", ""),
            ("INCR a", "incrby a"),
            ("INCRBYFLOAT a 1", "incrbyfloat a"),
            ("APPEND b x", "new b, append b"),
            ("SETRANGE b 1 y", "setrange b"),
            ("SETRANGE b 1 \"\"", ""),
            ("SETBIT b 1 1", ""),
            ("SETBIT b 1 0", "setbit b"),
            ("BITFIELD b GET u8 0", ""),
            ("BITFIELD c SET u8 0 1", "new c, setbit c"),
            ("BITFIELD c OVERFLOW FAIL SET u2 100 9", ""),
            ("BITOP NOT d b", "new d, set d"),
            ("BITOP NOT d none", "keymiss none, del d"),
            ("MSET b 1 c 1", "set b, set c"),
            ("MSETEX 2 b 1 c 1 EX 100", "expire b, set b, expire c, set c"),
            ("MSETEX 2 b 1 c 1 NX", ""),
            ("SET d 1 IFEQ none", ""),
            ("DELEX d IFEQ none", "keymiss d"),
            ("DELEX c IFEQ 1", "del c"),
            ("SET c 1", "new c, set c"),
            ("SETNX b 1", ""),
            ("RENAME b x", "new x, rename_from b, rename_to x"),
            ("RENAME x c", "new c, rename_from x, rename_to c"),
            ("COPY c b", "new b, copy_to b"),
            ("MOVE b 3", "new b, move_from b, move_to b"),
            (r#"RESTORE c 0 "\x00\x02 1\n\x00?\xe5y\x1a\xe5\xde\xfb\x1b" REPLACE"#, "new c, restore c"),
            ("EXPIRE c 100", "expire c"),
            ("PERSIST c", "persist c"),
            ("EXPIRE c -1", "del c"),
            ("GETDEL a", "del a"),
            ("MULTI", ""),
            ("SET a 1", ""),
            ("DEL a none", ""),
            ("EXEC", "new a, set a, del a"),
            ("FLUSHALL", ""),
        ] {
            server.run(line);
            assert_eq!(received_events(&mut server), events, "{line}");
        }
        server.insert_expired(0, "old");
        server.run("DEL old");
        assert_eq!(received_events(&mut server), "expired old");
        server.insert_expired(0, "old");
        server.run("RANDOMKEY");
        assert_eq!(received_events(&mut server), "expired old");
    }

    #[test]
    fn channels_of_events() {
        for (letters, channels) in [
            (KeyspaceEvents::STRING, ""),
            (KeyspaceEvents::STRING | KeyspaceEvents::KEYSPACE, "__keyspace@2__:k set"),
            (KeyspaceEvents::STRING | KeyspaceEvents::KEYEVENT, "__keyevent@2__:set k"),
            (KeyspaceEvents::LIST | KeyspaceEvents::KEYEVENT, ""),
        ] {
            let mut server = TestServer::with_config(|config| config.notify_keyspace_events = KeyspaceEvents(letters));
            server.run_as(1, "PSUBSCRIBE *");
            server.run("SELECT 2");
            server.run("SET k v");
            let messages = server.messages(1);
            let lines: Vec<&str> = messages.lines().collect();
            let seen = if lines.is_empty() { String::new() } else { format!("{} {}", lines[6], lines[8]) };
            assert_eq!(seen, channels, "{letters}");
        }
    }
}
