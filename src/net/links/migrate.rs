//! The client side of MIGRATE: sends keys to other servers.
//!
//! For each request, the client sends AUTH if there are credentials, SELECT if the connection uses another database,
//! and then one RESTORE for each key. It sends all keys before it reads their replies. Each reply is one line.
//!
//! Normally a request is a task on the worker of its client, and the worker continues with other clients. In a script
//! or a transaction, the worker must wait for the result. Then a temporary thread sends the request.
//!
//! After a request, the connection is kept for some seconds for the next request with the same address and credentials.
//! The target may close this connection meanwhile. So if a connection fails before the first reply to a key, the
//! request is sent once more on a new connection.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::mem::take;
use std::os::fd::AsRawFd;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use crate::base::clock::{self, Ticks};
use crate::base::number::DecimalText;
use crate::base::open_files;
use crate::commands::generic::migrate::finish_migration;
use crate::engine::Engine;
use crate::engine::cluster::migration::{
    Credentials, MigrateJob, MigrateProgress, MigrateRequest, MigrateResult, MigrateTransport, MigratedKey,
};
use crate::engine::locks::lock_timeout;
use crate::net::client::{ClientError, Connection, Dialer, Fault, block_on};
use crate::net::worker::with_executor;
use crate::resp::{Reply, ReplyLimits, write_command};
use crate::tls::{AsyncStream, BlockingStream};

const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Commands are collected up to this size before they are sent.
const CHUNK_BYTES: usize = 64 * 1024;

/// The step that failed, as in the error texts of Redis.
const CONNECTING: &str = "connecting to the client";
const WRITING: &str = "writing to target instance";
const READING: &str = "reading to target instance";

/// Address of a target server, and the credentials that were sent to it.
#[derive(Clone, PartialEq, Eq, Hash)]
struct TargetAddress {
    host: Vec<u8>,
    port: Vec<u8>,
    credentials: Option<Credentials>,
}

/// A connection that is kept for the next request. It is not registered with a runtime.
struct IdleConnection {
    stream: BlockingStream,
    /// The selected database, or `None` if it is not known.
    db: Option<i64>,
    idle_since: Ticks,
}

/// Sends requests, and keeps idle connections. Clones share the idle connections.
#[derive(Clone)]
pub struct MigrateClient {
    /// The engine owns this client.
    engine: Weak<Engine>,
    idle: Arc<Mutex<HashMap<TargetAddress, IdleConnection>>>,
}

fn error_result(step: &str) -> MigrateResult {
    MigrateResult { accepted: Vec::new(), error: Some(format!("IOERR error or timeout {step}")) }
}

impl MigrateTransport for MigrateClient {
    fn send_in_background(&self, mut job: MigrateJob) {
        let client = self.clone();
        tokio::task::spawn_local(async move {
            let mut result = client.migrate(&job.request).await;
            while let Some(progress) = with_executor(|executor| finish_migration(executor, job, result)) {
                match progress {
                    MigrateProgress::Done => break,
                    MigrateProgress::FinishLater(same_job, same_result) => {
                        tokio::time::sleep(Duration::from_millis(lock_timeout::RETRY_DELAY_MS)).await;
                        (job, result) = (*same_job, same_result);
                    }
                }
            }
        });
    }

    fn send_blocking(&self, request: &MigrateRequest) -> MigrateResult {
        let work = || block_on(async { Ok::<_, ClientError>(self.migrate(request).await) });
        // A runtime cannot run inside another runtime. So this request needs its own thread.
        let done = std::thread::scope(|scope| scope.spawn(work).join());
        done.ok().and_then(Result::ok).unwrap_or_else(|| error_result(CONNECTING))
    }

    fn idle_connections(&self) -> usize {
        self.idle.lock().len()
    }

    fn close_idle(&self) {
        let now = clock::ticks();
        self.idle.lock().retain(|_, kept| now.nanos_since(kept.idle_since) < IDLE_TIMEOUT.as_nanos() as u64);
    }
}

impl MigrateClient {
    pub fn new(engine: &Arc<Engine>) -> MigrateClient {
        MigrateClient { engine: Arc::downgrade(engine), idle: Arc::default() }
    }

    async fn migrate(&self, request: &MigrateRequest) -> MigrateResult {
        let address = TargetAddress {
            host: request.host.clone(),
            port: request.port.clone(),
            credentials: request.credentials.clone(),
        };
        let mut may_retry = true;
        loop {
            let (mut connection, db) = match self.connect(&address, request.timeout).await {
                Ok((stream, db)) => (Connection::new(stream, request.timeout), db),
                Err(failed_step) => return error_result(failed_step),
            };
            let mut result = MigrateResult::default();
            match transfer(&mut connection, db, request, &mut result).await {
                Ok(()) => {
                    self.keep_idle(address, connection, result.error.is_none().then_some(request.db));
                    return result;
                }
                Err(fault)
                    if may_retry && !fault.is_timeout() && result.accepted.is_empty() && result.error.is_none() =>
                {
                    may_retry = false;
                }
                Err(fault) => {
                    let step = if matches!(fault, Fault::Write(_)) { WRITING } else { READING };
                    result.error = result.error.or(error_result(step).error);
                    return result;
                }
            }
        }
    }

