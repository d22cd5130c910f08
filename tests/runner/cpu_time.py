"""Measures the CPU time of this process together with the processes that it has started."""

from __future__ import annotations

import contextlib
import os
import resource
from collections import defaultdict
from pathlib import Path

_orphans_s = 0.0


def finished_s() -> float:
    """Return the CPU seconds of this process and of its descendants that have ended."""
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return _orphans_s + sum(usage.ru_utime + usage.ru_stime for usage in usages)


def total_s() -> float:
    """Return the CPU seconds of this process and of all its descendants, including the running ones."""
    return finished_s() + _descendants_s(os.getpid())


def count_orphans_of(pid: int) -> None:
    """Count the descendants of a process that is about to be killed, because the kernel will not report them."""
    global _orphans_s
    _orphans_s += _descendants_s(pid)


def _descendants_s(root: int) -> float:
    children: dict[int, list[tuple[int, int]]] = defaultdict(list)
    for folder in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError, IndexError):  # The process has just ended.
            fields = (folder / "stat").read_bytes().rpartition(b")")[2].split()
            children[int(fields[1])].append((int(folder.name), sum(map(int, fields[11:15]))))

    def ticks_below(pid: int) -> int:
        return sum(ticks + ticks_below(child) for child, ticks in children.pop(pid, ()))

    return ticks_below(root) / os.sysconf("SC_CLK_TCK")
