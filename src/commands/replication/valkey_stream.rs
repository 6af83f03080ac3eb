//! CLUSTER commands that a Valkey primary sends to its replicas. Calls from normal clients go to the module `cluster`.

use crate::cluster::admin::FailoverMode;
use crate::cluster::moves::peer_imports::ImportNotice;
use crate::commands::cluster;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::ReplyError;

/// CLUSTER SETSLOT. A replica remembers the open slots, so that it can continue their move after a failover.
pub fn setslot(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if !cx.session.is_from_primary() {
        return cluster::setslot(cx, args);
    }
    let (slot, change) = cluster::parse_slot_change(cluster::split_timeout(args).0)?;
    cx.engine().administer_cluster(|state| state.read_slot_change_of_primary(slot, change));
    cx.reply.ok();
    Ok(())
}

/// CLUSTER FAILOVER. On shutdown, a Valkey primary sends `CLUSTER FAILOVER FORCE REPLICAID id` to all its replicas.
/// Only the replica with this id starts a failover.
pub fn failover(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let id = match args {
        [_, _, _, option, id] if cx.session.is_from_primary() && option.eq_ignore_ascii_case(b"replicaid") => *id,
        _ => return cluster::failover(cx, args),
    };
    let result = cx.engine().administer_cluster(|state| match state.myself().id.as_bytes() == id {
        true => state.fail_over(FailoverMode::Force),
        false => Ok(()),
    });
    result.unwrap_or(Ok(())).map_err(|error| ReplyError::Text(format!("ERR {error}").into()))?;
    cx.reply.ok();
    Ok(())
}

/// CLUSTER SYNCSLOTS reports the progress of a slot migration of Valkey or Redis 8. Normal replicated commands add and
/// remove its keys. A replica only notes which slots its primary imports.
pub fn syncslots(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if !cx.session.is_from_primary() {
        return cluster::syncslots(cx, args);
    }
    if let Some(notice) = ImportNotice::parse(&args[2..]) {
        cx.engine().administer_cluster(|state| state.read_import_of_primary(notice));
    }
    cx.reply.ok();
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::execution::testing::TestServer;

    #[test]
    fn replicas_accept_the_commands_only_from_their_primary() {
        let mut server = TestServer::new();
        let lines =
            ["CLUSTER SETSLOT 1 STABLE", "CLUSTER FAILOVER FORCE REPLICAID other", "CLUSTER SYNCSLOTS SNAPSHOT-EOF"];
        for line in lines {
            assert!(server.run(line).starts_with("-ERR"), "{line}");
        }
        server.session(0).origin = crate::engine::clients::origin::Origin::primary();
        for line in lines {
            assert_eq!(server.run(line), "+OK\r\n", "{line}");
        }
    }
}
