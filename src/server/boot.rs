//! Starts the server, and stops it after a signal or SHUTDOWN.
//!
//! Order of the start: configuration, working directory, daemon, server log, sockets, threads, pid file, data set, and
//! then the message "Ready to accept connections". If a step fails, the process prints the reason and exits with code
//! 1. This also holds for the process that has started a daemon: it waits until the daemon is ready.
//!
//! Another server may already run with the same configuration. So the start leaves the Unix socket, the pid file and
//! temporary files alone until it has the ports, and knows that the log is unused.

use std::ffi::OsString;
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::arguments::{self, StartMode};
use super::daemon::{self, PidFile};
use super::oom_score::OomScore;
use super::shutdown::{self, Signals};
use super::starting_daemon::StartingDaemon;
use super::title::Title;
use super::{cron, logging, shared_start, tls_reload};
use crate::acl::Users;
use crate::base::hash::{self, KeyHasher};
use crate::base::open_files::{self, Reserve};
use crate::base::quoting::one_line;
use crate::base::version::{CAIRN_VERSION, REDIS_VERSION};
use crate::base::{memory, process};
use crate::commands;
use crate::config::text::parse_cpu_list;
use crate::config::{Config, LiveConfig, LoadedConfig, directives_without_effect};
use crate::engine::Engine;
use crate::engine::cluster::bus_port;
use crate::execution::{CommandLookup, acl_check, registry};
use crate::net::barrier;
use crate::net::links::bus;
use crate::net::listener::{self, Acceptor, Port, PreparedListeners, Service, TcpListeners};
use crate::net::replication::primary;
use crate::net::worker;
use crate::persistence::log_directory::LogDirectory;
use crate::persistence::{self, PersistenceService};
use crate::replication::link_to_primary::PrimaryAddress;
use crate::scripting::LuaEngine;
use crate::tls::TlsContext;
use crate::web;

/// Runs cairn-server with the arguments after the program name. Returns the exit code.
pub fn main(arguments: &[OsString]) -> i32 {
    process::restrict_name_lookups();
    commands::install();
    let (arguments, check_only) = match arguments::parse(arguments) {
        StartMode::Help => return print(arguments::HELP),
        StartMode::Version => return print(&format!("{}\n", arguments::version())),
        StartMode::CheckConfig(arguments) => (arguments, true),
        StartMode::Serve(arguments) => (arguments, false),
    };
    let started = crate::config::load(&arguments, &mut std::io::stdin().lock())
        .map_err(|error| error.to_string())
        .and_then(|loaded| {
            let lookup = CommandLookup::with_renames(&loaded.config)?;
            if check_only {
                load_tls(&loaded.config)?;
                let users = Users::new(registry::count(), loaded.config.requirepass.as_bytes());
                acl_check::load_users(&users, &loaded.config)?;
                let of_password = acl_check::password_warning(&users, &loaded.config).map(String::from);
                warnings(&loaded).chain(of_password).for_each(|warning| eprintln!("{}", one_line(&warning)));
                return Ok(print("The configuration is valid.\n"));
            }
            serve(loaded, lookup).map_err(|reason| one_line(&reason).into_owned())
        });
    match started {
        Ok(code) => code,
        Err(reason) => {
            // The parent of a daemon may have stopped reading.
            let _ = writeln!(std::io::stderr(), "{reason}");
            1
        }
    }
}

fn print(text: &str) -> i32 {
    match std::io::stdout().write_all(text.as_bytes()) {
        Ok(()) => 0,
        Err(_) => 1,
    }
}

fn warnings(loaded: &LoadedConfig) -> impl Iterator<Item = String> {
    let ignored = directives_without_effect(&loaded.config).into_iter();
    let ignored =
        ignored.map(|(directive, reason)| format!("The directive {} has no effect. {reason}", directive.name));
    loaded.warnings.iter().cloned().chain(ignored)
}

fn load_tls(config: &Config) -> Result<Option<TlsContext>, String> {
    TlsContext::load(config).map_err(|reason| format!("Failed to configure TLS. {}", one_line(&reason)))
}

