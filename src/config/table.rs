//! The table of directives: one row for each directive.
//!
//! A row has, in this order: the documentation; the field of `Config` with its type and default; the name and aliases;
//! the valid values; flags; and whether Cairn supports the directive. The macro creates a field of `Config` and a
//! [`Directive`] in [`DIRECTIVES`] from each row. `config/cairn.conf` and `docs/directives.md` are generated from them,
//! so write the documentation for operators. `module_table.rs` has the rows of the built-in modules, and
//! `newest_table.rs` those of the newest Redis and Valkey.

use std::path::PathBuf;

use super::byte_string::ByteString;
use super::choices::*;
use super::directive::DirectiveKind::{Bool, Enum, EnumSet, Integer, Memory, Octal, Repeated, Special, Text};
use super::directive::Support::{NoEffect, Only, Supported};
use super::directive::*;
use super::module_table::*;
use super::modules::NO_LIMIT;
use super::newest_table::*;
use super::slot_metrics::SlotMetrics;
use super::special_values::*;
use super::value::DirectiveValue;
use crate::base::version::REDIS_VERSION;

const INT_MAX: i128 = i32::MAX as i128;
const UINT_MAX: i128 = u32::MAX as i128;
const LONG_MAX: i128 = i64::MAX as i128;
const ULONG_MAX: i128 = u64::MAX as i128;

/// No limit for the number of arguments of a `Repeated` directive.
const UNLIMITED: usize = usize::MAX;

const OWN_HANDSHAKES: Support = NoEffect("Handshakes run on the main thread, which serves no clients.");
const NO_REWRITE: Support =
    NoEffect("Cairn writes no append-only file. It compacts the log of each slot in the background.");
const NO_FORK: Support = NoEffect("Cairn does not fork, so there is no child process to pin.");
const FIXED_STEPS: Support = NoEffect("A step of defragmentation has a fixed size. It runs beside the workers.");
const ALWAYS_LAZYFREE: Support = NoEffect("Removed values of 64 KiB or more are always freed in the background.");
const TEST_ONLY: Support = NoEffect("Only tests of Redis use it.");
const NO_RDMA: Support = NoEffect("Cairn does not support RDMA.");
const NO_MPTCP: Support = NoEffect("Cairn uses TCP with one path.");
const NO_SLICES: Support = NoEffect("Cairn stores arrays in another way.");
const OWN_THREADS: Support =
    NoEffect("Each worker reads, prefetches, runs and answers the requests of its connections.");
const ONE_SYNC_CONNECTION: Support =
    NoEffect("A full sync uses one connection, and the primary keeps the changes meanwhile.");
const OWN_HANDOVER: Support = NoEffect("A handover begins when the target has caught up, and fails after 5 seconds.");
const FIXED_MOVE_LOG: Support = NoEffect("A node remembers its last 1,000 moves.");

fn string<T: From<&'static str>>(value: &'static str) -> T {
    value.into()
}

fn unset<T: Default>() -> T {
    T::default()
}

