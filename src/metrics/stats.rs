//! Counters for INFO: those of each worker, and those that all threads share.

use std::sync::OnceLock;

use super::counter::{Counter, SharedCounter};
use super::histogram::LatencyHistogram;
use super::key_uses::KeyUseCounts;

/// The counters of one worker. Only this worker writes them.
pub struct WorkerStats {
    pub commands_processed: Counter,
    pub net_input_bytes: Counter,
    pub net_output_bytes: Counter,
    /// The part of `net_input_bytes` that the primary has sent.
    pub replication_input_bytes: Counter,
    /// The part of `net_output_bytes` that has full syncs and the replication stream.
    pub replication_output_bytes: Counter,
    pub keyspace_hits: Counter,
    pub keyspace_misses: Counter,
    pub expired_keys: Counter,
    pub expired_fields: Counter,
    /// Number of changes to the data set.
    pub dirty: Counter,
    pub reads_processed: Counter,
    pub writes_processed: Counter,
    /// Writes through io_uring.
    pub batched_writes: Counter,
    pub pipelines: PipelineCounts,
    pub key_uses: Box<KeyUseCounts>,
    /// Counters of each command, indexed by command id.
    pub commands: Box<[CommandStats]>,
}

/// The number of pipelines, and the sum of their lengths. A pipeline has the requests that one read has completed.
#[derive(Default)]
pub struct PipelineCounts {
    pub count: Counter,
    pub requests: Counter,
}

impl PipelineCounts {
    /// Counts requests that have run. `is_new` is false if they continue a pipeline.
    #[inline]
    pub fn add(&self, requests: usize, is_new: bool) {
        self.count.add(u64::from(is_new));
        self.requests.add(requests as u64);
    }
}

/// The counters of one command on one worker.
#[derive(Default)]
pub struct CommandStats {
    pub calls: Counter,
    pub nanos: Counter,
    /// Calls that were refused before the command ran.
    pub rejected_calls: Counter,
    /// Calls that ran and returned an error.
    pub failed_calls: Counter,
    histogram: OnceLock<LatencyHistogram>,
}

impl WorkerStats {
    pub fn new(command_count: usize) -> WorkerStats {
        WorkerStats {
            commands_processed: Counter::zero(),
            net_input_bytes: Counter::zero(),
            net_output_bytes: Counter::zero(),
            replication_input_bytes: Counter::zero(),
            replication_output_bytes: Counter::zero(),
            keyspace_hits: Counter::zero(),
            keyspace_misses: Counter::zero(),
            expired_keys: Counter::zero(),
            expired_fields: Counter::zero(),
            dirty: Counter::zero(),
            reads_processed: Counter::zero(),
            writes_processed: Counter::zero(),
            batched_writes: Counter::zero(),
            pipelines: PipelineCounts::default(),
            key_uses: Box::default(),
            commands: (0..command_count).map(|_| CommandStats::default()).collect(),
        }
    }

    /// Resets the counters that CONFIG RESETSTAT resets. The worker must not run: hold the exclusive global lock.
    pub fn reset(&self) {
        for counter in [
            &self.commands_processed,
            &self.net_input_bytes,
            &self.net_output_bytes,
            &self.replication_input_bytes,
            &self.replication_output_bytes,
            &self.keyspace_hits,
            &self.keyspace_misses,
            &self.expired_keys,
            &self.expired_fields,
            &self.reads_processed,
            &self.writes_processed,
            &self.batched_writes,
            &self.pipelines.count,
            &self.pipelines.requests,
        ] {
            counter.reset();
        }
        self.commands.iter().for_each(CommandStats::reset);
    }
}

impl CommandStats {
    #[inline]
    pub fn record(&self, nanos: u64, with_histogram: bool) {
        self.calls.add(1);
        self.nanos.add(nanos);
        if with_histogram {
            self.histogram.get_or_init(LatencyHistogram::default).record(nanos);
        }
    }

    pub fn histogram(&self) -> Option<&LatencyHistogram> {
        self.histogram.get()
    }

