//! The server log. By default it has the line format of redis-server, because tools read it. JSON and logfmt are optional.
//!
//! `12:M 22 Nov 2026 23:00:00.123 * Ready to accept connections tcp`: process, role, local time, level, message. The
//! levels are `.` debug, `-` verbose, `*` notice and `#` warning. The log file is opened again for each line, so that
//! it can be renamed or removed while the server runs.
//!
//! Each message is one line in every format and target: `OneLineWriter` escapes its line ends and control characters.

use std::fmt;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::dynamic_filter_fn;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter};
use tracing_subscriber::layer::{Context, Filter, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, reload};

use crate::base::quoting::{OneLineWriter, one_line, quote};
use crate::base::{clock, timestamp, user_data};
use crate::config::Config;
use crate::config::choices::{Choice, LogFormat, LogLevel, LogTimeFormat};

static FORMAT: Mutex<(LogFormat, LogTimeFormat)> = Mutex::new((LogFormat::Redis, LogTimeFormat::Legacy));
/// True if the server is a replica. The lines show its role.
static IS_REPLICA: AtomicBool = AtomicBool::new(false);
static LEVEL: OnceLock<reload::Handle<LevelFilter, Registry>> = OnceLock::new();

fn level_filter(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Debug => LevelFilter::TRACE,
        LogLevel::Verbose => LevelFilter::DEBUG,
        LogLevel::Notice => LevelFilter::INFO,
        LogLevel::Warning => LevelFilter::WARN,
        LogLevel::Nothing => LevelFilter::OFF,
    }
}

/// Starts the server log. Call this once, before threads start.
pub fn start(config: &Config) -> io::Result<()> {
    let target = SharedLogTarget(Arc::new(LogTarget::open(config)?));
    let (level, handle) = reload::Layer::new(level_filter(config.loglevel));
    set_format(config);
    let line = tracing_subscriber::fmt::layer().event_format(RedisLogFormat).with_writer(target.clone());
    let json = tracing_subscriber::fmt::layer().json().with_writer(target);
    let registry = Registry::default().with(level);
    registry.with(line.with_filter(format_filter(false))).with(json.with_filter(format_filter(true))).init();
    // A panic does not end the process, so write it to the server log.
    std::panic::set_hook(Box::new(|panic| tracing::error!("Panic: {panic}")));
    // This cannot fail: a second call of this function panics in `init` above.
    let _ = LEVEL.set(handle);
    Ok(())
}

/// Returns the filter for the layer that writes JSON, or for the layer that writes normal lines. Only one of these
/// layers writes at a time.
fn format_filter<S: Subscriber>(is_json: bool) -> impl Filter<S> {
    dynamic_filter_fn(move |_, _: &Context<'_, S>| (FORMAT.lock().0 == LogFormat::Json) == is_json)
}

/// Changes the minimum level of lines.
pub fn set_level(level: LogLevel) {
    if let Some(handle) = LEVEL.get() {
        // This cannot fail: the tracing subscriber exists until the process ends.
        let _ = handle.modify(|current| *current = level_filter(level));
    }
}

pub fn set_format(config: &Config) {
    *FORMAT.lock() = (config.log_format, config.log_timestamp_format);
    user_data::set_hidden(config.hide_user_data_from_log);
}

/// Sets the role that the lines show.
pub fn set_replica(is_replica: bool) {
    IS_REPLICA.store(is_replica, Ordering::Relaxed);
}

struct RedisLogFormat;

impl<S, N> FormatEvent<S, N> for RedisLogFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, cx: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let (mark, level) = match *event.metadata().level() {
            Level::TRACE => ('.', LogLevel::Debug),
            Level::DEBUG => ('-', LogLevel::Verbose),
            Level::INFO => ('*', LogLevel::Notice),
            Level::WARN | Level::ERROR => ('#', LogLevel::Warning),
        };
        let (letter, role) = if IS_REPLICA.load(Ordering::Relaxed) { ('S', "replica") } else { ('M', "primary") };
        let (process, (format, time_format)) = (std::process::id(), *FORMAT.lock());
        let time = match time_format {
            LogTimeFormat::Legacy => clock::log_timestamp(),
            LogTimeFormat::Iso8601 => timestamp::format(clock::unix_ms()),
            LogTimeFormat::Milliseconds => clock::unix_ms().to_string(),
        };
        if format == LogFormat::Logfmt {
            let mut message = String::new();
            cx.field_format().format_fields(Writer::new(&mut message), event)?;
            let (level, message) = (level.name(), quote(message.as_bytes()));
            return writeln!(writer, "pid={process} role={role} timestamp=\"{time}\" level={level} message={message}");
        }
        write!(writer, "{process}:{letter} {time} {mark} ")?;
        cx.field_format().format_fields(writer.by_ref(), event)?;
        writeln!(writer)
    }
}

/// Where the lines are written.
struct LogTarget {
    file: Option<PathBuf>,
    syslog: Option<Syslog>,
    /// A daemon without a log file does not write to standard output.
    is_silent: bool,
}

impl LogTarget {
    fn open(config: &Config) -> io::Result<LogTarget> {
        let file = (!config.logfile.is_empty()).then(|| PathBuf::from(config.logfile.as_path()));
        if let Some(path) = &file {
            OpenOptions::new().append(true).create(true).open(path)?;
        }
        let syslog = if config.syslog_enabled { Some(Syslog::open(config)?) } else { None };
        Ok(LogTarget { is_silent: file.is_none() && config.daemonize, file, syslog })
    }
}

/// The layers of both formats share the target.
#[derive(Clone)]
struct SharedLogTarget(Arc<LogTarget>);

impl<'a> MakeWriter<'a> for SharedLogTarget {
    type Writer = OneLineWriter<LineWriter<'a>>;

    fn make_writer(&'a self) -> Self::Writer {
        OneLineWriter(LineWriter(&self.0))
    }
}

/// Writes one line to each target. If this fails, the line is lost.
struct LineWriter<'a>(&'a LogTarget);

impl Write for LineWriter<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Some(syslog) = &self.0.syslog {
            syslog.send(line);
        }
        match &self.0.file {
            Some(path) => OpenOptions::new().append(true).create(true).open(path)?.write_all(line)?,
            None if self.0.is_silent => {}
            None => io::stdout().lock().write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A connection to the system logger, with the protocol of RFC 3164.
struct Syslog {
    socket: UnixDatagram,
    facility: u8,
    ident: String,
}

impl Syslog {
    fn open(config: &Config) -> io::Result<Syslog> {
        let socket = UnixDatagram::unbound()?;
        let facility = match config.syslog_facility.name() {
            "user" => 1,
            local => 16 + local.trim_start_matches("local").parse::<u8>().unwrap_or(0),
        };
        Ok(Syslog { socket, facility, ident: one_line(&config.syslog_ident.to_string()).into_owned() })
    }

    fn send(&self, line: &[u8]) {
        const NOTICE: u8 = 5;
        let mut message =
            format!("<{}>{}[{}]: ", self.facility * 8 + NOTICE, self.ident, std::process::id()).into_bytes();
        message.extend_from_slice(line.trim_ascii_end());
        // Ignore errors: the server must also run without a system logger.
        let _ = self.socket.send_to(&message, "/dev/log");
    }
}
