"""Divides a node's limit of step processes among its runner groups, and stops the runners that are not needed."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from node.system import clocks
from node.worker.resource_limits.machine import free_memory_share
from node.worker.scheduling.package_groups import PackageGroups
from node.worker.scheduling.runner_group import RunnerGroup
from node.worker.settings import WorkerSettings

_INTERVAL_S: Final = 0.25
_FREE_MEMORY_MIN: Final = 0.1  # With a smaller share, runners are not added for waiting tasks.


class GroupSizer:
    """Grows and shrinks the runner groups of one pool. `groups` returns those that accept tasks."""

    def __init__(
        self,
        settings: WorkerSettings,
        default: RunnerGroup,
        packages: PackageGroups | None,
        groups: Callable[[], Sequence[RunnerGroup]],
        slots: Callable[[], int],
    ) -> None:
        self._settings, self._default, self._packages = settings, default, packages
        self._groups, self._slots = groups, slots
        self._is_memory_low = False
        self.timer: asyncio.TimerHandle | None = None

    def grow(self) -> None:
        """Add runners for the tasks that wait."""
        groups, slots = self._groups(), self._default.least
        headroom = self._settings.step_processes_max - sum(
            sum(each.supervisor.counts.values()) for each in groups
        )
        for group in groups:  # One group's waiting steps must not keep another from having its slots.
            least = slots + 1 - sum(group.supervisor.counts.values())
            headroom -= group.grow(slots, max(least, 0 if self._is_memory_low else headroom))
            if group.has_extra_runners:
                self.watch()

    def watch(self) -> None:
        """Start the periodic check, which repeats while there are runners that may be stopped."""
        if self.timer is None and not self._default.supervisor.is_closing:
            self.timer = asyncio.get_running_loop().call_later(_INTERVAL_S, self._shrink)

    def close(self) -> None:
        """Stop the periodic check."""
        if self.timer is not None:
            self.timer.cancel()

    def _shrink(self) -> None:
        self.timer, now, packages = None, clocks.awake(), self._packages
        extra = [group for group in self._groups() if group.has_extra_runners]
        is_large = any(count > self._slots() for group in extra for count in group.supervisor.counts.values())
        self._is_memory_low = is_large and free_memory_share() < _FREE_MEMORY_MIN
        for group in extra:
            group.shrink(now, is_urgent=self._is_memory_low)
        if packages is not None:
            packages.maintain(now)
        if extra or (packages is not None and (packages.serving or packages.leaving or packages.unplaced)):
            self.watch()