    pub fn reset(&self) {
        for counter in [&self.calls, &self.nanos, &self.rejected_calls, &self.failed_calls] {
            counter.reset();
        }
        if let Some(histogram) = self.histogram.get() {
            histogram.reset();
        }
    }
}

/// Counters that all threads write. Shared counters are slow, so counters for every command are in [`WorkerStats`].
#[derive(Default)]
pub struct SharedStats {
    pub connections_received: SharedCounter,
    pub rejected_connections: SharedCounter,
    /// Keys that expired in the background. Keys that expire when a command uses them are in
    /// `WorkerStats::expired_keys`.
    pub actively_expired_keys: SharedCounter,
    /// Hash fields that expired in the background.
    pub actively_expired_fields: SharedCounter,
    pub expire_cycle_us: SharedCounter,
    pub time_limited_expire_cycles: SharedCounter,
    pub query_buffer_limit_disconnections: SharedCounter,
    pub output_buffer_limit_disconnections: SharedCounter,
    pub unexpected_error_replies: SharedCounter,
    pub total_error_replies: SharedCounter,
    /// Writes of the primary that this replica has applied in parallel runs.
    pub parallel_writes: SharedCounter,
    pub used_memory_peak_bytes: SharedCounter,
    pub evicted_keys: SharedCounter,
    pub evicted_clients: SharedCounter,
    pub evicted_scripts: SharedCounter,
    /// Allocations that defragmentation has moved, and those that it has left in place.
    pub defrag_hits: SharedCounter,
    pub defrag_misses: SharedCounter,
    /// Duration of the completed passes of defragmentation.
    pub defrag_ms: SharedCounter,
    /// Total time with memory above its limit. A period is added only when it ends.
    pub eviction_exceeded_us: SharedCounter,
    /// Bytes that this replica has received in full syncs.
    pub sync_input_bytes: SharedCounter,
    pub full_syncs: SharedCounter,
    /// Transactions across shards that this node has coordinated, and those of them that have waited for a hold.
    pub cross_shard_transactions: SharedCounter,
    pub cross_shard_conflicts: SharedCounter,
    /// Attempts that have ended without a result.
    pub cross_shard_retries: SharedCounter,
    /// Other requests that have waited for held slots.
    pub cross_shard_waits: SharedCounter,
    /// Prepared records that this node has decided without their coordinator.
    pub cross_shard_takeovers: SharedCounter,
    pub partial_syncs: SharedCounter,
    /// Requests for a partial sync that needed a full sync.
    pub refused_partial_syncs: SharedCounter,
    pub acl_denied_auth: SharedCounter,
    pub acl_denied_commands: SharedCounter,
    pub acl_denied_keys: SharedCounter,
    pub acl_denied_channels: SharedCounter,
    pub acl_denied_databases: SharedCounter,
    pub acl_denied_certificates: SharedCounter,
}

impl SharedStats {
    pub fn reset(&self) {
        for counter in [
            &self.connections_received,
            &self.rejected_connections,
            &self.actively_expired_keys,
            &self.actively_expired_fields,
            &self.expire_cycle_us,
            &self.time_limited_expire_cycles,
            &self.query_buffer_limit_disconnections,
            &self.output_buffer_limit_disconnections,
            &self.unexpected_error_replies,
            &self.total_error_replies,
            &self.parallel_writes,
            &self.evicted_keys,
            &self.evicted_clients,
            &self.evicted_scripts,
            &self.defrag_hits,
            &self.defrag_misses,
            &self.defrag_ms,
            &self.eviction_exceeded_us,
            &self.sync_input_bytes,
            &self.full_syncs,
            &self.cross_shard_transactions,
            &self.cross_shard_conflicts,
            &self.cross_shard_retries,
            &self.cross_shard_waits,
            &self.cross_shard_takeovers,
            &self.partial_syncs,
            &self.refused_partial_syncs,
            &self.acl_denied_auth,
            &self.acl_denied_commands,
            &self.acl_denied_keys,
            &self.acl_denied_channels,
            &self.acl_denied_databases,
            &self.acl_denied_certificates,
        ] {
            counter.reset();
        }
    }
}
