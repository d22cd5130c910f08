"""Measures the CPU time and memory of process trees whose members start and exit during a run."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from time import monotonic
from typing import Final

from benchmarks.harness.report import children_of

_TICKS_PER_S: Final = os.sysconf("SC_CLK_TCK")
_GONE: Final = (FileNotFoundError, ProcessLookupError)


class TreeMeter:
    """Measures named groups of pids. A group includes all descendants that do not belong to another group."""

    def __init__(self, parts: Mapping[str, Sequence[int]]) -> None:
        self._parts = parts
        self._named = {pid for pids in parts.values() for pid in pids}
        self._began, self._before = monotonic(), self._cpu_s()

    def cpu_percent(self) -> dict[str, float]:
        """Return each group's CPU use since the meter was created, as a percentage of one core."""
        seconds = monotonic() - self._began
        return {part: (now - self._before[part]) / seconds * 100 for part, now in self._cpu_s().items()}

    def memory_mib(self) -> dict[str, float]:
        """Return each group's current memory. Shared pages are counted once."""
        return {
            part: sum(map(_memory_kib, self._processes(pids))) / 1024 for part, pids in self._parts.items()
        }

    def _cpu_s(self) -> dict[str, float]:
        return {part: sum(map(_cpu_s, self._processes(pids))) for part, pids in self._parts.items()}

    def _processes(self, pids: Sequence[int]) -> Iterator[int]:
        for pid in pids:
            yield pid
            with suppress(*_GONE):
                yield from self._processes([child for child in children_of(pid) if child not in self._named])


def _cpu_s(pid: int) -> float:
    """Return the CPU time of the process, including that of its exited children."""
    with suppress(*_GONE):
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        return sum(map(int, fields[11:15])) / _TICKS_PER_S
    return 0.0


def _memory_kib(pid: int) -> int:
    """Proportional set size."""
    with suppress(*_GONE):
        lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
        return next((int(line.split()[1]) for line in lines if line.startswith("Pss:")), 0)
    return 0