with_later_sections! {

section "Network" {
    /// Addresses to listen on, at most 16. `*` means all IPv4 addresses, `::*` all IPv6 addresses. If an address starts
    /// with `-`, the server also starts if this address is not available.
    bind: Vec<String> = vec![string("*"), string("-::*")], "bind", Special("addresses, or \"\" for none"),
        [MUTABLE OF_NODE MULTI_ARG], Supported;
    /// TCP port for clients. 0 means that the server does not listen on TCP.
    port: u16 = 6379, "port", Integer(0, 65535), [MUTABLE OF_NODE], Supported;
    /// Reject connections from other machines if the default user has no password.
    protected_mode: bool = true, "protected-mode", Bool, [MUTABLE], Supported;
    /// Maximum number of connections that wait to be accepted. The kernel also limits it to net.core.somaxconn.
    tcp_backlog: u32 = 511, "tcp-backlog", Integer(0, INT_MAX), [], Supported;
    /// Path of a Unix socket to listen on. Empty means none.
    unixsocket: ByteString = unset(), "unixsocket", Text(TextFormat::Any), [EMPTY_IS_UNSET], Supported;
    /// Permissions of the Unix socket, in octal. 0 means that the umask determines them.
    unixsocketperm: u32 = 0, "unixsocketperm", Octal(0, 0o777), [], Supported;
    /// Seconds after which an idle client is disconnected. 0 means never. Replicas, subscribers, blocked clients and
    /// clients in MONITOR mode are not disconnected.
    timeout: u32 = 0, "timeout", Integer(0, INT_MAX), [MUTABLE], Supported;
    /// Seconds after which TCP keepalive probes are sent to a silent client. They detect broken connections. 0 means no
    /// probes.
    tcp_keepalive: u32 = 300, "tcp-keepalive", Integer(0, INT_MAX), [MUTABLE], Supported;
    /// Local address for replication, the cluster and MIGRATE. Empty means that the system chooses it.
    bind_source_addr: String = unset(), "bind-source-addr", Text(TextFormat::Any), [MUTABLE OF_NODE EMPTY_IS_UNSET],
        Supported;
    /// Mark of the listening sockets for packet filters and routing rules. 0 means none.
    socket_mark_id: u32 = 0, "socket-mark-id", Integer(0, UINT_MAX), [],
        Only(&["0"], "Cairn does not mark sockets, so the rules of a firewall would not find them.");
    /// Group of the Unix socket. Empty means the group of the process.
    unixsocketgroup: ByteString = unset(), "unixsocketgroup", Text(TextFormat::Any), [EMPTY_IS_UNSET], Supported;
    /// Maximum number of new connections that are accepted at a time.
    max_new_connections_per_cycle: u32 = 10, "max-new-connections-per-cycle", Integer(1, 1000), [MUTABLE],
        NoEffect("Connections are accepted by a thread that runs no commands.");
    /// Accept connections with Multipath TCP.
    mptcp: bool = false, "mptcp", Bool, [], NO_MPTCP;
    /// Port for clients that use RDMA. 0 means none.
    rdma_port: u16 = 0, "rdma-port", Integer(0, 65535), [MUTABLE], NO_RDMA;
    /// Addresses for clients that use RDMA.
    rdma_bind: Vec<String> = vec![], "rdma-bind", Special("addresses"), [MUTABLE MULTI_ARG], NO_RDMA;
    /// Size of the receive buffer of an RDMA connection.
    rdma_rx_size: u32 = 1 << 20, "rdma-rx-size", Integer(64 << 10, 16 << 20), [], NO_RDMA;
    /// Completion vector of RDMA connections. -1 means a random one.
    rdma_completion_vector: i32 = -1, "rdma-completion-vector", Integer(-1, 1024), [], NO_RDMA;
}

section "Metrics and the page" {
    /// TCP port for HTTP: Prometheus metrics, probes, and a page that shows the server or its cluster. 0 means none.
    metrics_port: u16 = 0, "metrics-port", Integer(0, 65535), [], Supported;
    /// Addresses for metrics-port, in the form of `bind`.
    metrics_bind: Vec<String> = vec![string("127.0.0.1"), string("-::1")], "metrics-bind", Special("addresses"),
        [MULTI_ARG], Supported;
    /// Host names that may stand in a URL of metrics-port. IP addresses and localhost are always allowed.
    /// Names without a dot are also allowed if each enabled user needs a password.
    metrics_hosts: Vec<String> = vec![], "metrics-hosts", Special("host names"), [MUTABLE OF_NODE MULTI_ARG], Supported;
}

section "TLS" {
    /// TCP port for clients that use TLS. 0 means none.
    tls_port: u16 = 0, "tls-port", Integer(0, 65535), [MUTABLE], Supported;
    /// File with the certificate of the server, in PEM format.
    tls_cert_file: ByteString = unset(), "tls-cert-file", Text(TextFormat::Any), [MUTABLE REAPPLY EMPTY_IS_UNSET], Supported;
    /// File with the private key of the certificate, in PEM format.
    tls_key_file: ByteString = unset(), "tls-key-file", Text(TextFormat::Any), [MUTABLE REAPPLY EMPTY_IS_UNSET], Supported;
    /// Password of the private key, if it is encrypted.
    tls_key_file_pass: ByteString = unset(), "tls-key-file-pass", Text(TextFormat::Any),
        [MUTABLE SENSITIVE EMPTY_IS_UNSET], Supported;
    /// File with the certificate for connections that the server opens, in PEM format. Empty means tls-cert-file.
    tls_client_cert_file: ByteString = unset(), "tls-client-cert-file", Text(TextFormat::Any),
        [MUTABLE REAPPLY EMPTY_IS_UNSET], Supported;
    /// File with the private key of tls-client-cert-file, in PEM format.
    tls_client_key_file: ByteString = unset(), "tls-client-key-file", Text(TextFormat::Any),
        [MUTABLE REAPPLY EMPTY_IS_UNSET], Supported;
    /// Password of the private key in tls-client-key-file, if it is encrypted.
    tls_client_key_file_pass: ByteString = unset(), "tls-client-key-file-pass", Text(TextFormat::Any),
        [MUTABLE SENSITIVE EMPTY_IS_UNSET], Supported;
    /// File with Diffie-Hellman parameters, in PEM format. Empty means those of OpenSSL.
    tls_dh_params_file: ByteString = unset(), "tls-dh-params-file", Text(TextFormat::Any),
        [MUTABLE REAPPLY EMPTY_IS_UNSET], Supported;
    /// File with the CA certificates that the server trusts, in PEM format.
    tls_ca_cert_file: ByteString = unset(), "tls-ca-cert-file", Text(TextFormat::Any), [MUTABLE REAPPLY EMPTY_IS_UNSET],
        Supported;
    /// Directory with the CA certificates that the server trusts.
    tls_ca_cert_dir: ByteString = unset(), "tls-ca-cert-dir", Text(TextFormat::Any), [MUTABLE REAPPLY EMPTY_IS_UNSET],
        Supported;
    /// Whether TLS clients must have a valid certificate.
    tls_auth_clients: TlsAuthClients = TlsAuthClients::Yes, "tls-auth-clients", Enum(TlsAuthClients::NAMES),
        [MUTABLE], Supported;
    /// Use TLS for the connections between a primary and its replicas.
    tls_replication: bool = false, "tls-replication", Bool, [MUTABLE], Supported;
    /// Use TLS for the cluster bus and for MIGRATE.
    tls_cluster: bool = false, "tls-cluster", Bool, [MUTABLE], Supported;
    /// Allowed TLS versions, such as "TLSv1.2 TLSv1.3". Empty means these two.
    tls_protocols: String = unset(), "tls-protocols", Text(TextFormat::Any), [MUTABLE EMPTY_IS_UNSET], Supported;
    /// Allowed ciphers for TLS 1.2, in the syntax of OpenSSL.
    tls_ciphers: String = unset(), "tls-ciphers", Text(TextFormat::Any), [MUTABLE EMPTY_IS_UNSET], Supported;
    /// Allowed cipher suites for TLS 1.3.
    tls_ciphersuites: String = unset(), "tls-ciphersuites", Text(TextFormat::Any), [MUTABLE EMPTY_IS_UNSET], Supported;
    /// Choose the cipher by the preference of the server instead of the client.
    tls_prefer_server_ciphers: bool = false, "tls-prefer-server-ciphers", Bool, [MUTABLE], Supported;
    /// Allow clients to resume TLS sessions.
    tls_session_caching: bool = true, "tls-session-caching", Bool, [MUTABLE], Supported;
    /// Maximum number of cached sessions of TLS 1.2 clients without tickets. 0, and values above 100,000, mean 100,000.
    tls_session_cache_size: u32 = 20480, "tls-session-cache-size", Integer(0, INT_MAX), [MUTABLE], Supported;
    /// Seconds during which a TLS session can be resumed. 0 turns resumption off.
    tls_session_cache_timeout: u32 = 300, "tls-session-cache-timeout", Integer(0, INT_MAX), [MUTABLE], Supported;
    /// The field of a client certificate that names its ACL user.
    tls_auth_clients_user: CertificateUser = CertificateUser::Off, "tls-auth-clients-user",
        Enum(CertificateUser::NAMES), [MUTABLE], Supported;
    /// Seconds between checks for changed certificates. 0 means never.
    tls_auto_reload_interval: u32 = 0, "tls-auto-reload-interval", Integer(0, INT_MAX), [MUTABLE], Supported;
    /// Maximum number of new TLS connections that are accepted at a time.
    max_new_tls_connections_per_cycle: u32 = 1, "max-new-tls-connections-per-cycle", Integer(1, 1000), [MUTABLE],
        OWN_HANDSHAKES;
}

section "General" {
    /// Read another file at this position. If the name contains `*`, `?` or `[`, all matching files are read in
    /// alphabetical order. If a directive occurs several times, the last one counts.
    include: Vec<Vec<Vec<u8>>> = vec![], "include", Repeated(1, 1, "file"), [FILE_ONLY], Supported;
    /// Run in the background, without a terminal, and write a pid file.
    daemonize: bool = false, "daemonize", Bool, [], Supported;
    /// Report to systemd when the server is ready: `systemd` or `auto`, if NOTIFY_SOCKET is set. `upstart` has no
    /// effect.
    supervised: Supervised = Supervised::No, "supervised", Enum(Supervised::NAMES), [], Supported;
    /// File for the process id. If it is empty and daemonize is yes, the server uses /var/run/redis.pid.
    pidfile: ByteString = unset(), "pidfile", Text(TextFormat::Any), [EMPTY_IS_UNSET], Supported;
    /// Lowest level of messages that are logged.
    loglevel: LogLevel = LogLevel::Notice, "loglevel", Enum(LogLevel::NAMES), [MUTABLE], Supported;
    /// File for log messages. Empty means standard output. If daemonize is yes, empty means no log.
    logfile: ByteString = unset(), "logfile", Text(TextFormat::Any), [], Supported;
    /// Format of log messages. `redis` (or `legacy`) is the format of Redis's log. `json` writes one JSON object per
    /// line, and `logfmt` writes pairs of names and values.
    log_format: LogFormat = LogFormat::Redis, "log-format", Enum(LogFormat::NAMES), [MUTABLE], Supported;
    /// Format of the time in log messages, except in JSON. `legacy` is the format of Redis's log.
    log_timestamp_format: LogTimeFormat = LogTimeFormat::Legacy, "log-timestamp-format", Enum(LogTimeFormat::NAMES),
        [MUTABLE], Supported;
    /// Leave the names of keys out of log messages.
    hide_user_data_from_log: bool = false, "hide-user-data-from-log", Bool, [MUTABLE], Supported;
    /// Also send log messages to the system logger.
    syslog_enabled: bool = false, "syslog-enabled", Bool, [], Supported;
    /// Name of the server in the system logger.
    syslog_ident: ByteString = string("redis"), "syslog-ident", Text(TextFormat::Any), [], Supported;
    /// Facility of the messages to the system logger.
    syslog_facility: SyslogFacility = SyslogFacility::Local0, "syslog-facility", Enum(SyslogFacility::NAMES), [],
        Supported;
    /// Write a crash report to the log.
    crash_log_enabled: bool = true, "crash-log-enabled", Bool, [MUTABLE],
        NoEffect("Cairn always logs the message and the source line of a panic, and no further report.");
    /// Test the memory of the machine after a crash.
    crash_memcheck_enabled: bool = true, "crash-memcheck-enabled", Bool, [MUTABLE],
        NoEffect("Cairn does not test memory after a crash.");
    /// Number of databases that clients can choose with SELECT. A node of a cluster uses cluster-databases instead.
    databases: u32 = 16, "databases", Integer(1, INT_MAX), [], Supported;
    /// Write a banner to the log at the start.
    always_show_logo: bool = false, "always-show-logo", Bool, [], Supported;
    /// Change the title of the process in the process list. proc-title-template sets the text.
    set_proc_title: bool = true, "set-proc-title", Bool, [], Supported;
    /// Title in the process list. It may contain the variables {title}, {listen-addr}, {server-mode}, {config-file},
    /// {port}, {tls-port} and {unixsocket}.
    proc_title_template: ByteString = string("{title} {listen-addr} {server-mode}"), "proc-title-template",
        Text(TextFormat::TitleTemplate), [MUTABLE OF_NODE], Supported;
    /// Locale that determines the order of strings in SORT ALPHA and in Lua. Empty means the locale of the environment.
    locale_collate: ByteString = unset(), "locale-collate", Text(TextFormat::Any), [MUTABLE],
        Only(&["", "C", "POSIX", "C.UTF-8", "C.utf8"], "Strings are always compared byte by byte, also for SORT with STORE.");
    /// Data directory. The server changes to it at the start, so other relative paths are relative to this directory.
    dir: PathBuf = PathBuf::from("."), "dir", Special("existing directory"), [MUTABLE PROTECTED NOT_WHILE_LOADING],
        Supported;
    /// Number of times per second that background tasks run. Values outside 1 to 500 are changed to the nearest limit.
    hz: u32 = 10, "hz", Integer(0, INT_MAX), [MUTABLE], Supported;
    /// Run background tasks more often while many clients are connected.
    dynamic_hz: bool = true, "dynamic-hz", Bool, [MUTABLE],
        NoEffect("Background tasks run hz times per second, unless the server is idle.");
    /// Names of checks at the start whose warnings are not logged.
    ignore_warnings: ByteString = unset(), "ignore-warnings", Text(TextFormat::Any), [MUTABLE],
        NoEffect("Cairn does not have these checks.");
    /// Disable transparent huge pages for the server process.
    disable_thp: bool = true, "disable-thp", Bool, [],
        NoEffect("Huge pages cause problems only in a server that forks. Cairn does not fork.");
    /// Milliseconds after which a blocked main loop is reported in the log. 0 means never.
    watchdog_period: u32 = 0, "watchdog-period", Integer(0, INT_MAX), [MUTABLE HIDDEN],
        NoEffect("Cairn has no main loop.");
    /// On a panic, exit instead of abort.
    use_exit_on_panic: bool = false, "use-exit-on-panic", Bool, [MUTABLE HIDDEN], TEST_ONLY;
    /// A module to load, with its arguments.
    loadmodule: Vec<Vec<Vec<u8>>> = vec![], "loadmodule", Repeated(1, UNLIMITED, "file [argument ...]"), [FILE_ONLY],
        NoEffect("Cairn loads no modules. It has those of Redis 8 built in, and ignores others.");
    /// Use the name Redis in replies and log messages.
    extended_redis_compatibility: bool = false, "extended-redis-compatibility", Bool, [MUTABLE],
        NoEffect("Cairn always gives the replies of Redis.");
    /// Only in Cairn: the version in the replies of INFO and HELLO, for programs that need a certain one.
    redis_version: String = string(REDIS_VERSION), "redis-version", Text(TextFormat::Version), [MUTABLE], Supported;
    /// The zone of this server. Clients can prefer replicas in their own zone.
    availability_zone: ByteString = unset(), "availability-zone", Text(TextFormat::Short), [MUTABLE OF_NODE EMPTY_IS_UNSET],
        Supported;
    /// Seed of the hash function. With the same seed and the same build of Cairn, SCAN, HSCAN, SSCAN and ZSCAN can continue
    /// on another server. Keep it secret: a client that knows it can choose keys that collide. Empty means a random seed.
    hash_seed: ByteString = unset(), "hash-seed", Text(TextFormat::Short), [EMPTY_IS_UNSET],
        Supported;
    /// Keep expired keys and evict no keys, while a tool copies data from another server. Only clients that have sent
    /// CLIENT IMPORT-SOURCE ON see the expired keys. Other clients can still overwrite or delete them.
    import_mode: bool = false, "import-mode", Bool, [MUTABLE], Supported;
    /// Text for crash reports.
    debug_context: ByteString = unset(), "debug-context",
        Text(TextFormat::Any), [MUTABLE HIDDEN], TEST_ONLY;
    /// Run further checks.
    enable_debug_assert: bool = false, "enable-debug-assert",
        Bool, [HIDDEN], TEST_ONLY;
}

section "Workers" {
    /// Number of worker threads. Each connection belongs to one worker, which runs its commands. 0 means one worker per
    /// CPU core. A value above 128 means 128.
    io_threads: usize = 0, "io-threads", Integer(0, 256), [], Supported;
    /// Let a busy worker send the replies of many clients with one system call. If the system does not allow io_uring,
    /// the server runs without it.
    io_uring: bool = true, "io-uring", Bool, [MUTABLE OF_NODE], Supported;
    /// Also read and parse requests in the I/O threads.
    io_threads_do_reads: bool = false, "io-threads-do-reads", Bool, [],
        NoEffect("Each worker always reads, runs and answers the requests of its connections.");
    /// CPUs for the workers, such as 0-3 or 0,2,4 or 0-10:2. Each worker is pinned to one CPU of the list. Empty means
    /// that workers are not pinned.
    server_cpulist: String = unset(), "server_cpulist" | "server-cpulist", Text(TextFormat::CpuList),
        [EMPTY_IS_UNSET], Supported;
    /// CPUs for background threads.
    bio_cpulist: String = unset(), "bio_cpulist" | "bio-cpulist", Text(TextFormat::Any), [EMPTY_IS_UNSET],
        NoEffect("Cairn does not pin background threads yet.");
    /// CPUs for the process that rewrites the append-only file.
    aof_rewrite_cpulist: String = unset(), "aof_rewrite_cpulist" | "aof-rewrite-cpulist", Text(TextFormat::Any),
        [EMPTY_IS_UNSET], NO_FORK;
    /// CPUs for the process that saves a snapshot.
    bgsave_cpulist: String = unset(), "bgsave_cpulist" | "bgsave-cpulist", Text(TextFormat::Any), [EMPTY_IS_UNSET],
        NO_FORK;
    /// Return unused memory to the system in background threads. Otherwise the threads that use memory do this work.
    jemalloc_bg_thread: bool = true, "jemalloc-bg-thread", Bool, [MUTABLE], Supported;
    /// Number of requests of a client that are parsed before the first one runs.
    lookahead: u32 = 16, "lookahead", Integer(1, INT_MAX), [MUTABLE], OWN_THREADS;
    /// Number of commands whose keys are prefetched together.
    prefetch_batch_max_size: u32 = 16, "prefetch-batch-max-size", Integer(0, 128), [MUTABLE], OWN_THREADS;
    /// Keep all I/O threads active.
    io_threads_always_active: bool = false, "io-threads-always-active",
        Bool, [MUTABLE HIDDEN], OWN_THREADS;
    /// Number of I/O threads from which replies are not copied.
    min_io_threads_avoid_copy_reply: u32 = 7, "min-io-threads-avoid-copy-reply",
        Integer(0, INT_MAX), [MUTABLE HIDDEN], OWN_THREADS;
    /// Size from which a string is not copied into its reply.
    min_string_size_avoid_copy_reply: u32 = 16384, "min-string-size-avoid-copy-reply",
        Integer(0, INT_MAX), [MUTABLE HIDDEN], OWN_THREADS;
    /// The same size, with I/O threads.
    min_string_size_avoid_copy_reply_threaded: u32 = 65536, "min-string-size-avoid-copy-reply-threaded",
        Integer(0, INT_MAX), [MUTABLE HIDDEN], OWN_THREADS;
}

section "Security" {
    /// Password of the default user. Clients send it with AUTH. Empty means no password.
    requirepass: ByteString = unset(), "requirepass", Text(TextFormat::Any), [MUTABLE SENSITIVE EMPTY_IS_UNSET], Supported;
    /// A user with ACL rules. Do not use it together with aclfile.
    user: Vec<Vec<Vec<u8>>> = vec![], "user", Repeated(1, UNLIMITED, "name [rule ...]"), [FILE_ONLY SENSITIVE],
        Supported;
    /// File with users and their ACL rules. ACL LOAD reads it and ACL SAVE writes it. Empty means none.
    aclfile: ByteString = unset(), "aclfile", Text(TextFormat::Any), [], Supported;
    /// Maximum number of entries in ACL LOG.
    acllog_max_len: u64 = 128, "acllog-max-len", Integer(0, LONG_MAX), [MUTABLE], Supported;
    /// Channels that a new user may use if no rule allows or forbids them: all or none.
    acl_pubsub_default: AclPubsubDefault = AclPubsubDefault::Resetchannels, "acl-pubsub-default",
        Enum(AclPubsubDefault::NAMES), [MUTABLE], Supported;
    /// Rename a command. The new name "" disables the command. ACL rules are a better way to restrict commands.
    /// Replicas and the other nodes of a cluster need the same lines.
    rename_command: Vec<Vec<Vec<u8>>> = vec![], "rename-command", Repeated(2, 2, "command new-name"), [FILE_ONLY],
        Supported;
    /// Who may change dir and dbfilename with CONFIG SET: nobody, all clients, or only clients on this machine.
    enable_protected_configs: ProtectedAction = ProtectedAction::No, "enable-protected-configs",
        Enum(ProtectedAction::NAMES), [], Supported;
    /// Who may use DEBUG: nobody, all clients, or only clients on this machine.
    enable_debug_command: ProtectedAction = ProtectedAction::No, "enable-debug-command",
        Enum(ProtectedAction::NAMES), [], Supported;
    /// Who may use MODULE: nobody, all clients, or only clients on this machine.
    enable_module_command: ProtectedAction = ProtectedAction::No, "enable-module-command",
        Enum(ProtectedAction::NAMES), [], Supported;
    /// Whether RESTORE checks all elements of a payload.
    sanitize_dump_payload: SanitizeDumpPayload = SanitizeDumpPayload::No, "sanitize-dump-payload",
        Enum(SanitizeDumpPayload::NAMES), [MUTABLE],
        NoEffect("Cairn always checks all elements.");
}

section "Clients" {
    /// Maximum number of connected clients. The server reduces it if the system allows fewer open files.
    maxclients: u32 = 10000, "maxclients", Integer(1, UINT_MAX), [MUTABLE], Supported;
    /// Maximum memory for the buffers of all clients, as a size or as a percentage of maxmemory. Above it, the server
    /// disconnects the clients that use most memory. 0 means no limit.
    maxmemory_clients: MemoryOrPercent = MemoryOrPercent::Bytes(0), "maxmemory-clients",
        DirectiveKind::MemoryOrPercent(100), [MUTABLE], Supported;
    /// Maximum size of an incomplete request in memory. Above it, the client is disconnected.
    client_query_buffer_limit: u64 = 1 << 30, "client-query-buffer-limit", Memory(1 << 20, LONG_MAX), [MUTABLE],
        Supported;
    /// Limits for unsent replies, for each class of clients (normal, replica, pubsub). A client is disconnected when it
    /// exceeds the hard limit, or the soft limit for soft-seconds seconds. 0 means no limit.
    client_output_buffer_limit: OutputBufferLimits = OutputBufferLimits::DEFAULT, "client-output-buffer-limit",
        Special("class hard-limit soft-limit soft-seconds ..."), [MUTABLE MULTI_ARG], Supported;
    /// Maximum size of one argument of a request. It is also the maximum size of a string value.
    proto_max_bulk_len: u64 = 512 << 20, "proto-max-bulk-len", Memory(1 << 20, LONG_MAX), [MUTABLE], Supported;
    /// Maximum number of keys in the table for client-side caching. Above it, the server sends invalidation messages
    /// for some keys and removes them from the table. 0 means no limit.
    tracking_table_max_keys: u64 = 1_000_000, "tracking-table-max-keys", Integer(0, LONG_MAX), [MUTABLE], Supported;
}

section "Memory" {
    /// Maximum memory for the data set. 0 means no limit.
    maxmemory: u64 = 0, "maxmemory", Memory(0, ULONG_MAX), [MUTABLE], Supported;
    /// If maxmemory is 0 at the start, it becomes this share of the memory of the machine or container.
    maxmemory_default_percent: u32 = 0, "maxmemory-default-percent", Integer(0, 100), [], Supported;
    /// What the server does when it reaches maxmemory: it removes keys by one of these policies. With `noeviction`, it
    /// refuses commands that need more memory. The `lhd` policies exist only in Cairn, and usually have the fewest misses.
    maxmemory_policy: MaxmemoryPolicy = MaxmemoryPolicy::Noeviction, "maxmemory-policy",
        Enum(MaxmemoryPolicy::NAMES), [MUTABLE], Supported;
    /// Number of keys that the server compares to choose the one to remove. A larger number is more exact and slower.
    maxmemory_samples: u32 = 5, "maxmemory-samples", Integer(1, INT_MAX), [MUTABLE], Supported;
    /// Time that one command may spend on removing keys: none at 0, 0.5 ms at 10, no limit at 100.
    maxmemory_eviction_tenacity: u32 = 10, "maxmemory-eviction-tenacity", Integer(0, 100), [MUTABLE], Supported;
    /// Growth of the access counters for the LFU policies. With a larger factor, a counter needs more accesses to grow.
    lfu_log_factor: u32 = 10, "lfu-log-factor", Integer(0, INT_MAX), [MUTABLE], Supported;
    /// Minutes after which the access counter of an unused key decreases by one. 0 means never.
    lfu_decay_time: u32 = 1, "lfu-decay-time", Integer(0, INT_MAX), [MUTABLE], Supported;
    /// CPU time for the removal of expired keys. 1 means at most 25 percent of one core. Each step adds 2 percent.
    active_expire_effort: u32 = 1, "active-expire-effort", Integer(1, 10), [MUTABLE], Supported;
    /// Continue to resize hash tables in the background.
    activerehashing: bool = true, "activerehashing", Bool, [MUTABLE],
        NoEffect("Each slot has a small hash table, and commands resize it in short steps.");
    /// Free the values of evicted keys in the background.
    lazyfree_lazy_eviction: bool = false, "lazyfree-lazy-eviction", Bool, [MUTABLE], ALWAYS_LAZYFREE;
    /// Free the values of expired keys in the background.
    lazyfree_lazy_expire: bool = false, "lazyfree-lazy-expire", Bool, [MUTABLE], ALWAYS_LAZYFREE;
    /// Free values that a command overwrites in the background.
    lazyfree_lazy_server_del: bool = false, "lazyfree-lazy-server-del", Bool, [MUTABLE], ALWAYS_LAZYFREE;
    /// Free values in the background after DEL, as UNLINK does.
    lazyfree_lazy_user_del: bool = false, "lazyfree-lazy-user-del", Bool, [MUTABLE], Supported;
    /// Free data in the background after FLUSHDB, FLUSHALL, SCRIPT FLUSH and FUNCTION FLUSH without ASYNC or SYNC.
    lazyfree_lazy_user_flush: bool = false, "lazyfree-lazy-user-flush", Bool, [MUTABLE], Supported;
    /// Before a full sync, free the old data of a replica in the background.
    replica_lazy_flush: bool = false, "replica-lazy-flush" | "slave-lazy-flush", Bool, [MUTABLE],
        NoEffect("A replica always frees its old data in the background.");
    /// Set the out-of-memory score of the process to oom-score-adj-values: `relative` (or `yes`) adds the value to the
    /// score at the start, `absolute` replaces the score. The kernel first kills processes with high scores.
    oom_score_adj: OomScoreAdj = OomScoreAdj::No, "oom-score-adj", Enum(OomScoreAdj::NAMES), [MUTABLE OF_NODE], Supported;
    /// Out-of-memory scores of a primary, a replica and a child process, from -2000 to 2000. Cairn has no child
    /// processes.
    oom_score_adj_values: [i32; 3] = [0, 200, 800], "oom-score-adj-values", Special("primary replica child"),
        [MUTABLE OF_NODE MULTI_ARG], Supported;
    /// Let SCAN and RANDOMKEY remove expired keys in transactions and scripts.
    lazyexpire_nested_arbitrary_keys: bool = true, "lazyexpire-nested-arbitrary-keys",
        Bool, [MUTABLE HIDDEN], NoEffect("These commands always remove the expired keys that they find.");
}

section "Log of changes" {
    /// Write every change to a log on disk. Cairn's default is yes, Redis's default is no. If it is no, only snapshots
    /// are written to disk.
    appendonly: bool = true, "appendonly", Bool, [MUTABLE NOT_WHILE_LOADING], Supported;
    /// When changes are synced to disk: before the reply (`always`), once per second (`everysec`), or when the kernel
    /// decides (`no`). If the machine stops, changes that are not synced are lost. If only the server process stops, no
    /// changes are lost.
    appendfsync: AppendFsync = AppendFsync::Everysec, "appendfsync", Enum(AppendFsync::NAMES), [MUTABLE], Supported;
    /// Name of Redis's append-only file. Cairn imports the file at the start if it has no log yet.
    appendfilename: ByteString = string("appendonly.aof"), "appendfilename",
        Text(TextFormat::RequiredBaseName("filename")), [], Supported;
    /// Directory of Redis's append-only files, inside dir. Cairn's own log is in the directory cairn-log.
    appenddirname: ByteString = string("appendonlydir"), "appenddirname", Text(TextFormat::RequiredBaseName("dirname")), [],
        Supported;
    /// Only in Cairn: journal size that starts a checkpoint. A checkpoint moves changes from the journal to the log of
    /// each slot. For large data sets, 30 percent of the live data is the limit instead. At four times the limit, the
    /// server delays writes. Checkpoints start earlier if the writes have ended or the disk is almost full.
    log_checkpoint_bytes: u64 = 256 << 20, "log-checkpoint-bytes" | "log-settle-bytes", Memory(4096, LONG_MAX),
        [MUTABLE], Supported;
    /// Only in Cairn: seconds for which the log keeps every change. `cairn restore` can restore any time in this
    /// period. 0 keeps only what the current state needs.
    log_retention: u32 = 0, "log-retention", Integer(0, INT_MAX), [MUTABLE], Supported;
    /// Only in Cairn: compress idle values when the memory reaches maxmemory, before keys are evicted or writes are
    /// refused. Without maxmemory, this begins at three quarters of the memory.
    compression: bool = true, "compression", Bool, [MUTABLE], Supported;
    /// Only in Cairn, for tests: compress each value as early as possible.
    compression_eager: bool = false, "compression-eager", Bool, [HIDDEN], Supported;
    /// Only in Cairn: keep idle values only in the log, so that the data can be larger than maxmemory. It needs
    /// appendonly. By default, maxmemory is then three quarters of the memory, there are no save points, and
    /// repl-backlog-disk-size is larger.
    tiering: bool = false, "tiering", Bool, [], Supported;
    /// Only in Cairn: with tiering, the limit for the data in memory and on the disk together. Above it,
    /// maxmemory-policy applies. 0 means no limit.
    tiering_max_bytes: u64 = 0, "tiering-max-bytes", Memory(0, LONG_MAX), [MUTABLE], Supported;
    /// Only in Cairn, for tests: with tiering, make each value cold as early as possible.
    tiering_eager: bool = false, "tiering-eager", Bool, [HIDDEN], Supported;
    /// Do not sync the append-only file while a snapshot or a rewrite runs.
    no_appendfsync_on_rewrite: bool = false, "no-appendfsync-on-rewrite", Bool, [MUTABLE], NO_REWRITE;
    /// Growth in percent after which the append-only file is rewritten.
    auto_aof_rewrite_percentage: u32 = 100, "auto-aof-rewrite-percentage", Integer(0, INT_MAX), [MUTABLE], NO_REWRITE;
    /// Minimum size of an append-only file that is rewritten.
    auto_aof_rewrite_min_size: u64 = 64 << 20, "auto-aof-rewrite-min-size", Memory(0, LONG_MAX), [MUTABLE], NO_REWRITE;
    /// Start if the end of the log, or of an imported append-only file, is incomplete. The incomplete change is dropped
    /// and a warning is logged. If it is no, the server does not start.
    aof_load_truncated: bool = true, "aof-load-truncated", Bool, [MUTABLE], Supported;
    /// Import append-only files with a damaged end of at most this many bytes. This end is left out, and a warning is
    /// logged. It needs aof-load-truncated.
    aof_load_corrupt_tail_max_size: u64 = 0, "aof-load-corrupt-tail-max-size", Integer(0, LONG_MAX), [MUTABLE],
        Supported;
    /// Only in Cairn: leave out the commands of imported append-only files that fail, and log them. If it is no, the
    /// server does not start.
    aof_load_skip_errors: bool = false, "aof-load-skip-errors", Bool, [MUTABLE], Supported;
    /// Only in Cairn: the last server that has used the imported append-only files: `redis8`, `redis-stack` or
    /// `valkey-json`. It decides the meaning of a few JSON writes. With `auto`, such a write fails unless the files
    /// show their server.
    aof_load_json_dialect: JsonDialect = JsonDialect::Auto, "aof-load-json-dialect", Enum(JsonDialect::NAMES),
        [MUTABLE], Supported;
    /// Only in Cairn: leave out the data of modules in imported files and in snapshots from a primary, and log it. If
    /// it is no, such a file is refused.
    rdb_load_skip_modules: bool = false, "rdb-load-skip-modules", Bool, [MUTABLE], Supported;
    /// Start a rewritten append-only file with a snapshot.
    aof_use_rdb_preamble: bool = true, "aof-use-rdb-preamble", Bool, [MUTABLE], NO_REWRITE;
    /// Write timestamps to the append-only file.
    aof_timestamp_enabled: bool = false, "aof-timestamp-enabled", Bool, [MUTABLE],
        NoEffect("Every record of Cairn's log has a timestamp.");
    /// Sync a new append-only file in small steps while it is written.
    aof_rewrite_incremental_fsync: bool = true, "aof-rewrite-incremental-fsync", Bool, [MUTABLE], NO_REWRITE;
    /// Keep old append-only files after a rewrite.
    aof_disable_auto_gc: bool = false, "aof-disable-auto-gc", Bool, [MUTABLE HIDDEN], TEST_ONLY;
}

section "Snapshots" {
    /// Save a snapshot after this number of seconds if there were at least this number of changes. If there are several
    /// pairs, each one can start a snapshot. `save ""` disables automatic snapshots.
    save: Vec<(u64, u64)> = vec![(3600, 1), (300, 100), (60, 10000)], "save", Special("seconds changes ..., or \"\""),
        [MUTABLE MULTI_ARG], Supported;
    /// Refuse writes after a snapshot failed, until the next one succeeds. This applies only if save is not empty and
    /// appendonly is off: with a log, writes are safe without snapshots.
    stop_writes_on_bgsave_error: bool = true, "stop-writes-on-bgsave-error", Bool, [MUTABLE], Supported;
    /// Compress strings in snapshots. The names of codecs mean `yes`, because each server can read this form.
    rdbcompression: bool = true, "rdbcompression", Enum(&["yes", "no", "lzf", "lz4", "zstd"]), [MUTABLE], Supported;
    /// Write a checksum at the end of a snapshot, and check it when a snapshot is loaded.
    rdbchecksum: bool = true, "rdbchecksum", Bool, [], Supported;
    /// File name of snapshots, inside dir.
    dbfilename: ByteString = string("dump.rdb"), "dbfilename", Text(TextFormat::BaseName), [MUTABLE PROTECTED], Supported;
    /// Only in Cairn: the format of snapshots, DUMP and MIGRATE. Redis reads `redis`, and so does Valkey if no hash field
    /// has an expiry. Only Valkey 9 reads `valkey`. `auto` writes `redis`, except that it keeps the format of an existing
    /// snapshot of Valkey 9. `redis7` and `valkey9.0` are for servers before Redis 8.8 and Valkey 9.1. They differ only for
    /// streams with a string of 16,378, 2,097,146 or 268,435,450 bytes.
    rdb_dialect: SnapshotDialect = SnapshotDialect::Auto, "rdb-dialect", Enum(SnapshotDialect::NAMES), [MUTABLE],
        Supported;
    /// With `relaxed`, try to load snapshots and payloads of RESTORE with an unknown version.
    rdb_version_check: VersionCheck = VersionCheck::Strict, "rdb-version-check", Enum(VersionCheck::NAMES), [MUTABLE],
        Supported;
    /// Delete snapshot files that were only written for a full sync.
    rdb_del_sync_files: bool = false, "rdb-del-sync-files", Bool, [MUTABLE],
        NoEffect("The temporary file of a full sync is always deleted.");
    /// Sync a snapshot in small steps while it is written.
    rdb_save_incremental_fsync: bool = true, "rdb-save-incremental-fsync", Bool, [MUTABLE], Supported;
    /// Microseconds to wait after each saved key. For tests.
    rdb_key_save_delay: i32 = 0, "rdb-key-save-delay", Integer(-INT_MAX - 1, INT_MAX), [MUTABLE HIDDEN], Supported;
    /// Microseconds to wait after each loaded key. For tests. A load of the log waits only if tiering is on.
    key_load_delay: i32 = 0, "key-load-delay", Integer(-INT_MAX - 1, INT_MAX), [MUTABLE HIDDEN], Supported;
    /// Number of loaded bytes after which the server serves clients.
    loading_process_events_interval_bytes: u64 = 2 << 20, "loading-process-events-interval-bytes",
        Integer(1024, INT_MAX), [MUTABLE HIDDEN], TEST_ONLY;
}

section "Replication" {
    /// Address of the primary. The server is then a replica.
    replicaof: Option<(String, u16)> = None, "replicaof" | "slaveof", Special("host port"), [MULTI_ARG], Supported;
    /// Password for the primary.
    masterauth: ByteString = unset(), "masterauth" | "primaryauth", Text(TextFormat::Any),
        [MUTABLE SENSITIVE EMPTY_IS_UNSET], Supported;
    /// User name for the primary.
    masteruser: ByteString = unset(), "masteruser" | "primaryuser", Text(TextFormat::Any),
        [MUTABLE SENSITIVE EMPTY_IS_UNSET], Supported;
    /// Answer reads while the replica is not connected to its primary. The data may be out of date.
    replica_serve_stale_data: bool = true, "replica-serve-stale-data" | "slave-serve-stale-data", Bool, [MUTABLE],
        Supported;
    /// Refuse writes from clients on a replica.
    replica_read_only: bool = true, "replica-read-only" | "slave-read-only", Bool, [MUTABLE], Supported;
    /// Ignore maxmemory on a replica. The primary removes keys and sends the deletions to its replicas.
    replica_ignore_maxmemory: bool = true, "replica-ignore-maxmemory" | "slave-ignore-maxmemory", Bool, [MUTABLE],
        Supported;
    /// Address that the replica reports to its primary. Empty means the address of the connection.
    replica_announce_ip: String = unset(), "replica-announce-ip" | "slave-announce-ip", Text(TextFormat::Any),
        [MUTABLE OF_NODE EMPTY_IS_UNSET], Supported;
    /// Port that the replica reports to its primary. 0 means its own port.
    replica_announce_port: u16 = 0, "replica-announce-port" | "slave-announce-port", Integer(0, 65535), [MUTABLE OF_NODE],
        Supported;
    /// Show the replica in Sentinel.
    replica_announced: bool = true, "replica-announced", Bool, [MUTABLE OF_NODE], Supported;
    /// Priority of the replica in Sentinel, which promotes the replica with the lowest number. 0 means that Sentinel
    /// never promotes it.
    replica_priority: u32 = 100, "replica-priority" | "slave-priority", Integer(0, INT_MAX), [MUTABLE OF_NODE], Supported;
    /// If a replica cannot write to its disk, continue instead of stopping the server.
    replica_ignore_disk_write_errors: bool = false, "replica-ignore-disk-write-errors", Bool, [MUTABLE],
        NoEffect("A replica that cannot write its log disconnects from its primary until it can.");
    /// Send a full sync while it is written. Cairn replicas then get a slot copy, which needs no file. If it is no,
    /// all replicas wait for a complete RDB file.
    repl_diskless_sync: bool = true, "repl-diskless-sync", Bool, [MUTABLE], Supported;
    /// Seconds that an RDB file with repl-diskless-sync waits for more replicas. A slot copy starts at once.
    repl_diskless_sync_delay: u32 = 5, "repl-diskless-sync-delay", Integer(0, INT_MAX), [MUTABLE], Supported;
    /// Number of waiting replicas that starts the full sync at once. 0 means that it always waits
    /// repl-diskless-sync-delay.
    repl_diskless_sync_max_replicas: u32 = 0, "repl-diskless-sync-max-replicas", Integer(0, INT_MAX), [MUTABLE],
        Supported;
    /// When a replica loads a full sync directly from the connection, without a temporary file. With swapdb and
    /// flushdb, the old and the new data set are both in memory meanwhile.
    repl_diskless_load: ReplDisklessLoad = ReplDisklessLoad::Disabled, "repl-diskless-load",
        Enum(ReplDisklessLoad::NAMES), [MUTABLE NOT_WHILE_LOADING], Supported;
    /// Send fewer and larger packets to replicas. This saves bandwidth but delays changes.
    repl_disable_tcp_nodelay: bool = false, "repl-disable-tcp-nodelay", Bool, [MUTABLE], Supported;
    /// Size of the part of the replication backlog that is stored beside the log. It takes at most one sixteenth of the
    /// file system. A change of the size empties this part.
    repl_backlog_disk_size: u64 = 256 << 20, "repl-backlog-disk-size", Memory(0, LONG_MAX), [MUTABLE], Supported;
    /// Size of the replication backlog. A replica that reconnects needs no full sync if the backlog has all changes
    /// that it missed.
    repl_backlog_size: u64 = 1 << 20, "repl-backlog-size", Memory(1, LONG_MAX), [MUTABLE], Supported;
    /// Seconds after which the backlog is freed if no replica is connected. 0 means never.
    repl_backlog_ttl: u64 = 3600, "repl-backlog-ttl", Integer(0, LONG_MAX), [MUTABLE], Supported;
    /// Seconds without data after which a replication connection is closed.
    repl_timeout: u32 = 60, "repl-timeout", Integer(1, INT_MAX), [MUTABLE], Supported;
    /// Seconds between the pings that a primary sends to its replicas.
    repl_ping_replica_period: u32 = 10, "repl-ping-replica-period" | "repl-ping-slave-period", Integer(1, INT_MAX),
        [MUTABLE], Supported;
    /// Number of replicas that must have a write before its reply is sent. A read of a change that they lack waits, too.
    /// 0 means that no reply waits.
    replica_acks: u32 = 0, "replica-acks", Integer(0, INT_MAX), [MUTABLE], Supported;
    /// Milliseconds that a reply waits for replica-acks. Then the client gets the error NOACKS. 0 means no limit.
    replica_acks_timeout: u64 = 5000, "replica-acks-timeout", Integer(0, LONG_MAX), [MUTABLE], Supported;
    /// Minimum number of connected replicas. With fewer, the primary refuses writes. 0 means no minimum.
    min_replicas_to_write: u32 = 0, "min-replicas-to-write" | "min-slaves-to-write", Integer(0, INT_MAX), [MUTABLE],
        Supported;
    /// Maximum lag in seconds of the replicas that count for min-replicas-to-write. 0 disables min-replicas-to-write.
    min_replicas_max_lag: u32 = 10, "min-replicas-max-lag" | "min-slaves-max-lag", Integer(0, INT_MAX), [MUTABLE],
        Supported;
    /// What a replica does when a command from its primary fails. stop: it closes the link and acknowledges nothing
    /// more, but still serves reads. ignore: it logs the error and continues with different data. panic and
    /// panic-on-replicas: the process ends, unless the replica is writable, which stops instead.
    propagation_error_behavior: PropagationError = PropagationError::Stop, "propagation-error-behavior",
        Enum(PropagationError::NAMES), [MUTABLE], Supported;
    /// Use Multipath TCP for the connection to the primary.
    repl_mptcp: bool = false, "repl-mptcp", Bool, [], NO_MPTCP;
    /// Send the changes during a full sync on a second connection.
    dual_channel_replication_enabled: bool = false, "dual-channel-replication-enabled", Bool, [MUTABLE],
        ONE_SYNC_CONNECTION;
    /// Maximum memory of a replica for the changes that arrive during a full sync.
    replica_full_sync_buffer_limit: u64 = 0, "replica-full-sync-buffer-limit", Memory(0, LONG_MAX), [MUTABLE],
        ONE_SYNC_CONNECTION;
    /// Send a full sync on a second connection.
    repl_rdb_channel: bool = true, "repl-rdb-channel",
        Bool, [MUTABLE HIDDEN], ONE_SYNC_CONNECTION;
}

section "Shutdown" {
    /// Seconds that a shutdown waits for replicas to receive all changes.
    shutdown_timeout: u32 = 10, "shutdown-timeout", Integer(0, INT_MAX), [MUTABLE], Supported;
    /// What happens on SIGINT: `save` saves a snapshot before the server ends, `nosave` does not. `default` saves if
    /// save is not empty. If the snapshot fails, the server does not end, except with `default` if the log has all
    /// changes. `now` neither waits for replicas nor hands over to one. `safe` refuses to end a primary of a cluster
    /// that still has slots, unless `force` is given. `failover` has no effect: a primary always tries to hand over.
    shutdown_on_sigint: ShutdownFlags = ShutdownFlags::default(), "shutdown-on-sigint", EnumSet(ShutdownFlags::NAMES),
        [MUTABLE MULTI_ARG], Supported;
    /// What happens on SIGTERM. The values are the same as for shutdown-on-sigint.
    shutdown_on_sigterm: ShutdownFlags = ShutdownFlags::default(), "shutdown-on-sigterm",
        EnumSet(ShutdownFlags::NAMES), [MUTABLE MULTI_ARG], Supported;
}

section "Scripts" {
    /// Milliseconds after which other clients get BUSY errors while a script runs. 0 means never.
    busy_reply_threshold: i64 = 5000, "busy-reply-threshold" | "lua-time-limit", Integer(0, LONG_MAX), [MUTABLE],
        Supported;
    /// Allow scripts to use old, deprecated Lua functions.
    lua_enable_deprecated_api: bool = false, "lua-enable-deprecated-api" | "lua-enable-insecure-api", Bool, [HIDDEN],
        Supported;
}

section "Cluster" {
    /// Start the server as a node of a cluster.
    cluster_enabled: bool = false, "cluster-enabled", Bool, [],
        Supported;
    /// File for the state of the cluster. The node writes it. Do not edit it.
    cluster_config_file: ByteString = string("nodes.conf"), "cluster-config-file", Text(TextFormat::Any), [], Supported;
    /// Milliseconds without an answer after which a node counts as failed.
    cluster_node_timeout: i64 = 15000, "cluster-node-timeout", Integer(0, LONG_MAX), [MUTABLE], Supported;
    /// Number of databases of a cluster node. All nodes must have the same number. With 1, clients can only use
    /// database 0, as in Redis.
    cluster_databases: u32 = 1, "cluster-databases", Integer(1, INT_MAX), [], Supported;
    /// Port on which this node serves the whole cluster as one Redis primary. 0 means none. The cluster must have one
    /// shard. With such a port, the default of cluster-databases is the value of databases.
    standalone_port: u16 = 0, "standalone-port", Integer(0, 65535), [], Supported;
    /// Like standalone-port, with TLS.
    standalone_tls_port: u16 = 0, "standalone-tls-port", Integer(0, 65535), [], Supported;
    /// Port on which this node answers as a Redis Sentinel. It names the standalone-port of the primary. 0 means none.
    sentinel_port: u16 = 0, "sentinel-port", Integer(0, 65535), [], Supported;
    /// Like sentinel-port, with TLS. It names the standalone-tls-port.
    sentinel_tls_port: u16 = 0, "sentinel-tls-port", Integer(0, 65535), [], Supported;
    /// Name under which clients of sentinel-port ask for the primary.
    sentinel_name: ByteString = string("mymaster"), "sentinel-name", Text(TextFormat::NodeName), [MUTABLE], Supported;
    /// Password for clients of sentinel-port. Empty means that they need none.
    sentinel_password: ByteString = unset(), "sentinel-password", Text(TextFormat::Any),
        [MUTABLE SENSITIVE EMPTY_IS_UNSET], Supported;
    /// The node votes in a cluster with one or two shards, and takes no data.
    cluster_witness: bool = false, "cluster-witness", Bool, [], Supported;
    /// Port of the cluster bus. 0 means the client port plus 10000.
    cluster_port: u16 = 0, "cluster-port", Integer(0, 65535), [], Supported;
    /// Maximum age of a replica's data for a failover, as a multiple of cluster-node-timeout. 0 means no maximum.
    cluster_replica_validity_factor: u32 = 10, "cluster-replica-validity-factor" | "cluster-slave-validity-factor",
        Integer(0, INT_MAX), [MUTABLE], Supported;
    /// Number of replicas that a primary must keep when one of its replicas moves to another primary.
    cluster_migration_barrier: u32 = 1, "cluster-migration-barrier", Integer(0, INT_MAX), [MUTABLE], Supported;
    /// Allow replicas to move to primaries that have no replica.
    cluster_allow_replica_migration: bool = true, "cluster-allow-replica-migration", Bool, [MUTABLE], Supported;
    /// Refuse all commands if any slot is not served.
    cluster_require_full_coverage: bool = true, "cluster-require-full-coverage", Bool, [MUTABLE], Supported;
    /// Never start a failover from this replica.
    cluster_replica_no_failover: bool = false, "cluster-replica-no-failover" | "cluster-slave-no-failover", Bool,
        [MUTABLE OF_NODE], Supported;
    /// Answer reads while the cluster is down.
    cluster_allow_reads_when_down: bool = false, "cluster-allow-reads-when-down", Bool, [MUTABLE], Supported;
    /// Allow sharded publish and subscribe while the cluster is down.
    cluster_allow_pubsubshard_when_down: bool = true, "cluster-allow-pubsubshard-when-down", Bool, [MUTABLE],
        Supported;
    /// Maximum memory for unsent messages of one cluster bus connection. 0 means no limit.
    cluster_link_sendbuf_limit: u64 = 0, "cluster-link-sendbuf-limit", Memory(0, ULONG_MAX), [MUTABLE], Supported;
    /// Count the run time and the bytes of the requests for each slot. CLUSTER SLOT-STATS shows them. `cpu`, `net`
    /// and `mem` select single metrics.
    cluster_slot_stats_enabled: SlotMetrics = SlotMetrics::default(), "cluster-slot-stats-enabled",
        EnumSet(SlotMetrics::NAMES), [MUTABLE MULTI_ARG], Supported;
    /// Address that the node announces, at most 45 characters. Empty means the address that the other nodes see.
    cluster_announce_ip: String = unset(), "cluster-announce-ip", Text(TextFormat::NodeAddress),
        [MUTABLE OF_NODE EMPTY_IS_UNSET], Supported;
    /// Client port that the node announces. 0 means the value of port.
    cluster_announce_port: u16 = 0, "cluster-announce-port", Integer(0, 65535), [MUTABLE OF_NODE], Supported;
    /// TLS port that the node announces. 0 means the value of tls-port.
    cluster_announce_tls_port: u16 = 0, "cluster-announce-tls-port", Integer(0, 65535), [MUTABLE OF_NODE], Supported;
    /// Bus port that the node announces. 0 means the real bus port.
    cluster_announce_bus_port: u16 = 0, "cluster-announce-bus-port", Integer(0, 65535), [MUTABLE OF_NODE], Supported;
    /// Host name that the node announces.
    cluster_announce_hostname: String = unset(), "cluster-announce-hostname", Text(TextFormat::Hostname),
        [MUTABLE OF_NODE EMPTY_IS_UNSET], Supported;
    /// Readable name of the node in log messages, without spaces and commas.
    cluster_announce_human_nodename: ByteString = unset(), "cluster-announce-human-nodename", Text(TextFormat::NodeName),
        [MUTABLE OF_NODE EMPTY_IS_UNSET], Supported;
    /// How the node names other nodes to clients: by address, by host name, or not at all.
    cluster_preferred_endpoint_type: EndpointType = EndpointType::Ip, "cluster-preferred-endpoint-type",
        Enum(EndpointType::NAMES), [MUTABLE], Supported;
    /// Milliseconds between pings on the cluster bus. 0 means the default interval.
    cluster_ping_interval: i64 = 0, "cluster-ping-interval", Integer(0, LONG_MAX), [MUTABLE HIDDEN], TEST_ONLY;
    /// IPv4 address that the node announces to clients.
    cluster_announce_client_ipv4: String = unset(), "cluster-announce-client-ipv4", Text(TextFormat::Ipv4),
        [MUTABLE OF_NODE EMPTY_IS_UNSET], Supported;
    /// IPv6 address that the node announces to clients.
    cluster_announce_client_ipv6: String = unset(), "cluster-announce-client-ipv6", Text(TextFormat::Ipv6),
        [MUTABLE OF_NODE EMPTY_IS_UNSET], Supported;
    /// Port that the node announces to clients.
    cluster_announce_client_port: u16 = 0, "cluster-announce-client-port", Integer(0, 65535), [MUTABLE OF_NODE],
        Supported;
    /// TLS port that the node announces to clients.
    cluster_announce_client_tls_port: u16 = 0, "cluster-announce-client-tls-port", Integer(0, 65535), [MUTABLE OF_NODE], Supported;
    /// Seconds for which a node cannot return after CLUSTER FORGET.
    cluster_blacklist_ttl: u64 = 60, "cluster-blacklist-ttl", Integer(0, LONG_MAX), [MUTABLE], Supported;
    /// Milliseconds after which CLUSTER FAILOVER gives up.
    cluster_manual_failover_timeout: u32 = 5000, "cluster-manual-failover-timeout", Integer(1, INT_MAX), [MUTABLE],
        NoEffect("The time is always 5 seconds.");
    /// With `sync`, end the server if cluster-config-file cannot be written.
    cluster_config_save_behavior: SaveBehavior = SaveBehavior::Sync, "cluster-config-save-behavior",
        Enum(SaveBehavior::NAMES), [MUTABLE],
        NoEffect("The server continues, but sends no vote that it cannot store.");
    /// Percentage of the commands that are checked for keys in several slots, outside a cluster.
    cluster_compatibility_sample_ratio: u32 = 0, "cluster-compatibility-sample-ratio", Integer(0, 100), [MUTABLE],
        NoEffect("Cairn does not count such commands.");
    /// Number of ended moves that a node remembers.
    cluster_slot_migration_log_max_len: u64 = 1000, "cluster-slot-migration-log-max-len", Integer(0, LONG_MAX),
        [MUTABLE], FIXED_MOVE_LOG;
    /// Lag of the target below which the handover of a move begins, in Redis.
    cluster_slot_migration_handoff_max_lag_bytes: u64 = 1 << 20, "cluster-slot-migration-handoff-max-lag-bytes",
        Memory(0, LONG_MAX), [MUTABLE], OWN_HANDOVER;
    /// Lag of the target below which the handover of a move begins, in Valkey.
    slot_migration_max_failover_repl_bytes: i64 = 0, "slot-migration-max-failover-repl-bytes", Integer(-1, LONG_MAX),
        [MUTABLE], OWN_HANDOVER;
    /// Milliseconds after which the handover of a move fails.
    cluster_slot_migration_write_pause_timeout: u64 = 10_000, "cluster-slot-migration-write-pause-timeout",
        Integer(0, LONG_MAX), [MUTABLE], OWN_HANDOVER;
    /// Number of ended moves that Redis remembers.
    cluster_slot_migration_max_archived_tasks: u32 = 32, "cluster-slot-migration-max-archived-tasks",
        Integer(1, INT_MAX), [MUTABLE HIDDEN], FIXED_MOVE_LOG;
    /// Milliseconds in which the target of a move must catch up.
    cluster_slot_migration_sync_buffer_drain_timeout: u64 = 60_000, "cluster-slot-migration-sync-buffer-drain-timeout",
        Integer(0, LONG_MAX), [MUTABLE HIDDEN], OWN_HANDOVER;
    /// Percentage of the nodes that each ping describes.
    cluster_message_gossip_perc: u32 = 10, "cluster-message-gossip-perc",
        Integer(1, 100), [MUTABLE HIDDEN], NoEffect("Cairn chooses this number itself.");
}

section "Monitoring" {
    /// Microseconds from which a command is added to the slow log. 0 adds all commands, -1 adds none.
    slowlog_log_slower_than: i64 = 10000, "slowlog-log-slower-than" | "commandlog-execution-slower-than",
        Integer(-1, LONG_MAX), [MUTABLE], Supported;
    /// Maximum number of entries in the slow log.
    slowlog_max_len: u64 = 128, "slowlog-max-len" | "commandlog-slow-execution-max-len", Integer(0, LONG_MAX),
        [MUTABLE], Supported;
    /// Maximum number of arguments in an entry of the slow log or of COMMANDLOG.
    slowlog_entry_max_argc: usize = 32, "slowlog-entry-max-argc", Integer(2, INT_MAX), [MUTABLE], Supported;
    /// Maximum number of bytes of each such argument.
    slowlog_entry_max_string_len: usize = 128, "slowlog-entry-max-string-len", Integer(1, LONG_MAX), [MUTABLE],
        Supported;
    /// Size of a request in bytes from which COMMANDLOG lists it. -1 lists none.
    commandlog_request_larger_than: i64 = 1 << 20, "commandlog-request-larger-than", Integer(-1, LONG_MAX), [MUTABLE],
        Supported;
    /// Maximum number of large requests in COMMANDLOG.
    commandlog_large_request_max_len: u64 = 128, "commandlog-large-request-max-len", Integer(0, LONG_MAX), [MUTABLE],
        Supported;
    /// Size of a reply in bytes from which COMMANDLOG lists its command. -1 lists none.
    commandlog_reply_larger_than: i64 = 1 << 20, "commandlog-reply-larger-than", Integer(-1, LONG_MAX), [MUTABLE],
        Supported;
    /// Maximum number of commands with large replies in COMMANDLOG.
    commandlog_large_reply_max_len: u64 = 128, "commandlog-large-reply-max-len", Integer(0, LONG_MAX), [MUTABLE],
        Supported;
    /// Milliseconds from which an event is recorded for the LATENCY command. 0 records none.
    latency_monitor_threshold: i64 = 0, "latency-monitor-threshold", Integer(0, LONG_MAX), [MUTABLE], Supported;
    /// Record the running times of each command in a histogram.
    latency_tracking: bool = true, "latency-tracking", Bool, [MUTABLE], Supported;
    /// Percentiles in INFO latencystats.
    latency_tracking_info_percentiles: Vec<f64> = vec![50.0, 99.0, 99.9], "latency-tracking-info-percentiles",
        Special("percentiles, or \"\""), [MUTABLE MULTI_ARG], Supported;
    /// Publish messages when keys change. `K` and `E` select the kind of channel, the other letters select the events.
    /// `A` stands for all events except `m` and `n`. Empty means no messages.
    notify_keyspace_events: KeyspaceEvents = KeyspaceEvents(0), "notify-keyspace-events",
        Special("letters of Ag$lshzxeKEtmdnocaSTIV"), [MUTABLE], Supported;
    /// Show histograms of the memory of keys in INFO.
    key_memory_histograms: bool = false, "key-memory-histograms", Bool, [MUTABLE],
        NoEffect("INFO keysizes shows only the lengths of values.");
}

section "Encodings" {
    /// Maximum number of fields in a hash with the compact encoding.
    hash_max_listpack_entries: u64 = 512, "hash-max-listpack-entries" | "hash-max-ziplist-entries",
        Integer(0, LONG_MAX), [MUTABLE], Supported;
    /// Maximum size of a field or value in a hash with the compact encoding.
    hash_max_listpack_value: u64 = 64, "hash-max-listpack-value" | "hash-max-ziplist-value", Memory(0, LONG_MAX),
        [MUTABLE], Supported;
    /// Maximum size of a list node. A positive number counts elements. -1 to -5 mean 4, 8, 16, 32 or 64 KiB.
    list_max_listpack_size: i32 = -2, "list-max-listpack-size" | "list-max-ziplist-size",
        Integer(-INT_MAX - 1, INT_MAX), [MUTABLE], Supported;
    /// Number of nodes at each end of a list that are not compressed. 0 means that no node is compressed.
    list_compress_depth: u32 = 0, "list-compress-depth", Integer(0, INT_MAX), [MUTABLE], Supported;
    /// Maximum number of members in a set of integers with the compact encoding.
    set_max_intset_entries: u64 = 512, "set-max-intset-entries", Integer(0, LONG_MAX), [MUTABLE], Supported;
    /// Maximum number of members in any other set with the compact encoding.
    set_max_listpack_entries: u64 = 128, "set-max-listpack-entries", Integer(0, LONG_MAX), [MUTABLE], Supported;
    /// Maximum size of a member in a set with the compact encoding.
    set_max_listpack_value: u64 = 64, "set-max-listpack-value", Integer(0, LONG_MAX), [MUTABLE], Supported;
    /// Maximum number of members in a sorted set with the compact encoding.
    zset_max_listpack_entries: u64 = 128, "zset-max-listpack-entries" | "zset-max-ziplist-entries",
        Integer(0, LONG_MAX), [MUTABLE], Supported;
    /// Maximum size of a member in a sorted set with the compact encoding.
    zset_max_listpack_value: u64 = 64, "zset-max-listpack-value" | "zset-max-ziplist-value", Memory(0, LONG_MAX),
        [MUTABLE], Supported;
    /// Maximum size of a HyperLogLog with the sparse encoding.
    hll_sparse_max_bytes: u64 = 3000, "hll-sparse-max-bytes", Memory(0, LONG_MAX), [MUTABLE], Supported;
    /// Maximum size of a stream node. 0 means no limit.
    stream_node_max_bytes: u64 = 4096, "stream-node-max-bytes", Memory(0, LONG_MAX), [MUTABLE], Supported;
    /// Maximum number of entries in a stream node. 0 means no limit.
    stream_node_max_entries: i64 = 100, "stream-node-max-entries", Integer(0, LONG_MAX), [MUTABLE], Supported;
    /// Seconds for which a stream remembers the ids of idempotent producers.
    stream_idmp_duration: u32 = 100, "stream-idmp-duration", Integer(1, 86400), [MUTABLE], Supported;
    /// Maximum number of ids that a stream remembers for each idempotent producer.
    stream_idmp_maxsize: u32 = 100, "stream-idmp-maxsize", Integer(1, 10000), [MUTABLE], Supported;
    /// Number of indexes in each slice of an array.
    array_slice_size: u32 = 4096, "array-slice-size", Integer(256, 65536), [MUTABLE], NO_SLICES;
    /// Number of elements above which a slice of an array becomes dense.
    array_sparse_kmax: u32 = 10, "array-sparse-kmax", Integer(0, 256), [MUTABLE], NO_SLICES;
    /// Number of elements below which a slice of an array becomes sparse.
    array_sparse_kmin: u32 = 5, "array-sparse-kmin", Integer(0, 256), [MUTABLE], NO_SLICES;
    /// Search vector sets in the main thread.
    vset_force_single_threaded_execution: bool = false, "vset-force-single-threaded-execution", Bool, [MUTABLE],
        NoEffect("Cairn chooses the thread of a search by its cost.");
}

section "Defragmentation" {
    /// Defragment memory, so that unused memory can be returned to the system.
    /// It does not move the items of large sorted sets, of streams or of arrays. In Redis, the default is no.
    activedefrag: bool = true, "activedefrag", Bool, [MUTABLE], Supported;
    /// Minimum fragmentation in bytes that starts defragmentation.
    active_defrag_ignore_bytes: u64 = 10 << 20, "active-defrag-ignore-bytes", Memory(1, LONG_MAX), [MUTABLE],
        Supported;
    /// Minimum fragmentation in percent that starts defragmentation.
    active_defrag_threshold_lower: u32 = 10, "active-defrag-threshold-lower", Integer(0, 1000), [MUTABLE], Supported;
    /// Fragmentation in percent at which defragmentation uses its maximum CPU time.
    active_defrag_threshold_upper: u32 = 100, "active-defrag-threshold-upper", Integer(0, 1000), [MUTABLE], Supported;
    /// Minimum CPU time for defragmentation, in percent.
    active_defrag_cycle_min: u32 = 1, "active-defrag-cycle-min", Integer(1, 99), [MUTABLE], Supported;
    /// Maximum CPU time for defragmentation, in percent.
    active_defrag_cycle_max: u32 = 25, "active-defrag-cycle-max", Integer(1, 99), [MUTABLE], Supported;
    /// Microseconds that one step of the defragmentation takes.
    active_defrag_cycle_us: u32 = 500, "active-defrag-cycle-us", Integer(0, 100_000), [MUTABLE], FIXED_STEPS;
    /// Collections with more elements than this are defragmented in several steps.
    active_defrag_max_scan_fields: u64 = 1000, "active-defrag-max-scan-fields", Integer(1, LONG_MAX), [MUTABLE],
        FIXED_STEPS;
}

}

/// Old directives of Redis and Valkey that have no effect. They are ignored. Each has one argument.
pub const IGNORED_DIRECTIVES: &[&str] =
    &["list-max-ziplist-entries", "list-max-ziplist-value", "lua-replicate-commands", "events-per-io-thread"];

/// Returns the directive with this name or alias, and the spelling that matched. Ignores case.
pub fn find_directive(name: &str) -> Option<(&'static Directive, &'static str)> {
    DIRECTIVES.iter().find_map(|directive| {
        let mut spellings = std::iter::once(&directive.name).chain(directive.aliases);
        spellings.find(|spelling| spelling.eq_ignore_ascii_case(name)).map(|spelling| (directive, *spelling))
    })
}
