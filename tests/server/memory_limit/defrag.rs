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

#[test]
fn sparse_pages_are_freed_and_the_data_stays() {
    let server = Server::start();
    let mut client = server.client();
    assert!(!client.command(&["EVAL", FILL, "0"]).is_error());
    let full = wasted_bytes(&mut client);
    assert!(!client.command(&["EVAL", REMOVE_MOST, "0"]).is_error());
    let (digest, sparse) = (client.run("DEBUG DIGEST"), wasted_bytes(&mut client));
    assert!(sparse > full + (8 << 20), "{full} {sparse}");
    check(&mut client, "CONFIG SET active-defrag-ignore-bytes 1 => +OK");
    wait_until("the pages are free", || wasted_bytes(&mut client) < full + (sparse - full) / 4);
    wait_until("the work ends", || client.info("memory", "active_defrag_running") == "0");
    assert_ne!(client.info("stats", "active_defrag_hits"), "0");
    assert_eq!(client.run("DEBUG DIGEST"), digest);
}
