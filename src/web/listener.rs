//! Accepts HTTP connections, with or without TLS, on a thread of its own. It runs beside the workers and while data loads.

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::history;
use super::routes::{self, READ_TIMEOUT};
use super::visitor::HttpPeer;
use crate::base::open_files;
use crate::config::Config;
use crate::net::listener::{Acceptor, bind_entry, pause_after};
use crate::tls::Stream;

const CONNECTIONS_MAX: usize = 64;
const HEAD_BYTES_MAX: usize = 32 * 1024;
/// After this time, a connection accepts no new request.
const KEEP_ALIVE: Duration = Duration::from_secs(60);
/// A connection ends if its client reads nothing for this long. Its response can hold a permit that others need.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte that a TLS client sends. No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 22;

struct OpenConnection {
    task: AbortHandle,
    is_working: Arc<AtomicBool>,
}

/// Starts to serve `metrics-port`. Returns the URL of the page, or `None` if the port is off.
pub fn start(acceptor: &Arc<Acceptor>, config: &Config) -> io::Result<Option<String>> {
    let mut listeners = Vec::new();
    for entry in config.metrics_bind.iter().filter(|_| config.metrics_port != 0) {
        listeners.extend(bind_entry(entry, config.metrics_port, config.tcp_backlog)?);
    }
    let Some(first) = listeners.first() else { return Ok(None) };
    let url = page_url(first.local_addr()?, config);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().thread_name("web-request").build()?;
    let handle = runtime.handle().clone();
    std::thread::Builder::new().name("web".into()).spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    let (_entered, connections) = (handle.enter(), Arc::new(Mutex::default()));
    for listener in listeners {
        // This moves the listener to the new runtime.
        let listener = TcpListener::from_std(listener.into_std()?)?;
        handle.spawn(accept(listener, acceptor.clone(), connections.clone()));
    }
    handle.spawn(history::record(acceptor.engine.clone()));
    Ok(Some(url))
}

fn page_url(mut address: SocketAddr, config: &Config) -> String {
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    format!("{}://{address}/", if config.port == 0 && config.tls_port != 0 { "https" } else { "http" })
}

/// `connections` has the connections of all listeners, oldest first.
async fn accept(listener: TcpListener, acceptor: Arc<Acceptor>, connections: Arc<Mutex<Vec<OpenConnection>>>) {
    loop {
        match listener.accept().await {
            Ok((socket, _)) if open_files::is_protected(socket.as_raw_fd()) => {}
            Ok((socket, _)) => {
                let (mut connections, is_working) = (connections.lock(), Arc::<AtomicBool>::default());
                make_room(&mut connections);
                // An error ends only this connection.
                let task = tokio::spawn(serve(socket, acceptor.clone(), is_working.clone())).abort_handle();
                connections.push(OpenConnection { task, is_working });
            }
            Err(error) => pause_after(error).await,
        }
        // Let the new connection run before later ones can replace it.
        tokio::task::yield_now().await;
    }
}

/// At the limit, closes the oldest connection that runs no commands. So idle connections cannot lock out the probes.
fn make_room(connections: &mut Vec<OpenConnection>) {
    connections.retain(|connection| !connection.task.is_finished());
    if connections.len() >= CONNECTIONS_MAX {
        let idle = connections.iter().position(|connection| !connection.is_working.load(Ordering::Relaxed));
        connections.remove(idle.unwrap_or(0)).task.abort();
    }
}

async fn serve(socket: TcpStream, acceptor: Arc<Acceptor>, is_working: Arc<AtomicBool>) -> io::Result<()> {
    socket.set_nodelay(true)?;
    SockRef::from(&socket).set_tcp_user_timeout(Some(STALL_TIMEOUT))?;
    let mut first_byte = [0];
    timeout(READ_TIMEOUT, socket.peek(&mut first_byte)).await??;
    let stream = match first_byte {
        [TLS_HANDSHAKE] => acceptor.engine.tls.client_acceptor()?.accept(socket).await?,
        _ => Stream::plain(socket),
    };
    let peer = Arc::new(HttpPeer::new(&stream, acceptor, is_working)?);
    let service = service_fn(|request| {
        let peer = peer.clone();
        async move { Ok::<_, Infallible>(routes::answer(peer, request).await) }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(READ_TIMEOUT).max_buf_size(HEAD_BYTES_MAX).half_close(true);
    // Otherwise hyper copies each response, and the copy counts for `maxmemory`.
    builder.writev(true);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    if timeout(KEEP_ALIVE, connection.as_mut()).await.is_err() {
        connection.as_mut().graceful_shutdown();
        timeout(routes::WORK_TIMEOUT + 2 * READ_TIMEOUT, connection).await?.map_err(io::Error::other)?;
    }
    Ok(())
}
