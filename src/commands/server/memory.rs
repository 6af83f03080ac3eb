//! Handlers of MEMORY: the memory use of keys and of the server.

use std::sync::atomic::Ordering;

use super::command::write_help;
use crate::base::memory::{self, AllocatorStats};
use crate::base::process;
use crate::commands::arguments::ArgumentReader;
use crate::engine::clients::ClientKind;
use crate::engine::memory::eviction::UsedMemory;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::key_counts::DbCounts;

/// Average hash table memory per key, in bytes: 8 for its own table cell, and 4 for its share of the empty cells.
pub(crate) const TABLE_BYTES_PER_KEY: usize = 12;
/// MEMORY DOCTOR gives no advice below this memory use.
const DIAGNOSIS_BYTES_MIN: u64 = 5 << 20;
/// MEMORY DOCTOR ignores overheads up to this size.
const WASTE_BYTES_MIN: i64 = 10 << 20;
/// MEMORY DOCTOR reports average client buffers above this size.
const CLIENT_BYTES_MAX: u64 = 200 << 10;

/// Memory statistics for INFO and MEMORY STATS.
pub struct MemoryStats {
    pub used_bytes: u64,
    pub allocator: AllocatorStats,
    /// Resident memory without pages of mapped files.
    pub resident_bytes: u64,
    /// Resident pages of mapped files.
    pub mapped_bytes: u64,
    pub peak_bytes: u64,
    pub startup_bytes: u64,
    /// Buffers of all clients except replicas.
    pub clients_bytes: u64,
    /// Unsent strings that replies share with keys. A string counts for each reply, and is not in `clients_bytes`.
    pub shared_reply_bytes: u64,
    /// Buffers of replicas, and the blocks of the replication stream that only replicas need.
    pub replicas_bytes: u64,
    /// Size of the buffered replication stream, including the backlog.
    pub stream_bytes: u64,
    pub backlog_bytes: u64,
    /// Statistics of the databases that have keys, with the database number.
    pub dbs: Vec<(usize, DbCounts)>,
}

/// Returns the used memory for [`MemoryStats::collect`]. Waiting writes enter the backlog first. Otherwise the statistics
/// could show a new block as a buffer of replicas, although the used memory lacks it.
pub(super) fn read_used_memory(cx: &Cx<'_>) -> UsedMemory {
    cx.engine().feeds.replication_stream.merge_writes();
    UsedMemory::read(cx.engine())
}

impl MemoryStats {
    /// Collects the statistics. `counts` comes from [`crate::engine::CommandKeyspace::db_counts`]. `used_bytes` is the
    /// used memory before the command allocated its reply.
    pub fn collect(cx: &Cx<'_>, counts: &[DbCounts], used_bytes: u64) -> MemoryStats {
        let engine = cx.engine();
        let allocator = memory::allocator_stats();
        engine.set_used_memory(used_bytes);
        let stream = engine.feeds.replication_stream.backlog_info().unwrap_or_default();
        let (mut clients_bytes, mut shared_reply_bytes, mut replicas_bytes) = (0, 0, stream.cursor_bytes);
        engine.clients.for_each(|client| {
            let of_class = if client.kind() == ClientKind::Replica { &mut replicas_bytes } else { &mut clients_bytes };
            let shared_bytes = client.output_shared_bytes.load(Ordering::Relaxed);
            *of_class += client.memory_bytes().saturating_sub(shared_bytes) as u64;
            shared_reply_bytes += shared_bytes as u64;
        });
        let resident = process::resident_memory();
        let dbs = counts.iter().copied().enumerate().filter(|(_, counts)| counts.keys > 0).collect();
        MemoryStats {
            used_bytes,
            allocator,
            resident_bytes: resident.anonymous_bytes,
            mapped_bytes: resident.file_bytes,
            peak_bytes: engine.statistics.totals.used_memory_peak_bytes.get(),
            startup_bytes: engine.memory.startup_bytes.load(Ordering::Relaxed),
            clients_bytes,
            shared_reply_bytes,
            replicas_bytes,
            stream_bytes: stream.bytes,
            backlog_bytes: stream.bytes - stream.cursor_bytes,
            dbs,
        }
    }

    pub fn key_count(&self) -> u64 {
        self.dbs.iter().map(|(_, counts)| counts.keys).sum()
    }

