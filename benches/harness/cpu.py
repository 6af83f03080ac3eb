"""Reads the CPU time and the memory of a process.

The total CPU time comes from the CPU clock of the process, in nanoseconds. It includes all threads, also those that
have ended. User time and system time are only known in clock ticks, so they are used only for the ratio of the two.
Child processes are counted separately: running ones with their CPU clocks, ended ones with the ticks that the parent
has for them.
"""

import os
import time
from dataclasses import dataclass
from pathlib import Path

TICK_NS = 1_000_000_000 // os.sysconf("SC_CLK_TCK")


@dataclass(frozen=True)
class CpuTime:
    """CPU time since the process started, or between two samples."""

    total_ns: int
    children_ns: int
    waited_ns: int  # time in which threads were ready to run, but had no core
    user_ticks: int
    system_ticks: int

    def __sub__(self, earlier: "CpuTime") -> "CpuTime":
        return CpuTime(
            self.total_ns - earlier.total_ns,
            self.children_ns - earlier.children_ns,
            self.waited_ns - earlier.waited_ns,
            self.user_ticks - earlier.user_ticks,
            self.system_ticks - earlier.system_ticks,
        )


def sample(pid: int) -> CpuTime:
    """Returns the CPU time of a process until now."""
    children_ns = sum(_clock_ns(child) for child in children(pid))
    waited_ns = 0
    for task in Path(f"/proc/{pid}/task").iterdir():
        try:
            waited_ns += int((task / "schedstat").read_text().split()[1])
        except (FileNotFoundError, ProcessLookupError):
            continue  # the thread has ended in the meantime
    # The name of the command may have spaces, so the fields are counted from the bracket after it.
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    user_ticks, system_ticks, ended_user_ticks, ended_system_ticks = (int(field) for field in fields[11:15])
    children_ns += (ended_user_ticks + ended_system_ticks) * TICK_NS
    return CpuTime(_clock_ns(pid), children_ns, waited_ns, user_ticks, system_ticks)


def children(pid: int) -> list[int]:
    """Returns the running child processes."""
    found: list[int] = []
    for task in Path(f"/proc/{pid}/task").iterdir():
        try:
            found += (int(child) for child in (task / "children").read_text().split())
        except (FileNotFoundError, ProcessLookupError):
            continue
    return found


def _clock_ns(pid: int) -> int:
    try:
        # The id of the CPU clock of a process, as clock_getcpuclockid(3) computes it.
        return time.clock_gettime_ns((~pid << 3) | 2)
    except OSError:
        return 0  # the process has ended in the meantime, and is included in the ticks of its parent


def stolen_ms() -> float:
    """Returns for how long the hypervisor has used the cores of this machine for other machines, since the start. The
    value is 0 if the hypervisor does not report it.
    """
    fields = Path("/proc/stat").read_text().splitlines()[0].split()
    return int(fields[8]) * 1000 / os.sysconf("SC_CLK_TCK")


def resident_bytes(pid: int, kind: str = "VmRSS") -> int:
    """Returns the resident memory of a process (VmRSS), or a part of it (RssAnon, RssFile)."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith(kind + ":"):
            return int(line.split()[1]) * 1024
    raise RuntimeError(f"process {pid} has no {kind}")


def written_bytes(pid: int) -> int:
    """Returns the bytes that a process and its ended children have given the kernel to write to a disk."""
    fields = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    return int(fields["write_bytes"])


def private_bytes(pid: int) -> int:
    """Returns the memory that a process does not share with others, or 0 if it has ended. This is slow, because the
    kernel reads all page tables of the process.
    """
    try:
        lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    except (FileNotFoundError, ProcessLookupError):
        return 0
    return sum(int(line.split()[1]) * 1024 for line in lines if line.startswith(("Private_Clean:", "Private_Dirty:")))
