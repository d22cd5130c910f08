"""Defines which executions can sleep, and what the indexes record about a sleeping one.

A *sleeping* execution is live, but is only on disk. Each replica decides for itself which executions sleep, so `apply`
must get the same result either way. See docs/internals/adr/0064-sleeping-executions.md.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from hashlib import blake2b
from typing import Final

from msgspec import Struct

from node.coordinator.state.executions.execution import Execution, Gate, Stage
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import is_attached, scopes_of
from node.coordinator.state.timers import GATE_TIMER, LATE_TIMER, TimerKey, TimerSet
from node.language.v2.steps.tags import TEST_RUN_TAG

BUSINESS_KEY_TAG: Final = "\t"
"""The tag name under which the stores index a business key."""
_WAITING: Final = frozenset({Stage.TIMER, Stage.SIGNAL, Stage.BACKOFF, Stage.LOOP})
_READY: Final = frozenset({Stage.QUEUED, Stage.ACTIVE})


class SleepGroup(Struct, frozen=True, array_like=True, gc=False):
    """The attributes that many sleeping executions share. Counts and filters use groups, and read no rows."""

    tenant: str
    workflow_id: str
    workflow_version: int | None
    plan: bytes
    trigger: tuple[str, str] | None  # the table and the name of the trigger that started them
    is_child: bool
    is_delayed: bool  # Their start time has not come.
    has_timer: bool
    has_approval: bool
    has_keys: bool  # `Execution.key_rows` is set.
    shares_keys: bool  # They may use the key rows of other executions.
    has_move_problem: bool = False  # `Saga.move_problem` is set.
    unpatched: tuple[str, ...] = ()  # See `unpatched_in`.

    @property
    def status(self) -> str:
        """The public status of the group's executions."""
        return "queued" if self.is_delayed else "waiting"


def is_only_waiting(x: Execution, live: Mapping[str, Execution]) -> bool:
    """Return whether nothing but a timer, a signal, a live child or an operator can change the execution.

    Executions that an in-memory index needs are excluded, such as those of a running canary release. The caller must
    also check the index of concurrency slots.
    """
    if x.active or x.ending or x.paused is not None or x.is_migrating:
        return False
    if x.calls is not None and x.calls.cancellation is not None:  # Its status differs from that of a group.
        return False
    if x.payloads or x.release or TEST_RUN_TAG in x.tags:
        return False
    if x.starter is not None and (x.gate or x.starter.is_backlog or x.starter.batch):
        return False
    if (x.gate and x.gate != Gate.DELAY) or (x.saga is not None and x.saga.outcome):
        return False
    return all(
        attempt.stage in _WAITING
        or (attempt.stage == Stage.CHILD and is_attached(live.get(attempt.name or ""), attempt))
        for scope in scopes_of(x)
        for attempt in scope.attempts.values()
    )


def group_of(x: Execution, program: Program, *, has_timer: bool) -> SleepGroup:
    """Return the group of an execution that is only waiting."""
    types = program.plan.step_types
    has_approval = "approval" in types and any(
        attempt.stage == Stage.SIGNAL and types[program.segments[segment].steps[0]] == "approval"
        for scope in scopes_of(x)
        for segment, attempt in scope.attempts.items()
    )
    return SleepGroup(
        x.tenant,
        x.workflow_id,
        x.workflow_version,
        x.plan,
        None if x.starter is None else (x.starter.table, x.starter.name),
        x.depth > 0,
        x.gate == Gate.DELAY,
        has_timer,
        has_approval,
        x.key_rows is not None,
        bool(x.key_rows and (x.key_rows[1:] or x.origin or (x.saga is not None and x.saga.restarted_from))),
        x.saga is not None and bool(x.saga.move_problem),
        unpatched_in(x, program),
    )


def unpatched_in(x: Execution, program: Program) -> tuple[str, ...]:
    """Return the patches whose old branch an execution may need. A fork's history can come from any version."""
    if x.origin is not None:
        return program.plan.patches
    return () if x.migrated is None else x.migrated.unpatched


def timers_of(x: Execution) -> Iterator[TimerSet]:
    """Yield the pending timers of a live execution."""
    if x.deadline:
        yield TimerSet(TimerKey(x.id, -1, (), 0), x.deadline)
    if x.gate_due:
        yield TimerSet(TimerKey(x.id, GATE_TIMER, (), 0), x.gate_due)
    if x.late_at:
        yield TimerSet(TimerKey(x.id, LATE_TIMER, (), 0), x.late_at, True)
    for scope in scopes_of(x):
        for segment, attempt in scope.attempts.items():
            if attempt.due and attempt.stage not in _READY:
                yield TimerSet(TimerKey(x.id, segment, scope.path, attempt.number), attempt.due, attempt.wall)
            if attempt.asked is not None and attempt.asked.due:
                yield TimerSet(TimerKey(x.id, segment, scope.path, attempt.number), attempt.asked.due)


def first_due(timers: Iterable[TimerSet]) -> list[float]:
    """Return the earliest deadline in cluster time and in wall time, indexed by `TimerSet.wall`. 0 means none."""
    first = [0.0, 0.0]
    for timer in timers:
        if not first[timer.wall] or timer.due < first[timer.wall]:
            first[timer.wall] = timer.due
    return first


def tag_hash(tenant: str, name: str, value: str) -> int:
    """Return the number under which a tag is indexed. Different tags can share one, so check each match."""
    text = f"{tenant}\n{name}\n{value}".encode("utf-8", "surrogatepass")
    return int.from_bytes(blake2b(text, digest_size=6).digest(), signed=True)


def tag_hashes(x: Execution) -> list[int]:
    """Return the hashes of an execution's tags and of its business key."""
    hashes = [tag_hash(x.tenant, name, value) for name, value in x.tags.items()]
    return [*hashes, tag_hash(x.tenant, BUSINESS_KEY_TAG, x.business_key)] if x.business_key else hashes