    /// Returns the memory that is not data: the startup memory, hash tables, client buffers and the replication
    /// backlog.
    pub fn overhead_bytes(&self) -> u64 {
        let tables: u64 = self.dbs.iter().map(|(_, counts)| counts.table_bytes).sum();
        self.startup_bytes + self.clients_bytes + self.replicas_bytes + self.backlog_bytes + tables
    }

    pub fn dataset_bytes(&self) -> u64 {
        self.used_bytes.saturating_sub(self.overhead_bytes())
    }

    /// Returns the used memory without the startup memory, but at least 1.
    fn net_bytes(&self) -> u64 {
        self.used_bytes.saturating_sub(self.startup_bytes).max(1)
    }

    pub fn dataset_percent(&self) -> f64 {
        self.dataset_bytes() as f64 * 100.0 / self.net_bytes() as f64
    }

    pub fn peak_percent(&self) -> f64 {
        self.used_bytes as f64 * 100.0 / self.peak_bytes.max(1) as f64
    }

    /// Compares the active pages of the allocator with its allocated bytes.
    pub fn allocator_fragmentation(&self) -> Overhead {
        Overhead::of(self.allocator.active_bytes, self.allocator.allocated_bytes)
    }

    /// Compares the resident memory of the allocator with its active pages.
    pub fn allocator_rss_overhead(&self) -> Overhead {
        Overhead::of(self.allocator.resident_bytes, self.allocator.active_bytes)
    }

    /// Compares the resident memory of the process with the resident memory of the allocator.
    pub fn process_rss_overhead(&self) -> Overhead {
        Overhead::of(self.resident_bytes, self.allocator.resident_bytes)
    }

    /// Compares the resident memory of the process with the used memory.
    pub fn total_fragmentation(&self) -> Overhead {
        Overhead::of(self.resident_bytes, self.used_bytes)
    }
}

/// Ratio and difference of two sizes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Overhead {
    pub ratio: f64,
    pub bytes: i64,
}

impl Overhead {
    fn of(larger: u64, smaller: u64) -> Overhead {
        Overhead { ratio: larger as f64 / smaller.max(1) as f64, bytes: larger as i64 - smaller as i64 }
    }

    fn is_above(self, ratio: f64) -> bool {
        self.ratio > ratio && self.bytes > WASTE_BYTES_MIN
    }
}

/// MEMORY USAGE key [SAMPLES count]
///
/// A value counts as it is stored: a compressed one with its smaller size, and a cold one with the length of its image.
pub fn usage(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let mut arguments = ArgumentReader::from(args, 3);
    while !arguments.is_done() {
        if !arguments.accept_option("samples") || arguments.next_i64() < 0 {
            arguments.fail(ReplyError::Syntax);
        }
    }
    arguments.finish()?;
    match cx.keyspace.inspect(args[2]) {
        Some(entry) => {
            let image_bytes = entry.position().map_or(0, |position| position.bytes() as usize);
            cx.reply.integer((entry.memory_bytes() + image_bytes + TABLE_BYTES_PER_KEY) as i64);
        }
        None => cx.reply.null(),
    }
    Ok(())
}

