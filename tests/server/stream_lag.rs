//! Compares `lag` and `entries-read` of consumer groups with Valkey. The comparison with Redis 7.0 ignores these two
//! fields.
//!
//! The test removes only entries that each group has already read. After other removals, Valkey can count removed
//! entries, or report an unknown value where Cairn has a number. The tests of `ConsumerGroup` cover these cases.

use crate::support::{Client, DataDirectory, Random, Reply, Server, check, seed_from_environment};

/// Returns both fields of each group, from XINFO GROUPS and from XINFO STREAM.
fn counters(client: &mut Client) -> Vec<[Reply; 2]> {
    let (groups, stream) = (client.run("XINFO GROUPS s"), client.run("XINFO STREAM s FULL COUNT 1"));
    let groups = groups.items().iter().chain(stream.field("groups").items());
    groups.map(|group| ["entries-read", "lag"].map(|name| group.field(name).clone())).collect()
}

/// Returns the smallest position of a group. The test uses only the first number of an id.
fn first_position(client: &mut Client) -> usize {
    let position = |group: &Reply| group.field("last-delivered-id").text().strip_suffix("-0")?.parse().ok();
    client.run("XINFO GROUPS s").items().iter().filter_map(position).min().expect("a group")
}

#[test]
fn lag_and_entries_read_are_as_in_valkey() {
    let seed = seed_from_environment("CAIRN_STREAM_SEED");
    let (mut random, directory) = (Random::new(seed), DataDirectory::new());
    let servers = [Server::start(), Server::start_valkey_on(&directory, &[])];
    let mut clients = servers.each_ref().map(Server::client);
    for _ in 0..40 {
        for client in &mut clients {
            check(client, "DEL s\nXGROUP CREATE s a 0 MKSTREAM => +OK");
        }
        // All removed entries come before `kept_id`.
        let (mut lines, mut kept_id, mut last_id) = (Vec::new(), 0, 0);
        for _ in 0..25 {
            let (group, position) = (random.pick(&["a", "b"]), kept_id + random.below(last_id - kept_id + 1));
            let line = match random.below(12) {
                kind @ (0 | 1) => {
                    let end = random.below(first_position(&mut clients[0]) + 1);
                    kept_id = kept_id.max(end);
                    if kind == 0 { format!("XTRIM s MINID {end}") } else { format!("XDEL s {}", end.saturating_sub(1)) }
                }
                2 => format!("XGROUP CREATE s b {position}"),
                3 => format!("XGROUP SETID s {group} {position}"),
                4..=6 => format!("XREADGROUP GROUP {group} c COUNT {} STREAMS s >", 1 + random.below(3)),
                _ => {
                    last_id += 1;
                    format!("XADD s {last_id} f v")
                }
            };
            let [ours, theirs] = clients.each_mut().map(|client| (client.run(&line).is_error(), counters(client)));
            lines.push(line);
            assert_eq!(ours, theirs, "seed {seed}: {lines:?}");
        }
    }
}
