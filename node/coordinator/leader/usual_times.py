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

from node.coordinator.engine import is_trial
from node.predicting.runs import Runs
from node.predicting.steps import Steps

if TYPE_CHECKING:
    from node.coordinator.state.state import Execution

usual_workflows_max: Final = 1000
usual_bytes_max: Final = 8 * 1024 * 1024
"""The leader has the usual times of so many versions of workflows, in so many bytes when they are encoded; those that
were asked for least lately go."""
usual_wanted_max: Final = 100
"""Versions that wait for their times; a further one is noted when it is asked for again."""


class Use(IntEnum):
    """What an asker can go by, each with those before it. The tables are asked only where they can tell that much."""

    RUNS = 0
    STEPS = 1  # also where few executions have ended
    TYPES = 2  # also where none has


class Subject(NamedTuple):
    """Whose times. A plan says which steps go to a worker together, and these have their times together."""

    tenant: str
    workflow: str
    version: int | None
    plan: bytes


class Usual(Struct, frozen=True, array_like=True):
    """All by the last step of a task. `tasks`: in a runner. `waits`: for a signal or a child. `types`: of all the
    tenant's workflows, for steps that have no times of their own. `executions`: how many have told this."""

    runs: Runs = field(default_factory=Runs)
    tasks: Steps = field(default_factory=Steps)
    waits: Steps = field(default_factory=Steps)
    types: Steps = field(default_factory=Steps)
    executions: int = 0


class Kept(Struct):
    """`size`: in bytes. `old_at`: cluster time. `mark`: by which the fetcher sees that nothing has happened since.
    `is_partial`: the tables were behind, or have not answered. `at`: when they were asked."""

    usual: Usual
    size: int
    old_at: float
    mark: object = None
    use: Use = Use.RUNS
    is_partial: bool = False
    at: float = 0.0


def subject_of(x: Execution) -> Subject | None:
    """None: nothing tells which earlier executions were like it."""
    if not x.workflow_id or (x.tags and is_trial(x.workflow_id, x.tags)):
        return None
    return Subject(x.tenant, x.workflow_id, x.workflow_version, x.plan)


class UsualTimes:
    """Owner of what was fetched, and of what is wanted. What it has stays true when another node leads."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self.kept: dict[Subject, Kept] = {}
        self.bytes = 0
        self._wanted: dict[Subject, Use] = {}
        self._is_wanted = asyncio.Event()
        self.on_put: Callable[[Subject, Kept], None] = lambda subject, kept: None

    def of(self, x: Execution, use: Use = Use.RUNS, *, fetch: bool = True) -> Usual | None:
        """At once."""
        subject = subject_of(x)
        if subject is None:
            return None
        kept = self.kept.pop(subject, None)
        if kept is not None:
            self.kept[subject] = kept  # at the end: used last
        is_old = kept is None or kept.old_at <= self._now() or use > kept.use
        if fetch and is_old and (subject in self._wanted or len(self._wanted) < usual_wanted_max):
            self._wanted[subject] = max(use, self._wanted.get(subject, use))
            self._is_wanted.set()
        return None if kept is None else kept.usual

    async def wanted(self, count_max: int) -> dict[Subject, Use]:
        """As soon as there are any: the one that has waited longest and others of its tenant.
        They stay wanted until they are put, or given up."""
        while not self._wanted:
            self._is_wanted.clear()
            await self._is_wanted.wait()
        tenant = next(iter(self._wanted)).tenant
        return dict([each for each in self._wanted.items() if each[0].tenant == tenant][:count_max])

    def give_up(self, subject: Subject) -> None:
        """Until somebody asks again."""
        self._wanted.pop(subject, None)

    def put(self, subject: Subject, kept: Kept) -> None:
        """In place of what was here."""
        self.give_up(subject)
        self._drop(subject)
        self.kept[subject] = kept
        self.bytes += kept.size
        while len(self.kept) > usual_workflows_max or self.bytes > usual_bytes_max:
            self._drop(next(iter(self.kept)))
        self.on_put(subject, kept)

    def _drop(self, subject: Subject) -> None:
        if (kept := self.kept.pop(subject, None)) is not None:
            self.bytes -= kept.size
