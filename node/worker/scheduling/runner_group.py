"""A group of runners that have the same code loaded, and the tasks that wait for them.

The group adds a runner for each CPU task that may start but has none, and an I/O runner when the others are full,
saturated or blocked. Runners that have not been needed for `runner_idle_s` are stopped.
"""

from __future__ import annotations

from typing import Final

from node import clocks
from node.worker.messages import PackageSetup
from node.worker.scheduling.backlog import TaskBacklog
from node.worker.scheduling.busy_shares import sample_busy_shares
from node.worker.settings import WorkerSettings
from node.worker.supervision.supervisor import RunnerSupervisor, SupervisorEvents

_BLOCKED_MAX: Final = 8  # I/O runners beyond the slots, in place of blocked ones
_SATURATED: Final = 0.7  # the `loop_load` from which another I/O runner helps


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
        supervisor, backlog = self.supervisor, self.backlog
        io = [each for each in self.runners if each.is_io and not each.is_leaving]
        busy = sum(each.cpu > 0 and not each.is_leaving for each in self.runners)
        wanted = {True: sum(bool(each.tasks) for each in io), False: busy}
        if io and all(each.is_ready for each in io):
            usable = [each for each in io if not each.is_slow]
            if not usable:
                wanted[True] = min(len(io) + bool(backlog.io), slots + _BLOCKED_MAX)
            elif len(usable) < slots and (backlog.io or all(each.loop_load > _SATURATED for each in usable)):
                wanted[True] = len(io) + 1
        if backlog.cpu:
            sample_busy_shares(self.runners, self._settings, slots)
            if self.least == 0 or not self._settings.has_fixed_slots:
                backlog.promote_starved(self.runners, slots)
            wanted[False] += backlog.admissible(self.runners, slots, self._settings.step_processes_max)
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