#[allow(unsafe_code)]
fn serve(loaded: LoadedConfig, lookup: CommandLookup) -> Result<i32, String> {
    let config = &loaded.config;
    std::env::set_current_dir(&config.dir)
        .map_err(|error| format!("Can't chdir to '{}': {error}", config.dir.display()))?;
    let starting =
        daemon::daemonize_if_configured(config).map_err(|error| format!("Can't run as a daemon: {error}"))?;
    logging::start(config).map_err(|error| format!("Can't open the log file '{}': {error}", config.logfile))?;
    tracing::info!(
        "Cairn {CAIRN_VERSION} is starting. It is compatible with Redis {REDIS_VERSION}. bits={}, pid={}",
        usize::BITS,
        std::process::id()
    );
    warnings(&loaded).for_each(|warning| tracing::warn!("{warning}"));
    match &config.replicaof {
        Some((host, port)) => tracing::info!("Running mode=standalone, replica of {host}:{port}"),
        None => tracing::info!("Running mode={}", if config.cluster_enabled { "cluster" } else { "standalone" }),
    }
    tracing::info!("The data directory is {}", config.dir.display());
    if config.tiering {
        tracing::info!(
            "Tiering is on. Above {} MB of memory, idle values stay only in the log.",
            config.maxmemory >> 20
        );
    }
    // SAFETY: no thread has started yet. The runtime and all other threads start below.
    let title = unsafe { Title::new(config, loaded.file.as_ref().map(|file| file.path.as_path())) };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| format!("Can't start the runtime: {error}"))?;
    runtime.block_on(run(loaded, lookup, title, starting))
}

