//! The wait of a blocking command between two attempts. Each shard gets a channel of its own, because only the end of a
//! channel ends its wait. See `execution/across/signal.rs`.

use std::task::Poll;

use crate::base::clock;
use crate::cluster::NodeId;
use crate::net::forwarding::LinkPurpose;
use crate::net::routing::route::Route;
use crate::net::routing::{Client, Router};
use crate::resp::raw_reply;

/// Time until the next attempt, if a shard cannot signal.
const RETRY_MS: u64 = 50;

pub(super) struct Signals {
    routes: Vec<Route>,
    /// The time of the next attempt without a signal.
    pub retry_ms: Option<u64>,
}

pub(super) enum Signal {
    TryAgain,
    /// CLIENT UNBLOCK or a shard has ended the wait with this reply.
    Ended(Vec<u8>),
}

impl Router {
    pub(super) fn ask_for_signals(
        &self,
        client: &mut Client<'_>,
        requests: impl Iterator<Item = (NodeId, Vec<u8>)>,
        retry_ms: Option<u64>,
    ) -> Signals {
        let mut signals = Signals { routes: Vec::new(), retry_ms };
        for (id, request) in requests {
            let channel = client.links.channel(&client.executor.worker.engine, id, LinkPurpose::Routing, client.waker);
            match self.topology.node(id).map(|node| Route::new(node, channel)).filter(Route::is_ready) {
                Some(mut route) => {
                    route.open(&client.session.handle, None, &self.state);
                    route.push_request(&request);
                    signals.routes.push(route);
                }
                None => signals.retry_soon(),
            }
        }
        signals
    }
}

impl Signals {
    fn retry_soon(&mut self) {
        let soon_ms = clock::steady_ms() + RETRY_MS;
        self.retry_ms = Some(self.retry_ms.map_or(soon_ms, |retry_ms| retry_ms.min(soon_ms)));
    }

    pub fn poll(&mut self) -> Poll<Signal> {
        let (mut reply, count) = (Vec::new(), self.routes.len());
        // The other routes of the client bring the same messages.
        self.routes.retain_mut(|route| {
            let is_waiting = !reply.is_empty() || route.read(Some(&mut reply), &mut Vec::new()).is_pending();
            route.send();
            is_waiting
        });
        if raw_reply::is_null(&reply) || raw_reply::is_error(&reply) {
            return Poll::Ready(Signal::Ended(reply));
        } else if self.routes.len() < count {
            self.retry_soon();
        }
        let is_due = self.retry_ms.is_some_and(|retry_ms| retry_ms <= clock::steady_ms());
        if is_due || !reply.is_empty() { Poll::Ready(Signal::TryAgain) } else { Poll::Pending }
    }
}
