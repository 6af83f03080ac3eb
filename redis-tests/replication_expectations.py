"""Tests of the replication units that `run` adapts in its copies of the suite.

An adapted test checks as much as before. It reads Cairn's text of a log message, causes its situation in another way,
or expects the exact result of Cairn where docs/differences.md describes a difference. Regular expressions find the
places to change, so that this file needs no code of the suite.
"""

import re

from expectations import Expectation


def _adapt(unit: str, why: str, tests: list[str], *edits: tuple[str, str]) -> Expectation:
    """`tests` are names as in skip.txt. Each edit is a regular expression and its replacement."""
    patterns = tuple((re.compile(old), new) for old, new in edits)
    return Expectation(f"tests/integration/{unit}.tcl", why, f"integration/{unit}", tuple(tests), patterns)


def _log_pattern(first_words: str, text: str) -> tuple[str, str]:
    """Returns an edit for the pattern of a log message that begins with these words."""
    return rf'"\*{first_words}[^"]*"', f'"*{text}*"'


def _wait_for_replicas(count: str) -> str:
    """Returns code that waits until the third server from the top has this number of replicas."""
    return f"wait_for_condition 50 100 {{[s -2 connected_slaves] == {count}}} else {{fail {{not {count} replicas}}}}"


_REFUSE_SYNCS = "$master acl setuser default -psync"
_ALLOW_SYNCS = "$master acl setuser default +psync"
_BACKLOG_END = "[s repl_backlog_first_byte_offset] + [s repl_backlog_histlen] - 1"

EXPECTATIONS = (
    _adapt(
        "replication",
        "a slot copy has no delay, so a sleeping primary keeps its replica in the handshake",
        ["/ handshake$"],
        (r"\$master .*-sync-delay 1000\n", "set sleeper [redis_deferring_client]; $sleeper debug sleep 8; after 100\n"),
        _log_pattern("Timeout connecting", "Timeout waiting for a reply"),
    ),
    _adapt(
        "replication",
        "a replica gets the move of a list element as a pop and a push",
        ["/^(BRPOPLPUSH|BLMOVE .*) replication, "],
        (r"(calls=1,.*cmdrstat) rpoplpush", r"\1 rpop"),
        (r"(calls=1,.*cmdrstat) lmove", r"\1 [string index $wherefrom 0]pop"),
    ),
    _adapt(
        "replication",
        "a slot copy has no delay, so the primary refuses PSYNC to put off the next full sync",
        ["/^Diskless load swapdb .* replication fails$"],
        (r"\$master .*-sync-delay 5(?=\n\n)", _REFUSE_SYNCS),
    ),
    _adapt(
        "replication",
        "replicas get the keys of DEBUG POPULATE, so the link is down while the test makes the data sets differ",
        [r"/^Diskless load swapdb \(async_loading\)"],
        (r"(?=\$replica debug populate 2000 )", f"{_REFUSE_SYNCS}; $master client kill type replica\n"),
        (r"(-save-delay 10000)(?=\n\n +test )", rf"\1; {_ALLOW_SYNCS}"),
        (r'("Successful" \{)(?=\n +# Let)', rf"\1 {_ALLOW_SYNCS}"),
    ),
    _adapt(
        "replication",
        "the log has another text for a full sync that ends too early",
        ["diskless loading short read"],
        _log_pattern("Internal error", "Primary *: *"),
    ),
    _adapt(
        "replication",
        "the replicas share no pipe, so INFO and not the log shows how many of them have stayed",
        ["/ replicas drop during rdb pipe$"],
        (r"wait_for_log_messages .*last replica.*", _wait_for_replicas("0")),
        (r"wait_for_log_messages .*, (\d) replicas.*", _wait_for_replicas(r"\1")),
        _log_pattern("Disconnecting timedout", "has read nothing for repl-timeout"),
    ),
    _adapt(
        "replication",
        "a replica has the state send_bulk during a slot copy, and a shutdown without NOW waits for it",
        ["/ before loading transferred RDB "],
        (r'wait_bgsave(?=\*" \[s -2 )', "send_bulk"),
        (r"(\$master2 shutdown nosave)", r"\1 now"),
        _log_pattern("Connection with", "Connection with primary lost"),
    ),
    _adapt(
        "replication",
        "Cairn has no watchdog, so SIGSTOP and SIGCONT interrupt the read",
        ["/ EINTR "],
        (r"wait_for_log_messages .*WATCHDOG.*", "after 200; pause_process [srv -1 pid]; resume_process [srv -1 pid]"),
        _log_pattern("Reconnecting", "Connecting to primary*Connecting to primary"),
    ),
    _adapt(
        "replication",
        "the log has another text for an invalid offset",
        ["/^PSYNC with wrong offset "],
        (r"asks for .* offset(?=\})", "sent PSYNC with an offset that is not a number"),
    ),
    _adapt(
        "replication-4",
        "the log has another text for a failed command of the primary",
        ["/^Data divergence "],
        (r'"== CRITICAL =="', '"now differs from its primary"'),
        (r'"incrby"', '"INCRBY"'),
    ),
    _adapt(
        "replication-buffer",
        "the stream has blocks of 64 KB, so the test writes more before it expects that 1 MB is freed",
        ["/^All replicas share ", "/^Replication buffer will become smaller "],
        (r'(?<=populate 1024 "" )1024', "1280"),
    ),
    _adapt(
        "replication-buffer",
        "a full sync keeps its part of the stream until its thread has ended, so the test waits for the free memory",
        ["/^Replication buffer will become smaller "],
        (r"assert (\{\[expr \$repl_buf_mem -.*)", r"wait_for_condition 100 100 \1 else {fail {the memory stays}}"),
    ),
    _adapt(
        "psync2-master-restart",
        "the backlog is not empty after a restart, so the tests check where it ends",
        ["/ with (data|expire)$"],
        (r"(_first_byte_offset\]) ==(?= \[expr)", r"\1 + [status $master repl_backlog_histlen] =="),
        (r"(?<=\+1\]\}\n)(.*_histlen\]) == 0", r"\1 > 0"),
        (r"(?<=set expired_offset ).*", f"[expr {{{_BACKLOG_END} - $offset}}]; assert {{$expired_offset > 0}}"),
    ),
    _adapt(
        "psync2-master-restart",
        "keys expire after the start and not while they are loaded, so the replica connects when they have expired",
        ["/ with expire$", "/ too many key expired$"],
        (
            r"(restart_server 0 true false)\n",
            r"$replica config set masterauth wrong; \1\n"
            # The loop of the test has left its number of keys in `j`. Later assertions report a timeout.
            "catch {wait_for_condition 300 100 {[s expired_keys] >= $j} else {fail {keys remain}}}\n"
            "$replica config set masterauth {}\n",
        ),
        ("rdb_last_load_keys_expired", "expired_keys"),
    ),
    _adapt(
        "psync2-pingoff",
        "a server that is ahead only by a PING rewinds, so only the first syncs are full",
        ["/ missing pings at the end$"],
        (r"(sync_full\]) 6", r"\1 4"),
        (r"(sync_full\]) 2", r"\1 0"),
    ),
)