    /// Returns an idle connection and its database, or opens a new one. The error is the step that failed.
    async fn connect(
        &self,
        address: &TargetAddress,
        max_wait: Duration,
    ) -> Result<(AsyncStream, Option<i64>), &'static str> {
        let engine = self.engine.upgrade().ok_or(CONNECTING)?;
        let (idle, has_tls) = (self.idle.lock().remove(address), engine.config.load().tls_cluster);
        if let Some(kept) = idle.filter(|kept| kept.stream.has_tls() == has_tls) {
            return Ok((kept.stream.into_async().map_err(|_| CONNECTING)?, kept.db));
        }
        let host = std::str::from_utf8(&address.host).map_err(|_| CONNECTING)?;
        // If the port is invalid, use port 0, so that connecting fails.
        let port = std::str::from_utf8(&address.port).ok().and_then(|port| port.parse::<u16>().ok()).unwrap_or(0);
        let dialer = Dialer::of_server(&engine, has_tls, max_wait).map_err(|_| CONNECTING)?;
        let socket = match dialer.open_socket(host, port).await {
            Ok(socket) if !open_files::is_protected(socket.as_raw_fd()) => socket,
            // Redis notices a refused connection only when it writes, so this error has the text of a write error.
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => return Err(WRITING),
            Ok(_) | Err(_) => return Err(CONNECTING),
        };
        let stream = dialer.start_tls(host, socket).await.map_err(|error| {
            tracing::warn!("MIGRATE cannot connect to {host}:{port}: {error}");
            CONNECTING
        })?;
        Ok((stream, None))
    }

    /// Keeps the connection for the next request. Closes it if there is input that was not expected.
    fn keep_idle(&self, address: TargetAddress, connection: Connection, db: Option<i64>) {
        if let Ok((stream, input)) = connection.take_over()
            && input.is_empty()
            && !stream.has_buffered_input()
        {
            let mut idle = self.idle.lock();
            if idle.len() >= open_files::MIGRATE_CONNECTIONS
                && let Some(any) = idle.keys().next().cloned()
            {
                idle.remove(&any);
            }
            idle.insert(address, IdleConnection { stream, db, idle_since: clock::ticks() });
        }
    }
}

/// Sends the keys and reads the reply for each key. If the transfer fails, `result` has the replies that came
/// before the failure.
async fn transfer(
    target: &mut Connection,
    db: Option<i64>,
    request: &MigrateRequest,
    result: &mut MigrateResult,
) -> Result<(), Fault> {
    let mut output = Vec::new();
    if let Some(credentials) = &request.credentials {
        let words = [Some(&b"AUTH"[..]), credentials.user.as_deref(), Some(&credentials.password)];
        write_command(&mut output, &words.into_iter().flatten().collect::<Vec<_>>());
    }
    let mut pending_replies = usize::from(request.credentials.is_some());
    if db != Some(request.db) {
        write_command(&mut output, &[b"SELECT", DecimalText::new(request.db).as_bytes()]);
        target.send(&take(&mut output)).await?;
        // Wait for the replies to AUTH and SELECT before sending keys. Otherwise keys could get into the wrong
        // database.
        for _ in 0..=take(&mut pending_replies) {
            read_reply(target, result).await?;
        }
        if result.error.is_some() {
            return Ok(());
        }
    }
    for migrated_key in &request.keys {
        push_restore(&mut output, migrated_key, request);
        if output.len() >= CHUNK_BYTES {
            target.send(&take(&mut output)).await?;
        }
    }
    target.send(&take(&mut output)).await?;
    for _ in 0..pending_replies {
        read_reply(target, result).await?;
    }
    let is_authenticated = result.error.is_none();
    for _ in &request.keys {
        let is_accepted = read_reply(target, result).await?;
        result.accepted.push(is_accepted && is_authenticated);
    }
    Ok(())
}

/// Reads one reply. Returns false if the reply is an error. `result` keeps the first error.
async fn read_reply(target: &mut Connection, result: &mut MigrateResult) -> Result<bool, ClientError> {
    let Reply::Error(text) = target.read_reply(ReplyLimits::LINE).await? else { return Ok(true) };
    let text = String::from_utf8_lossy(text.trim_ascii_end());
    result.error.get_or_insert_with(|| format!("ERR Target instance replied with error: {text}"));
    Ok(false)
}

/// Longest TTL that MIGRATE sends. Redis 8.8 and Valkey 9.1 delete a key if the sum of its TTL and their time overflows.
/// This limit leaves them room until the year 2109.
const TTL_MS_MAX: u64 = i64::MAX as u64 - (1 << 42);

fn push_restore(output: &mut Vec<u8>, migrated_key: &MigratedKey, request: &MigrateRequest) {
    let name: &[u8] = if request.is_importing { b"RESTORE-ASKING" } else { b"RESTORE" };
    // Send the remaining time, because the clocks of the two servers may differ. Send at least 1: 0 means no expiry.
    let left_ms = migrated_key.expiry_ms.map_or(0, |expiry_ms| expiry_ms.saturating_sub(clock::unix_ms()).max(1));
    let left = DecimalText::new(left_ms.min(TTL_MS_MAX) as i64);
    let words: [&[u8]; 5] = [name, &migrated_key.key, left.as_bytes(), &migrated_key.payload, b"REPLACE"];
    write_command(output, &words[..if request.replace { 5 } else { 4 }]);
}
