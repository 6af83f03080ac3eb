"""Runs the cluster tests of Redis's suite. They start 20 servers and run one after the other, so they have a runner of
their own in the suite.

In skip.txt these units have the names `cluster/00-base` and so on.
"""
import itertools
import re
import subprocess

PREFIX = "cluster/"
UNIT = re.compile(r"Testing unit: (?P<name>\S+)\.tcl")
RESULT = re.compile(r"^\d\d:\d\d:\d\d> (?P<name>.*?): .*?(?P<status>OK|FAILED|SKIPPED)(?P<rest>.*)$")
# If a test prints whole lines, its result does not follow its name on the same line.
START = re.compile(r"\d\d:\d\d:\d\d> .*?: ")
LATE_RESULT = re.compile(r"^OK$|FAILED: .*")
TEST = "proc test {descr code} {\n"
# A bus port is 10,000 above the port of its node. From 32768 on, Linux can give it to an outgoing connection.
FIRST_PORT = 20000
COLORS = re.compile(r"\x1b\[[0-9;]*m")


def prepare(lane, skips):
    """Makes the suite use FIRST_PORT, and leave out the tests of skip.txt."""
    runner = lane / "tests" / "instances.tcl"
    names = " ".join("{" + name + "}" for tests in skips.values() for name in tests)
    check = f'    if {{[lsearch -exact {{{names}}} $descr] >= 0}} {{puts "00:00:00> $descr: SKIPPED"; return}}\n'
    text = runner.read_text()
    if TEST not in text:
        raise RuntimeError("tests/instances.tcl has no procedure `test`")
    runner.write_text(text.replace(TEST, TEST + check) + f"set ::redis_base_port {FIRST_PORT}\n")
    (lane / "tests" / "cluster" / "tmp").mkdir(exist_ok=True)


def command(units):
    """Returns the command that runs these units. All units run if `units` is empty."""
    single = ["--single", "|".join(unit.removeprefix(PREFIX) for unit in units)] if units else []
    # The suite ends nodes with SIGTERM and expects that their slots fail.
    config = ["--config", "shutdown-on-sigterm", "now"]
    # It also expects that a small repl-backlog-size forces a full sync.
    config += ["--config", "repl-backlog-disk-size", "0"]
    return ["tclsh", "tests/cluster/run.tcl", *config, *single]


def read_outcomes(lines, new_outcome, on_outcome):
    """Reads the results of the units from the output of the suite. Calls `on_outcome` after each unit."""
    outcome, details, start = None, None, ""
    for line in lines:
        line = COLORS.sub("", line.rstrip("\n"))
        if match := START.match(line):
            start = "" if RESULT.match(line) else match[0]
        elif start and (match := LATE_RESULT.search(line)):
            line, start = start + match[0], ""
        if match := UNIT.search(line):
            if outcome:
                on_outcome(outcome)
            outcome, details = new_outcome(PREFIX + match["name"]), None
            outcome.done = True
        elif (match := RESULT.match(line)) and outcome:
            details = None
            if match["status"] == "OK":
                outcome.passed.append(match["name"])
            elif match["status"] == "SKIPPED":
                outcome.skipped.append(match["name"])
            else:
                details = [match["rest"]]
                outcome.failed.append((match["name"], details))
        elif details is not None:
            details.append(line)
    if outcome:
        on_outcome(outcome)


def run(lane, units, skips, new_outcome, on_outcome, start):
    """Runs the units in `lane`, without the tests in `skips`. `start` starts a process and returns it. Returns the exit
    status of the suite.
    """
    prepare(lane, skips)
    process = start(command(units), lane, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace")
    lines, output = itertools.tee(process.stdout)
    read_outcomes(lines, new_outcome, on_outcome)
    status = process.wait()
    if status:
        # An exception or a crash report ends the suite without a failed test.
        print("\nThe suite has failed. Its output:\n", *output, sep="")
    return status
