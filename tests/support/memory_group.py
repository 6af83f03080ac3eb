"""A memory cgroup, version 1 or 2. As in a container, the page cache counts for its limit."""

import itertools
import os
import sys
import time
from pathlib import Path

NUMBERS = itertools.count()


def find_controller() -> tuple[int, Path]:
    """Returns the version of the memory controller, and its root. In version 2, no other group with processes
    can limit its children."""
    for line in Path("/proc/self/mounts").read_text().splitlines():
        _, top, kind, options = line.split()[:4]
        if kind == "cgroup" and "memory" in options.split(","):
            return 1, Path(top)
        if kind == "cgroup2" and "memory" in Path(top, "cgroup.subtree_control").read_text().split():
            return 2, Path(top)
    sys.exit("These tests need a memory cgroup that can have children. Run them as root, outside of a container.")


class Group:
    def __init__(self, limit_bytes: int) -> None:
        self.version, parent = find_controller()
        self.path = parent / f"cairn-test-{os.getpid()}-{next(NUMBERS)}"
        self.path.mkdir()
        if self.version == 1:
            limit, swap = "memory.limit_in_bytes", ("memory.memsw.limit_in_bytes", limit_bytes)
        else:
            limit, swap = "memory.max", ("memory.swap.max", 0)
        (self.path / limit).write_text(str(limit_bytes))
        if (self.path / swap[0]).exists():
            (self.path / swap[0]).write_text(str(swap[1]))

    def enter(self) -> None:
        """Moves the calling process into the group."""
        (self.path / "cgroup.procs").write_text(str(os.getpid()))

    def kills(self) -> int:
        """Returns how many processes the kernel has killed for lack of memory."""
        events = self.path / ("memory.oom_control" if self.version == 1 else "memory.events")
        return int(dict(line.split() for line in events.read_text().splitlines())["oom_kill"])

    def remove(self) -> None:
        while (self.path / "cgroup.procs").read_text():
            time.sleep(0.05)
        self.path.rmdir()
