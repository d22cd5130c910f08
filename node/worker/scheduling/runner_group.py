"""A group of runners that have the same code loaded, and the tasks that wait for them.

The group adds a runner for each CPU task that may start but has none, and an I/O runner when the others are full,
saturated or blocked. Runners that have not been needed for `runner_idle_s` are stopped.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from node.system import clocks
from node.worker.messages import PackageSetup
from node.worker.scheduling.backlog import TaskBacklog
from node.worker.scheduling.busy_shares import is_sample_due, sample_busy_shares
from node.worker.settings import WorkerSettings
from node.worker.supervision.runner_slot import RunnerSlot
from node.worker.supervision.supervisor import RunnerSupervisor, SupervisorEvents

_BLOCKED_MAX: Final = 8  # I/O runners beyond the slots, in place of blocked ones
_SATURATED: Final = 0.7  # the `loop_load` from which another I/O runner helps


def wanted_runners(
    runners: Sequence[RunnerSlot],
    backlog: TaskBacklog,
    settings: WorkerSettings,
    slots: int,
    *,
    is_package: bool,
) -> dict[bool, int]:
    """Return how many runners the running and waiting tasks could use now, by `is_io`."""
    io = [each for each in runners if each.is_io and not each.is_leaving]
    busy = sum(each.cpu > 0 and not each.is_leaving for each in runners)
    wanted = {True: sum(bool(each.tasks) for each in io), False: busy}
    if io and all(each.is_ready for each in io):
        usable = [each for each in io if not each.is_slow]
        if not usable:
            wanted[True] = min(len(io) + bool(backlog.io), slots + _BLOCKED_MAX)
        elif len(usable) < slots and (backlog.io or all(each.loop_load > _SATURATED for each in usable)):
            wanted[True] = len(io) + 1
    # An empty backlog does not mean that no task waits: the leader holds back writes while all slots look busy.
    if backlog.cpu or is_sample_due(runners):
        sample_busy_shares(runners, settings, slots)
    if backlog.cpu:
        if is_package or not settings.has_fixed_slots:
            backlog.promote_starved(runners, slots)
        wanted[False] += backlog.admissible(runners, slots, settings.step_processes_max)
    return wanted


class RunnerGroup:
    """The runners for built-in steps and `--load` modules, or those for one package and tenant."""

    def __init__(
        self, settings: WorkerSettings, events: SupervisorEvents, package: PackageSetup | None = None
    ) -> None:
        self.supervisor: Final = RunnerSupervisor(settings, events, package)
        self.runners: Final = self.supervisor.runners
        self.backlog: Final = TaskBacklog()
        self.least = 0  # the runners for CPU tasks that stay while they are idle
        self.started_at = self.used_at = self._shrunk_at = clocks.awake()
        self._settings = settings
        self._peaks = {True: 0, False: 0}  # busy runners since `_shrunk_at`, by `is_io`

    @property
    def is_growing(self) -> bool:
        """Whether runners are being started."""
        ready = sum(each.can_be_used for each in self.runners)
        return ready < sum(self.supervisor.counts.values())

    @property
    def is_in_use(self) -> bool:
        """Whether the group has waiting or running tasks."""
        return bool(self.backlog) or any(runner.tasks for runner in self.runners)

    @property
    def has_extra_runners(self) -> bool:
        """Whether `shrink` may stop a runner later."""
        return self.supervisor.counts[False] > max(self.least, 1) or self.supervisor.counts[True] > 1

    def start_first(self) -> None:
        """Start the first runner of each kind that a waiting task needs."""
        for is_io, waiting in ((True, self.backlog.io), (False, self.backlog.cpu)):
            if waiting and not self.supervisor.counts[is_io]:
                self.supervisor.resize(1, is_io=is_io)

    def grow(self, slots: int, headroom: int) -> int:
        """Add up to `headroom` runners if tasks need them, and return their number. Call this periodically."""
        supervisor = self.supervisor
        wanted = wanted_runners(self.runners, self.backlog, self._settings, slots, is_package=not self.least)
        added = 0
        for is_io, count in wanted.items():
            self._peaks[is_io] = max(self._peaks[is_io], count)
            if (more := min(count - supervisor.counts[is_io], headroom - added)) > 0:
                supervisor.resize(supervisor.counts[is_io] + more, is_io=is_io)
                added += more
        return added

    def shrink(self, now: float, *, is_urgent: bool = False) -> None:
        """Stop the runners that the recent peak did not need. With `is_urgent`, stop all that are not needed now."""
        if now - self._shrunk_at < self._settings.runner_idle_s and not is_urgent:
            return
        for is_io, count in self.supervisor.counts.items():
            busy = sum(bool(each.tasks) for each in self.runners if each.is_io == is_io)
            needed = max(busy if is_urgent else self._peaks[is_io], 1, 0 if is_io else self.least)
            if needed < count:
                self.supervisor.resize(needed, is_io=is_io)
            self._peaks[is_io] = busy
        self._shrunk_at = now
