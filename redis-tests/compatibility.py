"""Writes docs/compatibility.md: the results of Redis's own test suite, from the last complete run."""
import re
from pathlib import Path

PAGE = Path(__file__).resolve().parent.parent / "docs" / "compatibility.md"
HEAD = """# Compatibility

This page shows how many tests of the test suite of Redis {version} pass with `cairn-server` instead of `redis-server`. `make compat`
runs the tests and writes this page.

A unit is a file of the suite. Some tests are left out. Their reasons are below and in `redis-tests/skip.txt`. Tests that the
suite itself skips are not counted, for example those with the tags `large-memory` and `needs:debug`.

The suite is that of Redis {version}, but Cairn behaves like later versions. If the suite of 8.8 expects another result of a test, this
result is expected here, too. Some tests are adapted for other reasons. All of them are listed below, and in
`redis-tests/expectations.py`.

`make group-suite` runs the same tests through the `standalone-port` of a replica in a [group](failover.md). It leaves out the units that
start their own cluster or failover, and 26 tests of one process. `redis-tests/group-skip.txt` has their reasons.

`make shard-suite` runs them through the `standalone-port` of three [shards](shards.md), without any rule. **2,161 tests pass, which is 92 % of
the 2,341 that a group passes.** About 70 of the others inspect one process. About 110 do not pass because shards differ from one server:
mostly in replicas outside of the cluster (about 50), undeclared keys of scripts (about 25), SLOWLOG, the limits of clients, tracking and ACL.
The run leaves out both kinds. `redis-tests/shard-skip.txt` lists them in two parts, with their reasons.

`redis-tests/group_suite.py` adapts some more tests for these two runs. In a group, the tests of `maxmemory` leave out
the memory that does not count for eviction. With shards, one test connects again after a failed shutdown.
"""


def write(outcomes, left_out, skips, changed, version):
    """Writes the page. `outcomes` has the results of the units, `left_out` the reasons of units that were not run, and
    `changed` the unit, the tests and the reason of each different expectation of 8.8.
    """
    rows, reasons = [], {}
    total_passed = total_out = total_failed = 0
    for outcome in sorted(outcomes, key=lambda outcome: outcome.unit):
        out = [name for name in outcome.skipped if reason_of(name, skips.get(outcome.unit, {}))]
        for name in out:
            reasons.setdefault(reason_of(name, skips[outcome.unit]), []).append((outcome.unit, name))
        passed, failed = len(outcome.passed), len(outcome.failed)
        rows.append(f"| {outcome.unit} | {passed} | {len(out)} | {failed} | {share(passed, passed + len(out) + failed)} |")
        total_passed, total_out, total_failed = total_passed + passed, total_out + len(out), total_failed + failed
    whole = total_passed + total_out + total_failed
    lines = [HEAD.format(version=version)]
    lines.append(f"**{total_passed} of {whole} tests pass: {share(total_passed, whole)}.**\n")
    lines += ["| unit | passed | left out | failed | share |", "|---|---:|---:|---:|---:|", *rows]
    lines.append(f"| **all** | {total_passed} | {total_out} | {total_failed} | {share(total_passed, whole)} |\n")
    if left_out:
        lines += ["## Units that are not run\n", *[f"- {unit}: {why}" for unit, why in sorted(left_out.items())], ""]
    lines += [f"## Tests that were adapted ({sum(len(tests) for _, tests, _ in changed)})\n"]
    lines += [f"- **{why}** ({len(tests)})\n  - {unit}: {'; '.join(tests)}" for unit, tests, why in changed]
    lines += ["\n## Tests that are left out, by reason\n"]
    for reason, tests in sorted(reasons.items(), key=lambda item: (-len(item[1]), item[0])):
        units = {}
        for unit, name in tests:
            units.setdefault(unit, []).append(name)
        lines.append(f"- **{reason}** ({len(tests)})")
        lines += [f"  - {unit}: {'; '.join(sorted(names))}" for unit, names in sorted(units.items())]
    PAGE.write_text("\n".join(lines).rstrip() + "\n")


def reason_of(name, skips):
    if name in skips:
        return skips[name]
    return next((why for known, why in skips.items() if known.startswith("/") and re.search(known[1:], name)), None)


def share(part, whole):
    return f"{100 * part / whole:.1f} %" if whole else "-"