/// MEMORY STATS
pub fn stats(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let used_bytes = read_used_memory(cx).bytes;
    let counts = cx.keyspace.db_counts();
    let stats = MemoryStats::collect(cx, &counts, used_bytes);
    let (keys, scripting) = (stats.key_count(), &cx.engine().scripting);
    let links_bytes: usize = cx.engine().cluster.unsent_bytes.lock().values().sum();
    let functions_bytes: usize = cx.engine().catalog.current().libraries().map(|library| library.code.code.len()).sum();
    let reply = &mut cx.reply;
    reply.map(35 + stats.dbs.len());
    let mut number = |name: &str, value: u64| {
        reply.bulk_text(name);
        reply.integer(value as i64);
    };
    number("peak.allocated", stats.peak_bytes);
    number("total.allocated", stats.used_bytes);
    number("startup.allocated", stats.startup_bytes);
    number("replication.backlog", stats.backlog_bytes);
    number("replica.fullsync.buffer", 0);
    number("clients.slaves", stats.replicas_bytes);
    number("clients.normal", stats.clients_bytes);
    number("clients.normal.shared", stats.shared_reply_bytes);
    number("clients.normal.unshared", 0);
    number("cluster.links", links_bytes as u64);
    number("aof.buffer", 0);
    number("lua.caches", scripting.cache.size().1 as u64);
    number("functions.caches", functions_bytes as u64);
    number("script.VMs", scripting.interpreter.get().map_or(0, |scripts| scripts.memory_bytes().1));
    for (index, counts) in &stats.dbs {
        reply.bulk_text(&format!("db.{index}"));
        reply.map(3);
        // Cairn needs no `expires` table, because each entry stores its expiry time. It needs no `slot-to-keys` table,
        // because keys are already stored by slot.
        for (name, bytes) in [("main", counts.table_bytes), ("expires", 0), ("slot-to-keys", 0)] {
            reply.bulk_text(&format!("overhead.hashtable.{name}"));
            reply.integer(bytes as i64);
        }
    }
    for (name, value) in [
        ("overhead.db.hashtable.lut", stats.dbs.iter().map(|(_, counts)| counts.table_bytes).sum()),
        ("overhead.db.hashtable.rehashing", 0),
        ("overhead.total", stats.overhead_bytes()),
        ("db.dict.rehashing.count", 0),
        ("keys.count", keys),
        ("keys.bytes-per-key", stats.net_bytes().checked_div(keys).unwrap_or(0)),
        ("dataset.bytes", stats.dataset_bytes()),
    ] {
        reply.bulk_text(name);
        reply.integer(value as i64);
    }
    for (name, value) in [("dataset.percentage", stats.dataset_percent()), ("peak.percentage", stats.peak_percent())] {
        reply.bulk_text(name);
        reply.double(value);
    }
    for (name, value) in [
        ("allocator.allocated", stats.allocator.allocated_bytes),
        ("allocator.active", stats.allocator.active_bytes),
        ("allocator.resident", stats.allocator.resident_bytes),
        ("allocator.muzzy", 0),
    ] {
        reply.bulk_text(name);
        reply.integer(value as i64);
    }
    for (ratio_name, bytes_name, overhead) in [
        ("allocator-fragmentation.ratio", "allocator-fragmentation.bytes", stats.allocator_fragmentation()),
        ("allocator-rss.ratio", "allocator-rss.bytes", stats.allocator_rss_overhead()),
        ("rss-overhead.ratio", "rss-overhead.bytes", stats.process_rss_overhead()),
        ("fragmentation", "fragmentation.bytes", stats.total_fragmentation()),
    ] {
        reply.bulk_text(ratio_name);
        reply.double(overhead.ratio);
        reply.bulk_text(bytes_name);
        reply.integer(overhead.bytes);
    }
    Ok(())
}

/// MEMORY DOCTOR
pub fn doctor(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let used_bytes = read_used_memory(cx).bytes;
    let counts = cx.keyspace.db_counts();
    let stats = MemoryStats::collect(cx, &counts, used_bytes);
    let clients = cx.engine().clients.count() as u64;
    cx.reply.verbatim("txt", diagnose(&stats, clients));
    Ok(())
}

fn diagnose(stats: &MemoryStats, clients: u64) -> String {
    if stats.used_bytes < DIAGNOSIS_BYTES_MIN {
        return "The server holds next to nothing, so nothing can be said about its memory.\n".to_owned();
    }
    let findings: Vec<&str> = [
        (
            stats.peak_bytes as f64 / stats.used_bytes as f64 > 1.5,
            "Peak: memory use was more than half as large again as it is now. What was freed may stay with the allocator \
             and is used again first; MEMORY PURGE returns unused pages.",
        ),
        (
            stats.total_fragmentation().is_above(1.4),
            "Resident memory is far above what is in use: after a peak, or because values of changing sizes leave holes.",
        ),
        (
            stats.allocator_fragmentation().is_above(1.1),
            "The allocator's pages are poorly filled: values of changing sizes leave holes.",
        ),
        (
            stats.allocator_rss_overhead().is_above(1.1),
            "The allocator keeps unused pages, as it does for a while after a peak: MEMORY PURGE returns them.",
        ),
        (
            stats.process_rss_overhead().is_above(1.1),
            "The process has much memory that did not come from the allocator.",
        ),
        (
            stats.clients_bytes / clients.max(1) > CLIENT_BYTES_MAX,
            "Client buffers are large: CLIENT LIST shows whose, in the fields qbuf, multi-mem and omem.",
        ),
    ]
    .into_iter()
    .filter_map(|(found, text)| found.then_some(text))
    .collect();
    if findings.is_empty() {
        return "Nothing about the server's memory looks wrong.\n".to_owned();
    }
    findings.iter().map(|text| format!("* {text}\n")).collect()
}

