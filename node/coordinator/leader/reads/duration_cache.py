"""What the leader has of the times that a workflow's executions and steps usually take.

They come from the tables of analytics, by a part that runs beside the leader (features/optimizing/expecting). Nobody
waits for that: who asks gets what is here, and what is missing or old is fetched behind the answer. Nothing is
replicated, and nothing is fetched that nobody has asked for.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from enum import IntEnum
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec import Struct, field

from node.coordinator.engine import is_test_run
from node.coordinator.prediction.run_sample import RunSample
from node.coordinator.prediction.step_stats import StepStatistics

if TYPE_CHECKING:
    from node.coordinator.state.state import Execution

usual_workflows_max: Final = 1000
usual_bytes_max: Final = 8 * 1024 * 1024
"""The leader has the usual times of so many versions of workflows, in so many bytes when they are encoded; those that
were asked for least lately go."""
usual_wanted_max: Final = 100
"""Versions that wait for their times; a further one is noted when it is asked for again."""


class DurationDetail(IntEnum):
    """What an asker can go by, each with those before it. The tables are asked only where they can tell that much."""

    RUNS = 0
    STEPS = 1  # also where few executions have ended
    TYPES = 2  # also where none has


class DurationKey(NamedTuple):
    """Whose times. A plan says which steps go to a worker together, and these have their times together."""

    tenant: str
    workflow: str
    version: int | None
    plan: bytes


class DurationStats(Struct, frozen=True, array_like=True):
    """All by the last step of a task. `tasks`: in a runner. `waits`: for a signal or a child. `types`: of all the
    tenant's workflows, for steps that have no times of their own. `executions`: how many have told this."""

    runs: RunSample = field(default_factory=RunSample)
    tasks: StepStatistics = field(default_factory=StepStatistics)
    waits: StepStatistics = field(default_factory=StepStatistics)
    types: StepStatistics = field(default_factory=StepStatistics)
    executions: int = 0


class CachedDurations(Struct):
    """`size`: in bytes. `old_at`: cluster time. `mark`: by which the fetcher sees that nothing has happened since.
    `is_partial`: the tables were behind, or have not answered. `at`: when they were asked."""

    usual: DurationStats
    size: int
    old_at: float
    change_token: object = field(default=None, name="mark")
    use: DurationDetail = DurationDetail.RUNS
    is_partial: bool = False
    at: float = 0.0


def duration_key_of(x: Execution) -> DurationKey | None:
    """None: nothing tells which earlier executions were like it."""
    if not x.workflow_id or (x.tags and is_test_run(x.workflow_id, x.tags)):
        return None
    return DurationKey(x.tenant, x.workflow_id, x.workflow_version, x.plan)


class DurationCache:
    """Owner of what was fetched, and of what is wanted. What it has stays true when another node leads."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self.entries: dict[DurationKey, CachedDurations] = {}
        self.bytes = 0
        self._requested: dict[DurationKey, DurationDetail] = {}
        self._has_requests = asyncio.Event()
        self.on_put: Callable[[DurationKey, CachedDurations], None] = lambda subject, kept: None

    def get(
        self, x: Execution, use: DurationDetail = DurationDetail.RUNS, *, fetch: bool = True
    ) -> DurationStats | None:
        """At once."""
        subject = duration_key_of(x)
        if subject is None:
            return None
        entry = self.entries.pop(subject, None)
        if entry is not None:
            self.entries[subject] = entry  # at the end: used last
        is_old = entry is None or entry.old_at <= self._now() or use > entry.use
        if fetch and is_old and (subject in self._requested or len(self._requested) < usual_wanted_max):
            self._requested[subject] = max(use, self._requested.get(subject, use))
            self._has_requests.set()
        return None if entry is None else entry.usual

    async def next_requests(self, count_max: int) -> dict[DurationKey, DurationDetail]:
        """As soon as there are any: the one that has waited longest and others of its tenant.
        They stay wanted until they are put, or given up."""
        while not self._requested:
            self._has_requests.clear()
            await self._has_requests.wait()
        tenant = next(iter(self._requested)).tenant
        return dict([each for each in self._requested.items() if each[0].tenant == tenant][:count_max])

    def drop_request(self, subject: DurationKey) -> None:
        """Until somebody asks again."""
        self._requested.pop(subject, None)

    def put(self, subject: DurationKey, entry: CachedDurations) -> None:
        """In place of what was here."""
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