async fn run(
    mut loaded: LoadedConfig,
    lookup: CommandLookup,
    title: Title,
    starting: Option<StartingDaemon>,
) -> Result<i32, String> {
    // Handle signals before other processes can notice that the server has started.
    let mut signals = Signals::watch()?;
    let shared = shared_start::load(&mut loaded.config).inspect_err(|reason| tracing::error!("{reason}"))?;
    let config = loaded.config.clone();
    logging::set_level(config.loglevel);
    logging::set_format(&config);
    let workers = worker_count(&config);
    let reserve = Reserve::for_workers(workers);
    reserve.protect();
    let maxclients = adjust_maxclients(&config, reserve);
    let live =
        LiveConfig::new(Config { maxclients, maxmemory: config.initial_maxmemory(), ..loaded.config }, loaded.file);
    if !config.hash_seed.is_empty() {
        hash::set_seed(config.hash_seed.as_bytes());
    }
    let engine = Arc::new(Engine::new(live, workers, registry::count(), KeyHasher::for_process()));
    engine.tls.replace(load_tls(&config).inspect_err(|reason| tracing::error!("{reason}"))?);
    tokio::spawn(tls_reload::run(engine.clone()));
    if config.has_standalone_port() {
        engine.clients.use_cluster_wide_ids();
    }
    acl_check::load_users(&engine.users, &config)?;
    acl_check::password_warning(&engine.users, &config).inspect(|warning| tracing::warn!("{warning}"));
    let lookup = Arc::new(lookup);
    let lua = LuaEngine::with_lookup(config.lua_enable_deprecated_api, lookup.clone());
    // This cannot fail, because it is set only once.
    let _ = engine.scripting.interpreter.set(Box::new(lua));
    shared_start::apply(&engine, &lookup, shared);
    if let Some((host, port)) = config.replicaof.clone() {
        let _exclusive_guard = engine.global_lock.lock_exclusive();
        engine.become_replica_of(PrimaryAddress { host, port });
    }
    let bus = if config.cluster_enabled { Some(bus::prepare(&engine, &engine.config.load())?) } else { None };
    // Clients can connect at once. They get the error LOADING until the data set is loaded.
    engine.persistence.begin_loading(0);
    let directory = std::env::current_dir().map_err(|error| format!("Can't find the working directory: {error}"))?;
    let cpus = parse_cpu_list(&config.server_cpulist).unwrap_or_default();
    let mut handles = Vec::new();
    let lanes: Arc<[barrier::Lane]> = (0..workers).map(|_| barrier::Lane::default()).collect();
    for index in 0..workers {
        let cpu = (!cpus.is_empty()).then(|| cpus[index % cpus.len()]);
        let handle = worker::start(engine.clone(), lookup.clone(), lanes.clone(), index, cpu);
        handles.push(handle.map_err(|error| format!("Can't start worker {index}: {error}"))?);
    }
    cron::start(&engine).map_err(|error| format!("Can't start the background threads: {error}"))?;

    let acceptor = Arc::new(Acceptor { engine: engine.clone(), workers: handles });
    let listeners = Arc::new(Port::ALL.map(|port| TcpListeners::new(tokio::runtime::Handle::current(), port)));
    let mut counts = [0; Port::ALL.len()];
    for (listeners, count) in listeners.iter().zip(&mut counts) {
        let prepared = listeners.prepare(&config).map_err(|reason| {
            let (port, name) = (listeners.port.number(&config), listeners.port.transport.name());
            tracing::warn!("Warning: {reason}");
            tracing::warn!("Failed listening on port {port} ({name}), aborting.");
            format!("Failed listening on port {port} ({name}), aborting: {reason}")
        })?;
        *count = listeners.switch_to(prepared, &acceptor);
    }
    let page_url = web::start(&acceptor, &config)
        .map_err(|error| format!("Failed listening on metrics-port {}, aborting: {error}", config.metrics_port))
        .inspect_err(|reason| tracing::warn!("{reason}"))?;
    let log_load_error = |reason: &String| tracing::error!("Can't load the data set: {reason}");
    if config.appendonly {
        LogDirectory::in_data_directory(&directory).check_unused().inspect_err(log_load_error)?;
    }
    let unix = listener::bind_unix(&config).map_err(|error| {
        tracing::warn!("Failed opening Unix socket: bind: {error}");
        format!("Failed opening Unix socket {}: {error}", config.unixsocket)
    })?;
    if counts.iter().all(|count| *count == 0) && unix.is_none() {
        tracing::warn!("Configured to not listen anywhere, exiting.");
        return Err("Configured to not listen anywhere, exiting.".into());
    }
    persistence::snapshot::remove_abandoned(&directory);
    // If there is no data set, loading is fast and can run here. The listeners are bound, but this thread accepts no
    // connection before the next `await`. So no client gets the error LOADING.
    let load = {
        let (engine, directory) = (engine.clone(), directory.clone());
        move || PersistenceService::load(&engine, &directory).inspect_err(log_load_error)
    };
    let loaded = if PersistenceService::has_data_set(&directory, &config) { None } else { Some(load()?) };
    install_config_hook(&engine, listeners.clone(), acceptor.clone(), title);
    let pid_file = PidFile::write_if_unused(&config);
    if config.always_show_logo {
        show_banner(&config);
    }
    let used_bytes = memory::used_bytes();
    engine.memory.startup_bytes.store(used_bytes, Ordering::Relaxed);
    engine.memory.used_bytes.store(used_bytes, Ordering::Relaxed);
    let socket_file = unix.map(|(listener, file)| {
        tokio::spawn(acceptor.clone().serve_unix(listener, config.unixsocket.to_string()));
        file
    });
    let service = match loaded {
        Some(service) => service,
        None => tokio::select! {
            loaded = tokio::task::spawn_blocking(load) => {
                loaded.map_err(|panic| format!("Loading the data set has panicked: {panic}"))??
            }
            _ = signals.wait_for_shutdown(&engine) => {
                tracing::warn!("Shutdown while loading the data set. The files on the disk are unchanged.");
                drop((socket_file, pid_file));
                std::process::exit(0)
            }
        },
    };
    if let Some(bus) = bus {
        bus::start(&engine, bus, service.clone())?;
    }
    service.start().map_err(|error| format!("Can't start the persistence thread: {error}"))?;
    primary::start(acceptor.clone(), service.clone())
        .map_err(|error| format!("Can't start the thread for the link to a primary: {error}"))?;
    // The start has succeeded. So write the pid file now, even if it contains the id of another process.
    let pid_file = pid_file.or_else(|| PidFile::write(&config));
    for (port, _) in Port::ALL.into_iter().zip(counts).filter(|(_, count)| *count > 0) {
        let number = port.number(&config);
        if port.service == Service::Node {
            tracing::info!("Listening on port {number}, bind {}, with {workers} workers", config.bind.join(" "));
            tracing::info!("Ready to accept connections {}", port.transport.name().to_lowercase());
        } else {
            tracing::info!("Listening on {} {number}", port.directive);
        }
    }
    if socket_file.is_some() {
        tracing::info!("Listening on the socket {}", config.unixsocket);
        tracing::info!("Ready to accept connections unix");
    }
    tracing::info!("To try it: {}", example_command(&config));
    if let Some(url) = page_url {
        tracing::info!("To watch it: {url}");
    }
    daemon::notify_supervisor(&config, "STATUS=Ready to accept connections\nREADY=1\n");
    if let Some(daemon) = starting {
        daemon.report_ready();
    }

    shutdown::wait_and_shut_down(&engine, &service, &mut signals).await?;
    // Tell the supervisor only after the shutdown has succeeded. If the shutdown fails, the server continues, and the
    // supervisor must not end the process.
    daemon::notify_supervisor(&config, "STOPPING=1\n");
    drop(socket_file);
    // Close the listeners before the process ends. Then clients cannot connect again when their connections close.
    listeners.iter().for_each(TcpListeners::close);
    drop(pid_file);
    tracing::warn!("Cairn is now ready to exit, bye bye...");
    // The workers are still running. The exit stops them.
    std::process::exit(0)
}

