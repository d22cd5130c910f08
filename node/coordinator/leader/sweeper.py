"""Runs the periodic self-check of live executions, and the cleanup of idle definitions."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

from node.coordinator.leader.leadership import Leadership
from node.coordinator.leader.reads.cleanup_views import cleanup_problem
from node.coordinator.leader.reads.views import IsRunning, status_of
from node.coordinator.leader.scheduling.ready_attempts import key_of
from node.coordinator.leader.task_metrics import TaskMetrics
from node.coordinator.leader.timer_service import TimerService
from node.coordinator.leader.versions.definition_cleaner import DefinitionCleaner
from node.coordinator.leader.workers.recovery import AttemptRecovery
from node.coordinator.replica import Replica
from node.coordinator.state.executions.execution import AttemptKey
from node.coordinator.state.executions.scopes import has_next_step
from node.coordinator.state.store.stores import Stores
from node.system.beat import until_beat
from node.system.clocks import RECHECK_S

log = logging.getLogger(__name__)

_SWEEP_SLICE: Final = 2000  # Executions checked per event loop iteration, in about 3 ms.


class Sweeper:
    """Finds executions that have no next step and attempts that nothing tracks. Only a bug causes either."""

    def __init__(
        self,
        *,
        replica: Replica,
        stores: Stores,
        leadership: Leadership,
        timers: TimerService,
        definition_cleaner: DefinitionCleaner,
        recovery: AttemptRecovery,
        metrics: TaskMetrics,
        is_running: IsRunning,
        is_suspended: Callable[[str], bool],
    ) -> None:
        self._replica = replica
        self._stores = stores
        self._leadership = leadership
        self._timers = timers
        self._definition_cleaner = definition_cleaner
        self._recovery = recovery
        self._metrics = metrics
        self._is_running = is_running
        self._is_suspended = is_suspended
        self.without_next_step = 0
        self._found_without_next_step = 0  # The count of the current sweep.
        self._suspects: set[AttemptKey] = set()  # Attempts that this sweep has found orphaned.
        self._suspects_before: set[AttemptKey] = set()
        self.rescued_total = 0

    async def run(self) -> None:
        """Check a slice of the awake executions every second, and drop idle definitions every minute or when many are
        new.
        """
        ids: list[str] = []
        for second in range(1 << 62):
            await until_beat(RECHECK_S)
            self._leadership.detect_suspend(self._timers.recheck)
            if second % 60 == 59 or self._definition_cleaner.has_many_new_definitions():
                self._definition_cleaner.drop_idle_definitions()
            if not ids:
                self.begin_round()
                ids = list(self._replica.state.executions.awake)
            self.check([ids.pop() for _ in range(min(len(ids), _SWEEP_SLICE))])

    def begin_round(self) -> None:
        """Publish the counts of the last pass over all live executions, and start a new pass."""
        self.without_next_step = self._found_without_next_step
        self._found_without_next_step = 0
        if self._leadership.is_leading:
            for group, count in self._replica.state.executions.sleeping.groups():
                self._metrics.record_status(group.status, count)
        self._metrics.end_round()
        self._suspects, self._suspects_before = set(), self._suspects

    def check(self, ids: list[str]) -> None:
        """Check that each execution has a next step, both in the state and on the leader.

        An attempt that is orphaned in two consecutive sweeps indicates a bug. It is counted and recovered.
        """
        in_transit = self._recovery.attempts_in_transit()
        for id in ids:
            x = self._replica.state.executions.awake.get(id)
            if x is None:
                continue
            self._stores.offer_sleep(self._replica.state, x)  # It may date from before an upgrade.
            if self._is_suspended(x.tenant):
                continue
            if not has_next_step(x):
                self._found_without_next_step += 1
                self.without_next_step = max(self.without_next_step, self._found_without_next_step)
                log.error(
                    "an execution has no next step",
                    extra={"event": "coordinator.stuck", "execution_id": id},
                )
            if not self._leadership.is_leading:
                continue
            self._metrics.record_status(status_of(x, self._is_running))
            if x.saga is not None:
                self._metrics.record_cleanup(
                    cleanup_problem(x, self._replica.state.definitions[x.plan].program)
                )
            for ready in self._recovery.orphaned_attempts(x, in_transit):
                key = key_of(ready)
                if key not in self._suspects_before:
                    self._suspects.add(key)
                    continue
                self.rescued_total += 1
                log.error(
                    "an attempt that should be running was not assigned to any worker; it is scheduled again",
                    extra={"event": "coordinator.adrift", "execution_id": id, "attempt": key[3]},
                )
                self._recovery.rescue(ready)
