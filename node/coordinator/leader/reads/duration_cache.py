"""Caches the historical durations of workflows and their steps on the leader.

A background service (node/features/optimizer/estimates) fetches them from the analytics tables, and only on demand. A
lookup never waits: it returns what is cached, and requests a fetch if that is missing or stale. Nothing is replicated.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from enum import IntEnum
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec import Struct, field

from node.coordinator.engine import is_test_run
from node.coordinator.leader.workers.task_builder import task_for
from node.coordinator.prediction.run_sample import RunSample
from node.coordinator.prediction.step_stats import DurationQuantiles, StepStatistics
from node.coordinator.state.effects import ReadyAttempt
from node.worker.runtime.usage import task_input_size

if TYPE_CHECKING:
    from node.coordinator.state.executions.execution import Execution

usual_workflows_max: Final = 1000
"""Workflow versions whose typical durations the leader caches."""
usual_bytes_max: Final = 8 * 1024 * 1024
"""Limits on the number of cached workflow versions and their encoded size. The least recently used are evicted."""
usual_wanted_max: Final = 100
"""Maximum number of pending fetches. A further request is dropped until the next lookup repeats it."""


class DurationDetail(IntEnum):
    """The statistics that a caller can use. Each member includes those before it.

    The analytics tables are queried only if they have enough data for the requested detail.
    """

    RUNS = 0
    STEPS = 1  # Useful even if few executions have ended.
    TYPES = 2  # Useful even if none has ended.


class DurationKey(NamedTuple):
    """Identifies a set of durations. It includes the plan, because steps that run as one task are timed together."""

    tenant: str
    workflow: str
    version: int | None
    plan: bytes


class DurationStats(Struct, frozen=True, array_like=True):
    """The historical durations of one workflow version, keyed by the last step of each task.

    `tasks` holds times in a runner, and `waits` times waiting for a signal or a child. `types` covers all of the
    tenant's workflows, as a fallback for steps without data. `executions` is the sample size.
    """

    runs: RunSample = field(default_factory=RunSample)
    tasks: StepStatistics = field(default_factory=StepStatistics)
    waits: StepStatistics = field(default_factory=StepStatistics)
    types: StepStatistics = field(default_factory=StepStatistics)
    executions: int = 0


class CachedDurations(Struct):
    """A cache entry.

    `size` is in bytes, `at` is the time of the query, and `old_at` is the cluster time at which the entry becomes
    stale. `change_token` lets the fetcher detect that nothing has changed. `is_partial` means that the tables were
    lagging or did not respond.
    """

    usual: DurationStats
    size: int
    old_at: float
    change_token: object = field(default=None, name="mark")
    use: DurationDetail = DurationDetail.RUNS
    is_partial: bool = False
    at: float = 0.0


def duration_key_of(x: Execution) -> DurationKey | None:
    """Return the execution's cache key, or None if it has no workflow id or is a test run."""
    if not x.workflow_id or (x.tags and is_test_run(x.workflow_id, x.tags)):
        return None
    return DurationKey(x.tenant, x.workflow_id, x.workflow_version, x.plan)


def input_size_of(ready: ReadyAttempt) -> int:
    """Return the size of the attempt's input, in bytes."""
    return task_input_size(task_for(ready, None))


class DurationCache:
    """Holds the fetched durations and the pending fetch requests. Its entries stay valid across leadership changes."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self.entries: dict[DurationKey, CachedDurations] = {}
        self.bytes = 0
        self._requested: dict[DurationKey, DurationDetail] = {}
        self._has_requests = asyncio.Event()
        self.on_put: Callable[[DurationKey, CachedDurations], None] = lambda subject, durations: None

    def get(
        self, x: Execution, use: DurationDetail = DurationDetail.RUNS, *, fetch: bool = True
    ) -> DurationStats | None:
        """Return the cached durations, if any. With `fetch`, request them if they are missing or stale."""
        subject = duration_key_of(x)
        if subject is None:
            return None
        entry = self.entries.pop(subject, None)
        if entry is not None:
            self.entries[subject] = entry  # Most recently used last.
        is_old = entry is None or entry.old_at <= self._now() or use > entry.use
        if fetch and is_old and (subject in self._requested or len(self._requested) < usual_wanted_max):
            self._requested[subject] = max(use, self._requested.get(subject, use))
            self._has_requests.set()
        return None if entry is None else entry.usual

    def times_of(
        self, ready: ReadyAttempt, *, fetch: bool = True, by_size: bool = True
    ) -> DurationQuantiles | None:
        """Return the step's past run times, for inputs of a similar size if possible. Other steps are never used."""
        usual = self.get(ready.execution, DurationDetail.STEPS, fetch=fetch)
        if usual is None:
            return None
        step = ready.program.last_steps[ready.attempt.segment]
        return usual.tasks.times(
            step, "", input_size_of(ready) if by_size and step in usual.tasks.by_size else None
        )

    async def next_requests(self, count_max: int) -> dict[DurationKey, DurationDetail]:
        """Wait for fetch requests, and return the oldest one together with others of its tenant.

        They remain pending until `put` or `drop_request` is called.
        """
        while not self._requested:
            self._has_requests.clear()
            await self._has_requests.wait()
        tenant = next(iter(self._requested)).tenant
        return dict([each for each in self._requested.items() if each[0].tenant == tenant][:count_max])

    def drop_request(self, subject: DurationKey) -> None:
        """Drop a pending fetch request. A later lookup may renew it."""
        self._requested.pop(subject, None)

    def put(self, subject: DurationKey, entry: CachedDurations) -> None:
        """Store or replace an entry, and evict others if the cache is full."""
        self.drop_request(subject)
        self._drop(subject)
        self.entries[subject] = entry
        self.bytes += entry.size
        while len(self.entries) > usual_workflows_max or self.bytes > usual_bytes_max:
            self._drop(next(iter(self.entries)))
        self.on_put(subject, entry)

    def _drop(self, subject: DurationKey) -> None:
        if (entry := self.entries.pop(subject, None)) is not None:
            self.bytes -= entry.size