fn because(directive: &str, reason: &str) -> (String, String) {
    (directive.to_owned(), reason.to_owned())
}

/// Applies the directives that change the process as a whole. Returns the directive that failed, and the reason.
fn apply_to_process(
    old: &Config,
    new: &Config,
    reserve: Reserve,
    oom_score: &OomScore,
    title: &Title,
) -> Result<(), (String, String)> {
    if old.maxclients < new.maxclients {
        let fitting = adjust_maxclients(new, reserve);
        if fitting < new.maxclients {
            let reason = format!(
                "The operating system is not able to handle the specified number of clients, try with {fitting}"
            );
            return Err(because("maxclients", &reason));
        }
    }
    oom_score.apply(old, new).map_err(|error| {
        tracing::warn!("Unable to set the out-of-memory score: {error}");
        because("oom-score-adj", "Failed to apply new oom_score_adj configuration, check server logs.")
    })?;
    if old.dir != new.dir {
        std::env::set_current_dir(&new.dir).map_err(|error| because("dir", &error.to_string()))?;
    }
    if old.jemalloc_bg_thread != new.jemalloc_bg_thread {
        memory::set_background_purging(new.jemalloc_bg_thread)
            .map_err(|error| because("jemalloc-bg-thread", &error))?;
    }
    if let Err(error) = title.update(old, new) {
        tracing::warn!("Can't set the process title: {error}");
        // If only the address in the title changes, CONFIG SET still succeeds.
        if old.proc_title_template != new.proc_title_template {
            return Err(because("proc-title-template", "failed to set process title"));
        }
    }
    Ok(())
}

/// Binds the addresses that are new in the configuration. Returns the directive that failed, and the reason.
fn prepare_listeners<'a>(
    all_listeners: &'a [TcpListeners],
    old: &Config,
    new: &Config,
) -> Result<Vec<(&'a TcpListeners, PreparedListeners)>, (String, String)> {
    let mut prepared_listeners = Vec::new();
    for listeners in all_listeners {
        let port = listeners.port;
        let (directive, reason) = if port.number(old) != port.number(new) {
            (port.directive, "Unable to listen on this port. Check server logs.")
        } else if old.bind != new.bind {
            ("bind", "Failed to bind to specified addresses.")
        } else {
            continue;
        };
        let prepared = listeners.prepare(new).map_err(|error| {
            tracing::warn!("{error}");
            because(directive, reason)
        })?;
        prepared_listeners.push((listeners, prepared));
    }
    Ok(prepared_listeners)
}

