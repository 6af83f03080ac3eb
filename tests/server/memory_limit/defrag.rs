//! Tests of `activedefrag`.

use crate::support::{Client, Server, check, wait_until};

const FILL: &str = "for i = 1, 10000 do
    local text = string.rep('x', 200) .. i
    redis.call('set', i, text)
    redis.call('set', '{tag}' .. i, text, 'ex', 10000)
    redis.call('hset', 'hash', i, text .. text)
    redis.call('sadd', 'set', text .. text .. text)
    if i <= 1000 then redis.call('set', 'long' .. i, string.rep(text, 24)) redis.call('rpush', 'list', text) end
end";
const REMOVE_MOST: &str = "for i = 1, 10000 do
    local text = string.rep('x', 200) .. i
    if i % 8 > 0 then
        redis.call('del', i, '{tag}' .. i, 'long' .. i)
        redis.call('hdel', 'hash', i)
        redis.call('srem', 'set', text .. text .. text)
    end
end";

fn wasted_bytes(client: &mut Client) -> u64 {
    client.info("memory", "allocator_frag_bytes").parse().unwrap()
}

/// Runs the script `fill` and then the script `remove_most`. Checks that defragmentation frees most of the waste.
fn check_defragmentation(fill: &str, remove_most: &str, waste_bytes_min: u64) {
    let server = Server::start();
    let mut client = server.client();
    assert!(!client.command(&["EVAL", fill, "0"]).is_error());
    let full = wasted_bytes(&mut client);
    assert!(!client.command(&["EVAL", remove_most, "0"]).is_error());
    wait_until("the values are freed", || client.info("memory", "lazyfree_pending_objects") == "0");
    let (digest, sparse) = (client.run("DEBUG DIGEST"), wasted_bytes(&mut client));
    assert!(sparse > full + waste_bytes_min, "{full} {sparse}");
    check(&mut client, "CONFIG SET active-defrag-ignore-bytes 1 => +OK");
    wait_until("the pages are free", || wasted_bytes(&mut client) < full + (sparse - full) / 4);
    wait_until("the work ends", || client.info("memory", "active_defrag_running") == "0");
    assert_ne!(client.info("stats", "active_defrag_hits"), "0");
    assert_eq!(client.run("DEBUG DIGEST"), digest);
}

#[test]
fn sparse_pages_are_freed_and_the_data_stays() {
    check_defragmentation(FILL, REMOVE_MOST, 8 << 20);
}

/// Runs `add` for eight keys in turn, so that they share all pages. Then removes seven keys.
fn check_type(count: usize, text_bytes: usize, add: &str) {
    let fill = format!(
        "for i = 1, {count} do local text = string.rep('x', {text_bytes}) .. i for key = 1, 8 do {add} end end"
    );
    let remove_most = "redis.call('del', 2, 3, 4, 5, 6, 7, 8)";
    check_defragmentation(&fill, remove_most, 4 << 20);
}

#[test]
fn a_sorted_set_is_moved() {
    check_type(700, 1500, "redis.call('zadd', key, i % 7, text)");
}

#[test]
fn a_stream_is_moved() {
    check_type(1500, 1500, "redis.call('xadd', key, i .. '-1', 'field', text)");
}

#[test]
fn an_array_is_moved() {
    check_type(500, 4500, "redis.call('arset', key, i, text)");
}

#[test]
fn many_streams_with_pending_entries_are_moved() {
    let fill = "for key = 1, 4000 do
        redis.call('xadd', key, '1-1', 'field', 'value')
        redis.call('xgroup', 'create', key, 'group', 0)
        redis.call('xreadgroup', 'group', 'group', 'consumer', 'streams', key, '>')
    end";
    check_defragmentation(fill, "for key = 1, 4000 do if key % 8 > 0 then redis.call('del', key) end end", 4 << 20);
}
