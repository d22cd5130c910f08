"""What a node offers to steps with `resources`, what of it is taken, and the limits of one runner."""

from __future__ import annotations

import contextlib
import logging
import math
import os
import sys
from collections import Counter
from collections.abc import Mapping
from typing import Final, NamedTuple

from node.language.messages import ResourceSize
from node.language.policies.resources import CPU, MEMORY, MIB, amounts_of, memory_text, size_text
from node.resource_offer import ResourceOffer
from node.worker.resource_limits import limit_supervisor
from node.worker.resource_limits.cgroups import CgroupManager, CgroupsUnavailable, RunnerCgroup
from node.worker.resource_limits.machine import available_memory_bytes, available_millicpu
from node.worker.settings import WorkerSettings
from node.worker.supervision.child_process import LaunchSpec

log = logging.getLogger("thaiyyal.worker")

NODE_BYTES: Final = 256 * MIB
SLOT_BYTES: Final = 64 * MIB
SPARE_MEMORY_DIVISOR: Final = 20
"""A node keeps NODE_BYTES, SLOT_BYTES for each slot (a quarter of its memory at most), and one part in so many of all
memory, for the system and for what grows with the load. It keeps no processor: it needs a part of one, and a
step may ask for all."""


class MeasuredRunnerUsage(NamedTuple):
    """Of all processes of a runner, from its start to their end."""

    cpu_us: int = 0
    peak_bytes: int = 0
    is_exceeded: bool = False  # they were killed for having more memory than their size
    is_victim: bool = False  # they were killed within it, as others left the machine none
    is_sampled: bool = False  # a peak between two looks may be missing


def size_offered(stated: Mapping[str, int], *, millicpu: int, memory: int, slots: int) -> ResourceSize:
    """`stated`: by `--resources`, as `amounts_of` has them; it is offered as it is."""
    left = max(memory - NODE_BYTES - min(slots * SLOT_BYTES, memory // 4) - memory // SPARE_MEMORY_DIVISOR, 0)
    counts = tuple(sorted((name, count) for name, count in stated.items() if name not in (CPU, MEMORY)))
    return ResourceSize(stated.get(CPU, millicpu), stated.get(MEMORY, left // MIB * MIB), counts)


class RunnerLimits:
    """The limits of one runner, and its part of the offer."""

    def __init__(self, size: ResourceSize, group: RunnerCgroup | None, processors: list[int]) -> None:
        """Raises OSError."""
        self.size: Final = size
        self.processors: Final = processors
        self._group = group
        self._report, self._their_report = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        self._measured: MeasuredRunnerUsage | None = None
        self._is_orphaned = False  # its keeper was killed

    def wrap_launch(self, launch: LaunchSpec) -> LaunchSpec:
        """The same below a keeper."""
        words = (
            os.getpid(),
            self._their_report,
            "" if self._group is None else self._group.folder,
            self.size.memory,
            ",".join(map(str, self.processors)),
        )
        command = [
            sys.executable,
            "-I",
            "-S",
            os.path.abspath(limit_supervisor.__file__),
            *map(str, words),
            *launch.command,
        ]
        return LaunchSpec(command, (*launch.descriptors, self._their_report), has_limit_supervisor=True)

    def apply_cpu_limit(self) -> None:
        """The runner has started. Raises OSError."""
        if self._group is not None and self.size.millicpu < 1000:
            self._group.set_cpu_limit(self.size.millicpu)

    def end(self, supervisor_pid: int) -> MeasuredRunnerUsage | None:
        """The keeper has ended; 0: it never started. None: some processes are left and were killed; ask again."""
        if self._measured is None:
            self._measured = self._measure()
        if self._group is not None:
            return self._measured if self._group.remove() else None
        left = (
            limit_supervisor.processes_by(3).get(supervisor_pid, [])
            if self._is_orphaned and supervisor_pid
            else []
        )
        limit_supervisor.kill(left)
        return None if left else self._measured

    def _measure(self) -> MeasuredRunnerUsage:
        words: list[bytes] = []
        with contextlib.suppress(BlockingIOError):
            words = os.read(self._report, 60).split()
        os.close(self._report)
        os.close(self._their_report)
        self._is_orphaned = len(words) != 3 or not all(word.isdigit() and len(word) < 18 for word in words)
        cpu_us, peak_bytes, is_exceeded = (0, 0, 0) if self._is_orphaned else map(int, words)
        if self._group is None:
            return MeasuredRunnerUsage(cpu_us, peak_bytes, bool(is_exceeded), is_sampled=True)
        usage = self._group.usage()
        return MeasuredRunnerUsage(*usage._replace(peak_bytes=usage.peak_bytes or peak_bytes))


class ResourceLimiter:
    """Owner of a node's offer, and of what is taken of it."""

    def __init__(self, settings: WorkerSettings, slots: int) -> None:
        """Divides the node's control group, if it was given one: before any runner starts."""
        self._settings = settings
        self.groups: CgroupManager | None = None
        why_watched = ""
        try:
            self.groups = CgroupManager()
        except CgroupsUnavailable as error:
            why_watched = str(error)
        millicpu, memory = available_millicpu(), available_memory_bytes()
        size = size_offered(settings.resources, millicpu=millicpu, memory=memory, slots=slots)
        self.offer: Final = ResourceOffer(size, max(memory, size.memory), why_watched)
        self.starts_max: Final = max(math.ceil(min(millicpu, size.millicpu) / 1000), 1)
        """Runners that load at once. Each takes a processor for that, however small its step: more would make all
        late."""
        self._free = Counter(amounts_of(size))
        self._millicpu_by_processor = dict.fromkeys(
            sorted(os.sched_getaffinity(0)), 0
        )  # thousandths, by processor
        if size.memory > memory:
            log.warning(
                "this node offers more memory than it has",
                extra={
                    "event": "worker.offer_too_large",
                    "offers": size_text(size),
                    "has": memory_text(memory),
                },
            )

    def has_capacity(self, size: ResourceSize) -> bool:
        """Now."""
        return all(amount <= self._free[name] for name, amount in amounts_of(size).items())

    def reserve(self, size: ResourceSize) -> RunnerLimits:
        """There is room for it. Raises OSError."""
        group = None if self.groups is None else self.groups.make(size, self._settings.held_processes_max)
        least_used = sorted(self._millicpu_by_processor, key=self._millicpu_by_processor.__getitem__)
        try:
            limits = RunnerLimits(size, group, least_used[: math.ceil(size.millicpu / 1000)])
        except OSError:
            if group is not None:
                group.remove()
            raise
        self._account(limits, 1)
        return limits

    def release(self, limits: RunnerLimits) -> None:
        """Its processes are gone."""
        self._account(limits, -1)

    def _account(self, limits: RunnerLimits, times: int) -> None:
        self._free.subtract({name: amount * times for name, amount in amounts_of(limits.size).items()})
        for processor in limits.processors:
            self._millicpu_by_processor[processor] += limits.size.millicpu // len(limits.processors) * times