/// Installs the function that applies changes of the configuration to the process, for example after CONFIG SET. The
/// steps that can fail come first.
fn install_config_hook(engine: &Engine, listeners: Arc<[TcpListeners]>, acceptor: Arc<Acceptor>, title: Title) {
    if let Err(error) = title.apply(&engine.config.load()) {
        tracing::warn!("Can't set the process title: {error}");
    }
    logging::set_replica(engine.is_replica());
    let oom_score = OomScore::default();
    if let Err(reason) = oom_score.apply(&Config::default(), &engine.config.load()) {
        tracing::warn!("Unable to set the out-of-memory score: {reason}");
    }
    let reserve = Reserve::for_workers(acceptor.workers.len());
    let hook = move |old: &Config, new: &Config| {
        if new.cluster_enabled && old.tls_cluster != new.tls_cluster {
            return Err(because("tls-cluster", "A node of a cluster must start again to change this."));
        }
        if new.cluster_enabled && old.tls_port != new.tls_port && bus_port(old) != bus_port(new) {
            return Err(because("tls-port", "The port of the bus follows from it. Set cluster-port, and start again."));
        }
        let prepared_listeners = prepare_listeners(&listeners, old, new)
            .and_then(|prepared| {
                apply_to_process(old, new, reserve, &oom_score, &title).map(|()| prepared).inspect_err(|_| {
                    // Undo the steps before the one that failed. If this fails, too, the client still gets only the
                    // first error.
                    let _ = apply_to_process(new, old, reserve, &oom_score, &title);
                })
            })
            .inspect_err(|_| listeners.iter().for_each(|listeners| listeners.restore(old, &acceptor)))?;
        // No later step can fail. So after an error, the old addresses, cluster settings and log are still in use.
        acceptor.engine.apply_replication_config(old, new);
        for (listeners, prepared) in prepared_listeners {
            listeners.switch_to(prepared, &acceptor);
        }
        if old.appendonly != new.appendonly {
            acceptor.engine.persistence.request_log_switch(new.appendonly);
        }
        for (directive, reason) in directives_without_effect(new) {
            if directive.differs(old, new) {
                tracing::warn!("The directive {} has no effect. {reason}", directive.name);
            }
        }
        logging::set_replica(new.replicaof.is_some());
        if old.loglevel != new.loglevel {
            logging::set_level(new.loglevel);
        }
        logging::set_format(new);
        Ok(())
    };
    // This cannot fail, because it is set only once.
    let _ = engine.config_hook.set(Box::new(hook));
}

/// Returns `io-threads`, or by default the number of cores. If the limit of open files is low, reduces the default
/// until the workers need at most a third of this limit.
fn worker_count(config: &Config) -> usize {
    const CONFIGURED_WORKERS_MAX: usize = 128;
    if config.io_threads > 0 {
        return config.io_threads.min(CONFIGURED_WORKERS_MAX);
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let wanted = Reserve::for_workers(cores).limit_for(config.maxclients);
    let limit = open_files::raise_limit(wanted);
    if limit >= wanted {
        return cores;
    }
    let workers = Reserve::workers_within(limit, cores);
    if workers < cores {
        tracing::warn!("The limit of {limit} open files allows workers on only {workers} of {cores} cores.");
    }
    workers
}

/// Raises the limit of open files for `maxclients`. Returns the number of clients that the limit allows.
fn adjust_maxclients(config: &Config, reserve: Reserve) -> u32 {
    let wanted = reserve.limit_for(config.maxclients);
    match open_files::raise_limit(wanted) {
        limit if limit < wanted => {
            let fitting = limit.saturating_sub(reserve.files()).max(1) as u32;
            tracing::warn!(
                "Current maximum open files is {limit}. maxclients has been reduced to {fitting}. \
                 For more clients, raise 'ulimit -n' to {wanted}."
            );
            fitting
        }
        _ => config.maxclients,
    }
}

/// Returns a command that tests the connection to this server.
fn example_command(config: &Config) -> String {
    let mut command = "redis-cli".to_owned();
    let port = if config.standalone_port > 0 { config.standalone_port } else { config.any_port() };
    if port == 0 {
        command += &format!(" -s {}", config.unixsocket);
    } else {
        let is_local = |address: &&String| ["*", "0.0.0.0", "127.0.0.1", "localhost"].contains(&address.as_str());
        if let (None, Some(address)) = (config.bind.iter().find(is_local), config.bind.first()) {
            command += &format!(" -h {}", address.trim_start_matches('-'));
        }
        if port != Config::default().port {
            command += &format!(" -p {port}");
        }
        if config.port == 0 && config.standalone_port == 0 {
            command += " --tls --cacert FILE --cert FILE --key FILE";
        }
    }
    if !config.requirepass.is_empty() {
        command += " --askpass";
    }
    command + " ping"
}

fn show_banner(config: &Config) {
    let banner = format!(
        "        /\\\n       /  \\        Cairn {} ({} bit)\n      /____\\\n     \
         (______)      Running in {} mode\n    \
         (________)     Port: {}\n   (__________)    PID: {}",
        CAIRN_VERSION,
        usize::BITS,
        if config.cluster_enabled { "cluster" } else { "standalone" },
        config.port,
        std::process::id()
    );
    banner.lines().for_each(|line| tracing::info!("{line}"));
}
