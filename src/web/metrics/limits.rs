//! The metrics that redis_exporter reads with CONFIG GET and COMMANDLOG LEN. These numbers come from the engine, because
//! a user with CONFIG GET could read passwords, too.

use super::exposition::Exposition;
use super::info::Info;
use crate::config::Config;
use crate::engine::Engine;
use crate::metrics::slow_log::LogKind;

/// Number of databases that get series while they are empty. `databases` can be very large.
const EMPTY_DATABASES_MAX: usize = 256;

pub(super) fn add_to(out: &mut Exposition, engine: &Engine, info: &Info<'_>) {
    let config = engine.config.load();
    add_output_limits(out, &config);
    add_command_logs(out, engine, &config);
    for db in (0..usize::from(engine.keyspace.database_count()).min(EMPTY_DATABASES_MAX)).map(|db| format!("db{db}")) {
        if !info.has(&db) {
            out.add("redis_db_keys", &[("db", &db)], 0);
            out.add("redis_db_keys_expiring", &[("db", &db)], 0);
        }
    }
}

fn add_output_limits(out: &mut Exposition, config: &Config) {
    const BYTES: &str = "redis_config_client_output_buffer_limit_bytes";
    const SECONDS: &str = "redis_config_client_output_buffer_limit_overcome_seconds";
    let limits = config.client_output_buffer_limit;
    for (class, limit) in [("normal", limits.normal), ("slave", limits.replica), ("pubsub", limits.pubsub)] {
        out.add(BYTES, &[("class", class), ("limit", "hard")], limit.hard_bytes);
        out.add(BYTES, &[("class", class), ("limit", "soft")], limit.soft_bytes);
        out.add(SECONDS, &[("class", class), ("limit", "soft")], limit.soft_seconds);
    }
}

fn add_command_logs(out: &mut Exposition, engine: &Engine, config: &Config) {
    let length = |kind| engine.statistics.command_log(kind).len();
    out.add("redis_commandlog_slow_length", &[], length(LogKind::Slow));
    out.add("redis_commandlog_large_request_length", &[], length(LogKind::LargeRequest));
    out.add("redis_commandlog_large_reply_length", &[], length(LogKind::LargeReply));
    out.add("redis_commandlog_execution_slower_than", &[], config.slowlog_log_slower_than);
    out.add("redis_commandlog_slow_execution_max_len", &[], config.slowlog_max_len);
    out.add("redis_commandlog_request_larger_than", &[], config.commandlog_request_larger_than);
    out.add("redis_commandlog_large_request_max_len", &[], config.commandlog_large_request_max_len);
    out.add("redis_commandlog_reply_larger_than", &[], config.commandlog_reply_larger_than);
    out.add("redis_commandlog_large_reply_max_len", &[], config.commandlog_large_reply_max_len);
}
