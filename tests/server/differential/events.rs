//! Compares the keyspace events of a sequence. There are only events if a step turns them on.

use super::commands::any_command;
use super::newer_peers::redis_command;
use super::{CONNECTIONS, Pair, SEQUENCE, Servers, Step, compare_sequences};
use crate::support::{Client, Program, Protocol, Reply, escape};

/// A message to this channel follows the last event.
const END_CHANNEL: &str = "__keyevent@end";
/// These events depend on the time at which a server removes expired data.
const UNTIMELY_EVENTS: [&[u8]; 2] = [b":expired", b":hexpired"];

pub struct EventListener(Pair);

fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

impl EventListener {
    pub fn new(servers: &Servers) -> EventListener {
        let mut pair = servers.connect(Protocol::Resp2);
        pair.run(&words("PSUBSCRIBE __keyevent@*"));
        EventListener(pair)
    }

    /// Returns a report if the two servers have sent different events. Their order is not compared.
    pub fn finish(mut self, control: &mut Pair) -> Option<String> {
        control.run(&words(&format!("PUBLISH {END_CHANNEL} end")));
        let [tested, oracle] = [&mut self.0.tested, &mut self.0.oracle].map(sorted_events);
        self.0.run(&words("PUNSUBSCRIBE"));
        (tested != oracle).then(|| format!("events\n    tested {tested:?}\n    oracle {oracle:?}"))
    }
}

/// Reads all events, each as its channel and its key.
fn sorted_events(client: &mut Client) -> Vec<String> {
    let messages = std::iter::repeat_with(|| client.reply());
    let is_timely = |message: &Reply| !UNTIMELY_EVENTS.iter().any(|name| message.items()[2].bytes().ends_with(name));
    let mut events: Vec<String> = messages
        .take_while(|message| message.items()[2].bytes() != END_CHANNEL.as_bytes())
        .filter(is_timely)
        .map(|message| format!("{} {}", message.items()[2].text(), escape(message.items()[3].bytes())))
        .collect();
    events.sort();
    events
}

#[test]
fn random_commands_send_the_same_events_needs_valkey() {
    compare_sequences(Program::Redis8, 40, |random| {
        let first =
            Step { connection: 0, command: words("CONFIG SET notify-keyspace-events EAn set-max-listpack-entries 0") };
        let next = if random.chance(70) { any_command } else { redis_command };
        let steps = (0..SEQUENCE).map(|_| Step { connection: random.below(CONNECTIONS), command: next(random) });
        // SORT and changed limits of encodings need the precautions of `random_command`.
        let is_left_out = |name: &[u8]| name.starts_with(b"SORT") || name == b"CONFIG";
        let steps = steps.filter(|step| !is_left_out(&step.command[0].to_ascii_uppercase()));
        ([first].into_iter().chain(steps).collect(), false)
    });
}
