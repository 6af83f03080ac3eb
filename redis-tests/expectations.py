"""Tests of the suite of Redis 7.0 that `run` adapts in its copies of the suite. docs/compatibility.md lists them.

Cairn behaves like later versions, so most of them get the expected result that they have in the suite of 8.8. If the suite
does not have one of the texts to change, the run fails.
"""
import re
from dataclasses import dataclass


@dataclass(frozen=True)
class Expectation:
    """A difference from Redis 7.0. In `file`, each occurrence of the first part of an edit, a text or a regular
    expression, is replaced with the second part.
    """

    file: str
    why: str
    # The unit and the tests that are affected. Empty if only the name of an encoding differs.
    unit: str
    tests: tuple[str, ...]
    edits: tuple[tuple[str | re.Pattern[str], str], ...]


def _zset(command):
    line = f"[lindex $aux $i] {{op}}[r {command} zscoretest $i]"
    return (f"assert_equal {line.format(op='')}", f"assert {{{line.format(op='== ')}}}")


def _lost(command, error):
    after = f"        {command}\n        assert_error "
    return (after + '"*no longer exists*"', after + f'"*{error}*"')


# SIGSTOP stops the threads of a process one after the other.
_STOP = "        exec kill -SIGSTOP $slave_pid\n"
_IS_STOPPED = "[string match {T*} [exec ps -o state= -p $slave_pid]]"


def _stopped(next_line):
    waits = f"        while {{!{_IS_STOPPED}}} {{after 1}}\n"
    return (_STOP + next_line, _STOP + waits + next_line)


def _after_wait(condition, text):
    return (text, f"wait_for_condition 100 10 {{{condition}}} else {{fail {{input is unread}}}}\n        {text}")


# Reads the invalidation message for the key with this number.
_INVALIDATES = "        assert_equal {{invalidate key{}{{t}}}} [r read]\n"