/// MEMORY MALLOC-STATS
pub fn malloc_stats(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    cx.reply.verbatim("txt", memory::allocator_report());
    Ok(())
}

/// MEMORY PURGE
pub fn purge(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    memory::purge_allocator().map_err(|reason| {
        tracing::warn!("MEMORY PURGE failed: {reason}");
        ReplyError::new("ERR Error purging dirty pages")
    })?;
    cx.reply.ok();
    Ok(())
}

/// MEMORY HELP
pub fn help(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    write_help(
        &mut cx.reply,
        "MEMORY",
        &[
            "DOCTOR",
            "    Report problems with the memory use.",
            "MALLOC-STATS",
            "    Show the statistics of the allocator.",
            "PURGE",
            "    Return unused pages of the allocator to the system.",
            "STATS",
            "    Show the memory use of the server.",
            "USAGE <key> [SAMPLES <count>]",
            "    Return the bytes that a key and its value use. SAMPLES has no effect, because",
            "    Cairn always counts all elements.",
        ],
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::execution::testing::TestServer;

    #[test]
    fn usage_of_a_key() {
        let mut server = TestServer::new();
        let big = "x".repeat(10_000);
        server.run(&format!("SET big {big}"));
        let usage = server.run("MEMORY USAGE big SAMPLES 0");
        let bytes: usize = usage.trim().trim_start_matches(':').parse().unwrap();
        assert!((10_000..11_000).contains(&bytes), "{usage}");
        server.expect(&[
            ("MEMORY USAGE none", "$-1\r\n"),
            ("MEMORY USAGE big SAMPLES -1", "-ERR syntax error\r\n"),
            ("MEMORY USAGE big SAMPLES x", "-ERR value is not an integer or out of range\r\n"),
            ("MEMORY USAGE big SAMPLES", "-ERR syntax error\r\n"),
            ("MEMORY USAGE big BOGUS 1", "-ERR syntax error\r\n"),
            ("MEMORY PURGE", "+OK\r\n"),
        ]);
    }

    #[test]
    fn stats_has_all_fields() {
        let mut server = TestServer::new();
        server.run("SET k v");
        server.run("SELECT 3");
        server.run("SET k v");
        let stats = server.run("MEMORY STATS");
        assert!(stats.starts_with("*74\r\n$14\r\npeak.allocated\r\n:"), "{stats}");
        assert!(stats.contains("$4\r\ndb.3\r\n*6\r\n") && stats.contains("keys.count\r\n:2\r\n"), "{stats}");
        // All names contain a dot, except `fragmentation`.
        let names = stats.lines().filter(|line| line.contains('.') || *line == "fragmentation").count();
        assert!(names >= 29, "{names}");
        assert!(server.run("MEMORY MALLOC-STATS").contains("jemalloc"));
        assert!(server.run("MEMORY HELP").starts_with("*14\r\n+MEMORY "));
    }

    #[test]
    fn diagnosis() {
        let mib = 1 << 20;
        let allocator =
            AllocatorStats { allocated_bytes: 100 * mib, active_bytes: 105 * mib, resident_bytes: 110 * mib };
        let sound = || MemoryStats {
            used_bytes: allocator.allocated_bytes,
            allocator,
            resident_bytes: 112 * mib,
            mapped_bytes: 500 * mib,
            peak_bytes: 101 * mib,
            startup_bytes: mib,
            clients_bytes: 0,
            shared_reply_bytes: 0,
            replicas_bytes: 0,
            stream_bytes: 0,
            backlog_bytes: 0,
            dbs: Vec::new(),
        };
        assert!(diagnose(&sound(), 1).contains("Nothing"));
        assert!(diagnose(&MemoryStats { peak_bytes: 200 * mib, ..sound() }, 1).starts_with("* Peak"));
        let small = AllocatorStats { allocated_bytes: mib, ..allocator };
        assert!(diagnose(&MemoryStats { used_bytes: mib, allocator: small, ..sound() }, 1).contains("next to nothing"));
        let wasteful = MemoryStats { resident_bytes: 200 * mib, clients_bytes: 10 * mib, ..sound() };
        assert_eq!(diagnose(&wasteful, 10).lines().count(), 3);
    }
}
