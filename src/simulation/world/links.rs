//! The steps that deliver bytes between the machines, or break their links.

use super::World;
use crate::simulation::network::{Direction, Link, MachineId};
use crate::simulation::server::Server;

const DIRECTIONS: [Direction; 2] = [Direction::ToReplica, Direction::ToPrimary];

impl World {
    pub(super) fn links_of(&self, id: MachineId) -> Vec<Link> {
        self.links.iter().filter(|link| link.is_open() && (link.replica == id || link.primary == id)).cloned().collect()
    }

    fn deliveries(&mut self) -> Vec<(Link, Direction)> {
        self.links.retain(Link::is_open);
        let all = self.links.iter().flat_map(|link| DIRECTIONS.map(|direction| (link.clone(), direction)));
        all.filter(|(link, direction)| link.can_deliver(*direction)).collect()
    }

    pub(super) fn deliver_some(&mut self) {
        let deliveries = self.deliveries();
        if deliveries.is_empty() {
            return;
        }
        let (link, direction) = &deliveries[self.rng.below(deliveries.len() as u64) as usize];
        let waiting = link.waiting_bytes(*direction);
        let bytes = if self.rng.below(3) == 0 { 1 + self.rng.below(waiting.max(1) as u64) as usize } else { waiting };
        tracing::info!("{bytes} of {waiting} bytes {direction:?}: primary {}, replica {}", link.primary, link.replica);
        self.run(link.deliver(*direction, bytes));
    }

    pub(super) fn deliver_all(&mut self, is_selected: impl Fn(&Link, Direction) -> bool) {
        // Number of attempts in a row that found a full socket. The next attempt tries another link, because a rewind
        // reads only one of its two connections at a time.
        let mut refusals = 0;
        for count in 0.. {
            assert!(count < 10_000, "the servers never stop sending");
            let selected = self.deliveries().into_iter().filter(|(link, direction)| is_selected(link, *direction));
            let Some((link, direction)) = selected.clone().chain(selected.clone()).nth(refusals) else {
                let is_paused = |(link, _): (Link, Direction)| self.server(link.replica).is_some_and(Server::is_paused);
                assert!(selected.into_iter().all(is_paused), "a server without a pause reads nothing");
                return;
            };
            let waiting = link.waiting_bytes(direction);
            let receiver = link.deliver(direction, usize::MAX);
            refusals = if waiting > 0 && link.waiting_bytes(direction) == waiting { refusals + 1 } else { 0 };
            self.run(receiver);
        }
    }

    pub(super) fn cut(&mut self, links: &[Link]) {
        links.iter().for_each(Link::cut);
        links.iter().flat_map(|link| [link.replica, link.primary]).for_each(|id| self.run(id));
    }
}