EXPECTATIONS = (
    Expectation(
        "tests/support/test.tcl",
        'a short list has the encoding "listpack"',
        "",
        (),
        (
            (
                "    assert_match $enc $val\n",
                "    if {$enc eq {quicklist} && $val eq {listpack}} return\n    assert_match $enc $val\n",
            ),
        ),
    ),
    Expectation(
        "tests/unit/acl.tcl",
        "ACL LOAD keeps the connections of a user that still exists",
        "unit/acl",
        ("ACL load and save", "ACL load and save with restricted channels"),
        (("LIST} e\n        assert_match {*I/O error*}", "LIST} e\n        assert_match {*alice*}"),),
    ),
    Expectation(
        "tests/unit/type/zset.tcl",
        "scores have only the necessary digits, not always 17, so the tests compare them as numbers",
        "unit/type/zset",
        tuple(
            f"{name} - {encoding}"
            for name in ("ZSCORE", "ZMSCORE", "ZSCORE after a DEBUG RELOAD")
            for encoding in ("listpack", "skiplist")
        ),
        (_zset("zscore"), _zset("zmscore")),
    ),
    Expectation(
        "tests/unit/type/stream-cgroups.tcl",
        "a consumer exists as soon as it blocks",
        "unit/type/stream-cgroups",
        ("Consumer without PEL is present in AOF after AOFRW",),
        (
            ("assert_equal $n_consumers 2\n", "assert_equal $n_consumers 3\n"),
            (
                'assert_equal [lindex $consumer_info 1] "Charlie"',
                'assert_equal [lindex [lindex $reply 2] 1] "Charlie"',
            ),
        ),
    ),
    Expectation(
        "tests/unit/wait.tcl",
        "the tests wait until a process has stopped, because it may have several threads",
        "unit/wait",
        (
            "WAIT should not acknowledge 1 additional copy if slave is blocked",
            "WAIT implicitly blocks on client pause since ACKs aren't sent",
        ),
        (_stopped("        $master set foo 0\n"), _stopped("        $master multi\n")),
    ),
    Expectation(
        "tests/unit/shutdown.tcl",
        "another thread handles signals, so the test waits until the log shows the signal",
        "unit/shutdown",
        ("SHUTDOWN ABORT can cancel SIGTERM",),
        (("        after 10; ", '        wait_for_log_messages 0 {"*Received SIGTERM*"} 0 500 10\n        after 10; '),),
    ),
    Expectation(
        "tests/unit/client-eviction.tcl",
        "CLIENT LIST can run before the input of another client, so the tests wait for its effect, as in Redis 8",
        "unit/client-eviction",
        (
            "client evicted due to percentage of maxmemory",
            "avoid client eviction when client is freed by output buffer limit",
        ),
        (
            _after_wait("[client_field $cname tot-mem] >= $n", "set tot_mem [client_field $cname tot-mem]"),
            _after_wait(
                "![client_exists $cname]", "assert {![client_exists $cname]}\n        $rr close\n        \n        # Restore"
            ),
            _after_wait("![client_exists obuf-client1] && ![client_exists obuf-client2]", "# Validate obuf-clients"),
        ),
    ),
    Expectation(
        "tests/unit/maxmemory.tcl",
        "as in Redis 8, a reply shares a large string with its key, so the tests read a part that is copied",
        "unit/maxmemory",
        (
            "eviction due to output buffers of many MGET clients, client eviction: false",
            "eviction due to output buffers of many MGET clients, client eviction: true",
        ),
        (("$rr mget 1", "$rr getrange 1 0 40000"),),
    ),
    Expectation(
        "tests/unit/maxmemory.tcl",
        "a full sync can enlarge the replica's receive buffer to 32 MB, so the tests reconnect before they fill it",
        "unit/maxmemory",
        ("slave buffer are counted correctly", "replica buffer don't induce eviction"),
        (
            (
                "            # measure used memory after the slave connected",
                "            $slave client kill type master\n"
                "            wait_for_condition 100 100 {[s -1 sync_partial_ok] == 1 && [s 0 master_link_status] eq {up}\n"
                "                && [s -1 connected_slaves] == 1} else {fail {no partial sync}}\n"
                "            # measure used memory after the slave connected",
            ),
        ),
    ),
    Expectation(
        "tests/unit/memefficiency.tcl",
        "the test waits for the end of the eviction before it takes a digest, because a busy machine needs more than 120 ms",
        "unit/memefficiency",
        ("Active defrag",),
        (
            (
                "            r config set maxmemory 110mb ;#",
                "            wait_for_condition 600 100 {[s used_memory] < 105 * 1024 * 1024} else {fail {eviction goes on}}\n"
                "            r config set maxmemory 110mb ;#",
            ),
        ),
    ),
    Expectation(
        "tests/unit/memefficiency.tcl",
        "Cairn loads one slot after another, and needs no defragmentation meanwhile. The test still checks the fragmentation",
        "unit/memefficiency",
        ("Active defrag",),
        (("                assert {$hits > 100000}\n", ""),),
    ),
    Expectation(
        "tests/unit/memefficiency.tcl",
        "defragmentation can end between two polls, so the tests wait until it has moved something",
        "unit/memefficiency",
        ("Active defrag", "Active defrag big list", "Active defrag edge case"),
        (("[s active_defrag_running] ne 0", "[s active_defrag_hits] ne 0"),),
    ),
    Expectation(
        "tests/unit/introspection.tcl",
        "Redis 7 lacks some directives that cannot be changed at run time, so the test must skip them",
        "unit/introspection",
        ("CONFIG sanity",),
        (
            (
                "        set skip_configs {\n",
                "        set skip_configs {\n"
                "            cluster-databases unixsocketgroup mptcp repl-mptcp rdma-rx-size rdma-completion-vector\n"
                "            hash-seed server-cpulist bio-cpulist aof-rewrite-cpulist bgsave-cpulist\n"
                "            metrics-port metrics-bind maxmemory-default-percent tiering\n"
                "            standalone-port standalone-tls-port sentinel-port sentinel-tls-port cluster-witness\n"
                "            preload-file backupdirname forkless-infrastructure-enabled\n"
                "            search-multi-text-slop search-workers-priority-bias-threshold search-threads\n"
                "            search-io-threads search-no-gc search-gc-scan-size search-bg-index-sleep-gap\n"
                "            search-max-doctablesize search-no-mem-pools search-raw-docid-encoding search-ext-load\n"
                "            search-tiered-hnsw-buffer-limit search-partial-indexed-docs search-friso-ini\n",
            ),
        ),
    ),
    Expectation(
        "tests/unit/bitops.tcl",
        "BITCOUNT accepts a start without an end, as in Valkey, so the test has another syntax error",
        "unit/bitops",
        ("BITCOUNT syntax error #1",),
        (("catch {r bitcount s 0} e", "r set s text\n        catch {r bitcount s 0 1 bit more} e"),),
    ),
    Expectation(
        "tests/unit/aofrw.tcl",
        "a list with one node is not a quicklist, so the tests use several nodes",
        "unit/aofrw",
        tuple(f"AOF rewrite of list with quicklist encoding, {data} data" for data in ("string", "int")),
        (
            (
                "        foreach e {quicklist} {\n",
                "        foreach e {quicklist} {\n            r config set list-max-listpack-size 10\n",
            ),
        ),
    ),
    Expectation(
        "tests/unit/acl.tcl",
        "errors with NOPERM have other texts, every user has the flag sanitize-payload, and rules for commands are shown as they were set",
        "unit/acl",
        (
            "By default, only default user is able to publish to any channel",
            "By default, only default user is not able to publish to any shard channel",
            "By default, only default user is able to subscribe to any channel",
            "By default, only default user is able to subscribe to any shard channel",
            "By default, only default user is able to subscribe to any pattern",
            "Validate subset of channels is prefixed with resetchannels flag",
            "ACLs set can include subcommands, if already full command exists",
            "ACL requires explicit permission for scripting for EVAL_RO, EVALSHA_RO and FCALL_RO",
        ),
        (
            ("{*NOPERM*channels*}", "{*NOPERM*channel*}"),
            ("{user hpuser on nopass resetchannels", "{user hpuser on nopass sanitize-payload resetchannels"),
            ("assert_equal {+@all} $cmdstr", "assert_equal {+@all +client|id} $cmdstr"),
            ("This user has no permissions", "User scripter has no permissions"),
        ),
    ),
    Expectation(
        "tests/unit/acl-v2.tcl",
        "errors with NOPERM and replies of ACL DRYRUN have other texts",
        "unit/acl-v2",
        (
            "Test basic multiple selectors",
            "Test separate read permission",
            "Test separate write permission",
            "Test separate read and write permissions",
            "Test separate read and write permissions on different selectors are not additive",
            "Validate read and write permissions format - empty pattern",
            "Validate read and write permissions format - no pattern",
            "Test SET with separate read permission",
            "Test SET with separate write permission",
            "Test BITFIELD with separate read permission",
            "Test BITFIELD with separate write permission",
            "Test ACL log correctly identifies the relevant item when selectors are used",
            "Test various commands for command permissions",
            "Test various odd commands for key permissions",
            "Existence test commands are not marked as access",
            "Intersection cardinaltiy commands are access commands",
            "Test general keyspace commands require some type of permission to execute",
            "Cardinality commands require some type of permission to execute",
            "Test sharded channel permissions",
        ),
        (
            ("*NOPERM*keys*", "*NOPERM*key*"),
            ("this user has no permissions to access one of the keys used as arguments", "No permissions to access a key"),
            (
                "This user has no permissions to access the 'otherchannel'",
                "User test-channels has no permissions to access the 'otherchannel'",
            ),
            ("This user has no permissions", "User command-test has no permissions"),
        ),
    ),
    Expectation(
        "tests/unit/scripting.tcl",
        "blocking commands in scripts return at once, as after a timeout",
        "unit/scripting",
        tuple(
            f"EVAL - Scripts can't run {command} command"
            for command in ("blpop", "brpop", "brpoplpush", "blmove", "bzpopmin", "bzpopmax")
        ),
        (
            ("'blpop','x',0", "'blpop','empty_list',0"),
            ("        set e\n    } {*not allowed*}", "        set e\n    } {}"),
        ),
    ),
    Expectation(
        "tests/unit/scripting.tcl",
        "in scripts, XREAD and XREADGROUP accept BLOCK and return at once",
        "unit/scripting",
        ("EVAL - Scripts can't run XREAD and XREADGROUP with BLOCK option",),
        ((re.compile(r'assert_error "[^"]*BLOCK option from scripts" \{(run_script .*)\}\n'), r"assert_equal {} [\1]\n"),),
    ),
    Expectation(
        "tests/unit/tracking.tcl",
        "only keys that a script has read are tracked",
        "unit/tracking",
        ("Tracking only occurs for scripts when a command calls a read-only command",),
        (
            (
                "'key3{t}')\" 2 key1{t} key2{t} \n        $rd_sg MSET key2{t} 2 key1{t} 2\n"
                + _INVALIDATES.format(2)
                + _INVALIDATES.format(1),
                "'key2{t}')\" 2 key1{t} key2{t} \n        $rd_sg MSET key2{t} 2 key1{t} 2\n" + _INVALIDATES.format(2),
            ),
            (
                "$rd_sg MSET key2{t} 3 key1{t} 3\n" + _INVALIDATES.format(2),
                "$rd_sg MSET key2{t} 3 key1{t} 3\n",
            ),
        ),
    ),
    Expectation(
        "tests/unit/type/stream-cgroups.tcl",
        "if the key or group of a blocked XREADGROUP is deleted, it returns the same error as a new call",
        "unit/type/stream-cgroups",
        (
            "Blocking XREADGROUP: key deleted",
            "Blocking XREADGROUP: key type changed with SET",
            "Blocking XREADGROUP: key type changed with transaction",
            "Blocking XREADGROUP: flushed DB",
            "Blocking XREADGROUP: swapped DB, key doesn't exist",
            "Blocking XREADGROUP: swapped DB, key is not a stream",
        ),
        (
            _lost("r DEL mystream", "NOGROUP"),
            _lost("r SET mystream val1", "WRONGTYPE"),
            _lost("r EXEC", "WRONGTYPE"),
            _lost("r FLUSHALL", "NOGROUP"),
            _lost("r SWAPDB 4 9", "key"),
        ),
    ),
    Expectation(
        "tests/cluster/tests/11-manual-takeover.tcl",
        "after the first takeover there is a majority, and Cairn can elect the other replicas before the test asks them",
        "cluster/11-manual-takeover",
        ("Use takeover to bring slaves back",),
        (("R $id cluster failover takeover", "if {[catch {R $id cluster failover takeover} e] && $id == 5} {fail $e}"),),
    ),
    Expectation(
        "tests/cluster/tests/27-endpoints.tcl",
        "the test restarts a primary and expects that it keeps its slots, so its replica must not take over meanwhile",
        "cluster/27-endpoints",
        ("Test restart will keep hostname information",),
        (
            ("    kill_instance redis 0\n", "    R 3 config set cluster-replica-no-failover yes; kill_instance redis 0\n"),
            ('test "Test hostname validation" {', 'test "Test hostname validation" {R 3 config set cluster-replica-no-failover no'),
        ),
    ),
    Expectation(
        "tests/cluster/tests/28-cluster-shards.tcl",
        "the test needs a full sync, so it pauses the replica, which could otherwise resume during the transaction",
        "cluster/28-cluster-shards",
        ("Test the replica reports a loading state while it's loading",),
        (
            (re.compile(r"R \S+ multi\n"), r"\g<0>exec kill -STOP [get_instance_attrib redis $replica_id pid]\n"),
            (re.compile(r"R \S+ exec\n"), r"\g<0>exec kill -CONT [get_instance_attrib redis $replica_id pid]\n"),
        ),
    ),
)


def apply(lane, expectations):
    """Changes the tests in the copy of the suite in a lane. Returns the texts that the suite does not have."""
    missing = []
    for expectation in expectations:
        path = lane / expectation.file
        text = path.read_text()
        for old, new in expectation.edits:
            if isinstance(old, str):
                text, count = text.replace(old, new), text.count(old)
            else:
                text, count = old.subn(new, text)
            if count == 0:
                missing.append(f"{expectation.file}: {old!r}")
        path.write_text(text)
    return missing


def changed():
    """Returns the unit, the tests and the reason of each change."""
    return [(one.unit, one.tests, one.why) for one in EXPECTATIONS if one.tests]
