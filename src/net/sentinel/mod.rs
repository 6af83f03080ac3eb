//! `sentinel-port`: answers like a Redis Sentinel that watches this cluster. The connections run on the main thread.
//!
//! The port has its own few commands, its own password and its own channels. So its clients reach no data.

mod commands;
mod group;

use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use self::commands::Client;
use crate::engine::Engine;
use crate::resp::parser::{self, Parsed, RequestLimits};
use crate::tls::BlockingStream;

const LIMITS: RequestLimits = RequestLimits { bulk_bytes_max: 16 << 10, authenticated: true };
const INPUT_BYTES_MAX: usize = 1 << 20;
/// Some events, such as the loss of the majority, come without a new topology.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// Serves a client that counts for `maxclients` already.
pub(super) async fn serve(engine: Arc<Engine>, stream: BlockingStream) {
    // The client gets no further reply, whatever the error is.
    let _ = answer(&engine, stream).await;
    engine.clients.release();
}

async fn answer(engine: &Engine, stream: BlockingStream) -> std::io::Result<()> {
    let mut client = Client::new(engine, stream.socket.local_addr()?.ip(), stream.has_tls());
    let (mut stream, mut input, mut output) = (stream.into_async()?, Vec::new(), Vec::new());
    loop {
        let change = engine.cluster.topology_changed.notified();
        client.write_events(&mut output);
        let is_open = run_requests(&mut client, &mut input, &mut output) && input.len() < INPUT_BYTES_MAX;
        timeout(SEND_TIMEOUT, stream.write_all(&std::mem::take(&mut output))).await??;
        if !is_open {
            return Ok(());
        }
        input.reserve(1024);
        tokio::select! {
            read = stream.read_buf(&mut input) => if read? == 0 { return Ok(()) },
            () = change, if client.has_subscriptions() => {}
            () = sleep(CHECK_PERIOD), if client.has_subscriptions() => {}
        }
    }
}

/// Runs and removes the complete requests. Returns false if the connection must close.
fn run_requests(client: &mut Client<'_>, input: &mut Vec<u8>, output: &mut Vec<u8>) -> bool {
    let mut at = 0;
    while at < input.len() {
        let mut args = Vec::new();
        let (consumed, is_open) = match parser::parse(&input[at..], LIMITS, &mut args) {
            Parsed::Complete { consumed } => (consumed, client.run(&args, output)),
            Parsed::Inline { consumed, arguments } => {
                (consumed, client.run(&arguments.iter().map(Vec::as_slice).collect::<Vec<_>>(), output))
            }
            Parsed::Incomplete { .. } => break,
            Parsed::Malformed(error) => {
                output.extend([b"-ERR Protocol error: ", &error.text()[..], b"\r\n"].concat());
                (0, false)
            }
        };
        if !is_open {
            return false;
        }
        at += consumed;
    }
    input.drain(..at);
    true
}
