"""Small plans and a machine to drive them by hand; shared by the unit, property and simulation tests."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import msgspec

from node.authorization.caller import Caller
from node.coordinator.leader.scheduling.ready_attempts import key_of
from node.coordinator.run import commands as c
from node.coordinator.run.apply import apply
from node.coordinator.state.effects import Effects, EndedChild, StartAccepted
from node.coordinator.state.executions.execution import (
    Attempt,
    AttemptKey,
    Execution,
    Stage,
    encode_execution,
)
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.invariants import check_invariants
from node.coordinator.state.state import State, StoredDefinition
from node.coordinator.state.tables import Rows, Table
from node.features import schema
from node.features.workflows.releases.table import COUNTS
from node.language.messages import (
    BodyPlan,
    ControlPlan,
    Edge,
    RetryPolicy,
    SegmentPlan,
    SegmentResult,
    Spawn,
    StepError,
    StepPolicy,
    Wait,
)
from node.worker.messages import ToStop
from node.worker.task_errors import error_result, stop_error
from tests.unit.coordinator.state_partitions import CROSS_PARTITION_COMMANDS, track_written_partitions


class Seg(msgspec.Struct):
    """One segment of a plan under construction."""

    steps: int = 1
    effect: str = "pure"
    after: Sequence[
        int | tuple[int, str]
    ] = ()  # sources; (source, "order") for an order edge, (source, "if") for conditional
    scope: int = 0
    body: int | None = None
    policy: StepPolicy | None = None
    needs: Sequence[int] = ()  # segments whose last step's output is needed


def make_plan(
    segments: Sequence[Seg], *, level: int = 2, timeout_s: float | None = None, name: str = "plan"
) -> ControlPlan:
    """A ControlPlan with steps s0, s1 … and an edge per `after`. A body's result is the output of its last segment."""
    step_ids: list[str] = []
    built: list[SegmentPlan] = []
    edges: list[Edge] = []
    last_step: list[int] = []
    for index, seg in enumerate(segments):
        steps = tuple(range(len(step_ids), len(step_ids) + seg.steps))
        step_ids.extend(f"s{step}" for step in steps)
        last_step.append(steps[-1])
        for after in seg.after:
            source, kind = after if isinstance(after, tuple) else (after, "flow")
            edges.append(
                Edge(len(edges), source, index, kind == "flow", "order" if kind == "order" else "flow")
            )
    for index, seg in enumerate(segments):
        steps = tuple(range(last_step[index] - seg.steps + 1, last_step[index] + 1))
        built.append(
            SegmentPlan(
                index=index,
                steps=steps,
                effect=seg.effect,
                edges_in=tuple(e.index for e in edges if e.target_segment == index),
                edges_out=tuple(e.index for e in edges if e.source_segment == index),
                needs=tuple(last_step[s] for s in seg.needs),
                shared_state=level == 1,
                body=seg.body,
                scope=seg.scope,
                policy=seg.policy,
            )
        )
    bodies = []
    for body in sorted({seg.scope for seg in segments if seg.scope} | {s.body for s in segments if s.body}):
        members = tuple(i for i, seg in enumerate(segments) if seg.scope == body)
        result = last_step[members[-1]] if members else None
        bodies.append(BodyPlan(index=body, segments=members, result_step=result))
    sources = {e.source_segment for e in edges}
    terminals = tuple(last_step[i] for i, s in enumerate(segments) if s.scope == 0 and i not in sources)
    plan = ControlPlan(
        hash=b"",
        language_version=level,
        step_ids=tuple(step_ids),
        step_types=tuple("step" for _ in step_ids),
        segments=tuple(built),
        edges=tuple(edges),
        bodies=tuple(bodies),
        terminals=terminals,
        max_execution_time_s=timeout_s,
    )
    digest = hashlib.sha256(name.encode() + msgspec.msgpack.encode(plan)).digest()
    return msgspec.structs.replace(plan, hash=digest)


def with_error_edges(plan: ControlPlan, segment: int, edges: Sequence[int]) -> ControlPlan:
    """Return a copy of the plan in which these edges go live if the segment's last step fails."""
    segments = list(plan.segments)
    segments[segment] = msgspec.structs.replace(segments[segment], error_edges=tuple(edges))
    return msgspec.structs.replace(plan, segments=tuple(segments))


def chain(
    count: int, *, effect: str = "read", level: int = 1, policy: StepPolicy | None = None
) -> ControlPlan:
    """Return a plan of `count` sequential segments."""
    segments = [Seg(effect=effect, after=[i - 1] if i else [], policy=policy) for i in range(count)]
    return make_plan(segments, level=level)


def retrying(attempts: int, **more: object) -> StepPolicy:
    """A policy with this many attempts."""
    return StepPolicy(retry=RetryPolicy(max_attempts=attempts, **more))  # type: ignore[arg-type]


def put(plan: ControlPlan, payload: bytes = b"{}") -> c.PutDefinition:
    """The command that stores this plan."""
    return c.PutDefinition(plan.hash, payload, msgspec.msgpack.encode(plan))


def done(
    plan: ControlPlan, segment: int, value: bytes = b"\x01", *, live: Sequence[int] = ()
) -> SegmentResult:
    """Return a result in which every step of the segment produced `value`."""
    steps = plan.segments[segment].steps
    return SegmentResult(dict.fromkeys(steps, value), tuple(live), None, dict.fromkeys(steps, (0, 1000)))


def failed(
    node: str | None = "s0", message: str = "boom", *, retryable: bool = True, code: str = "step_failed"
) -> SegmentResult:
    """Return the result of a failed step."""
    return SegmentResult({}, (), None, {}, StepError(code, message, node, retryable))


def stopped() -> SegmentResult:
    """Return the result of an attempt that was stopped by a cancellation."""
    return error_result(stop_error(None, ToStop(0, "cancelled", "the execution was cancelled")))


def waits(plan: ControlPlan, segment: int, kind: str = "timer", **fields: object) -> SegmentResult:
    """Return a result in which the segment's first step waits."""
    return SegmentResult({}, (), None, {}, wait=Wait(plan.segments[segment].steps[0], kind, **fields))  # type: ignore[arg-type]


def spawns(
    plan: ControlPlan, segment: int, items: Sequence[bytes], *, at_once: int = 2, tolerated: int = 0
) -> SegmentResult:
    """Return a result in which the segment's last step runs its body once per item."""
    digest = hashlib.sha256(b"".join(items)).digest()
    spawn = Spawn(plan.segments[segment].steps[-1], list(items), at_once, tolerated, digest=digest)
    return SegmentResult({}, (), None, {}, spawn=spawn)


@contextmanager
def assert_copy_on_write(state: State) -> Iterator[None]:
    """Assert that `State.changing` is called before the block changes an execution.

    A flush that starts before the block then sees every execution unchanged.
    """
    if state.frozen or state.images:
        yield  # the test is running its own flush
        return
    before = {x.number: encode_execution(x) for x in state.executions.values()}
    state.frozen = {x.number: x for x in state.executions.values()}
    yield
    images = [*state.images, *((number, encode_execution(x)) for number, x in state.frozen.items())]
    state.frozen, state.images = {}, []
    assert {number: before[number] for number, _ in images} == dict(images)


@contextmanager
def assert_changes_tracked(state: State) -> Iterator[None]:
    """Assert that every row that the block changes is flagged for the next flush."""
    tables = [
        (table, table.of(state))
        for table in schema().tables
        if isinstance(table, Table) and (table.at or table.name in state.more)
    ]
    before = [_written(table, rows) for table, rows in tables]
    yield
    for (table, rows), earlier in zip(tables, before, strict=True):
        now = _written(table, rows)
        changed = {key for key in earlier.keys() | now if earlier.get(key) != now.get(key)}
        assert changed <= rows.changed.keys(), f"{table.name}: {changed - rows.changed.keys()}"


def _written(table: Table[Any], rows: Rows[Any, Any]) -> dict[Any, object]:
    return {key: row if isinstance(row, StoredDefinition) else table.pack(row) for key, row in rows.items()}


class Machine:
    """A state and the log that produced it.

    Every batch is encoded and decoded, and the invariants are checked after it is applied.
    """

    def __init__(self, *plans: ControlPlan, now: float = 1000.0) -> None:
        self.state = schema().state()
        self.now = now
        self.log: list[bytes] = []
        self.fx: Effects
        self.finished: dict[str, Execution] = {}
        self.ended_children: list[EndedChild] = []  # the children that a leader would continue
        self.attempts: dict[AttemptKey, Attempt] = {}  # every attempt that has ever been ready
        if plans:
            self.do(*[put(plan) for plan in plans])

    def do(
        self, *commands: c.Command, after: float = 0.0, chance: float = 0.5, by: Caller | None = None
    ) -> Effects:
        """Apply one batch `after` seconds from the last one, for this caller."""
        self.now += after
        callers = [(position, by) for position in range(len(commands))] if by is not None else []
        data = c.encode(c.Batch(self.now, chance, 0, list(commands), callers))
        self.log.append(data)
        batch = schema().decode(data)
        assert isinstance(batch, c.Batch)
        with (
            assert_copy_on_write(self.state),
            track_written_partitions(self.state) as homes,
            assert_changes_tracked(self.state),
        ):
            self.fx = apply(self.state, batch)
        if len(commands) == 1 and len(homes) > 1:
            name = type(commands[0]).__name__
            assert name in CROSS_PARTITION_COMMANDS, f"{name} writes to two homes: {', '.join(sorted(homes))}"
        check_invariants(self.state)
        for ready in self.fx.ready:
            known = self.attempts.setdefault(key_of(ready), ready.attempt)
            assert known is ready.attempt, "late reports of another attempt would count for this one"
        self.ended_children += self.fx.ended_children
        for ended in self.fx.finished:
            execution = ended.execution
            assert execution.id not in self.finished, "finished twice"
            self.finished[execution.id] = execution
        return self.fx

    def start(self, plan: ControlPlan, id: str = "x", **fields: object) -> Execution:
        """Start an execution and return it."""
        fx = self.do(start(plan, id, **fields))
        answer = fx.answers[0]
        assert isinstance(answer, StartAccepted), answer
        assert answer.execution is not None
        return answer.execution

    def report(
        self,
        x: Execution,
        segment: int,
        result: SegmentResult,
        *,
        path: tuple[int, ...] = (),
        after: float = 0.0,
    ) -> Effects:
        """Report the current attempt of a segment."""
        attempt = self.attempt(x, segment, path)
        return self.do(c.Completed(x.id, segment, path, attempt.number, result), after=after)

    def attempt(self, x: Execution, segment: int, path: tuple[int, ...] = ()) -> Attempt:
        """The current attempt of a segment."""
        for scope in scopes_of(x):
            if scope.path == path and segment in scope.attempts:
                return scope.attempts[segment]
        raise AssertionError(f"segment {segment} is not open under {path}")


def start(plan: ControlPlan, id: str = "x", **fields: object) -> c.Start:
    """The command that starts an execution of a stored plan."""
    values: dict[str, object] = {
        "workflow_id": "w",
        "workflow_version": None,
        "context": None,
        "priority": 5,
        "tags": {},
        "tenant": "default",
        "timeout_s": 0.0,
    }
    return c.Start(id=id, plan=plan.hash, **(values | fields))  # type: ignore[arg-type]


def open_attempts(x: Execution) -> list[tuple[int, tuple[int, ...], Stage]]:
    """Return (segment, path, stage) for every open attempt."""
    return [
        (attempt.segment, scope.path, Stage(attempt.stage))
        for scope in scopes_of(x)
        for attempt in scope.attempts.values()
    ]


def image(state: State) -> list[bytes]:
    """The whole state as bytes, part by part, for comparison."""
    parts: list[object] = [
        [state.now, state.accepted, state.held, state.limits, state.level],
        *state.executions.values(),
        *sorted(
            [h, d.payload, msgspec.msgpack.encode(d.plan), d.references] for h, d in state.definitions.items()
        ),
        *sorted([name, msgspec.msgpack.encode(w)] for name, w in state.workflows.items()),
        sorted(state.deleted_workflows.items()),
        sorted(COUNTS.of(state).items()),
        *[[list(key), state.dedupe[key]] for _, keys in sorted(state.dedupe.order.items()) for key in keys],
        *sorted([list(key), entry] for key, entry in state.keyed.cache.items()),
        *sorted([list(key), rate] for key, rate in state.keyed.rates.items()),
        [sorted(state.dedupe.counts.items()), sorted(state.granted.items()), sorted(state.queued.items())],
        *sorted(state.membership.members.values(), key=lambda member: member.id),
        *sorted(state.membership.tokens.values(), key=lambda token: token.hash),
        [sorted(state.membership.removed.items()), sorted(state.membership.clients.items())],
        state.membership.trust,
        *sorted([name, msgspec.msgpack.encode(row)] for name, row in state.payloads.rows.items()),
        sorted((name, msgspec.msgpack.encode(paused)) for name, paused in state.paused_queues.items()),
        *[row for _, row in sorted(state.deadletters.letters.items())],
        state.deadletters.totals,
        *sorted([list(key), msgspec.msgpack.encode(row)] for key, row in state.usage.rows.items()),
        *sorted(state.access.tokens.values(), key=lambda token: token.id),
        sorted(state.access.quotas.items()),
        *[sorted(state.vault.of_tenant(tenant).items()) for tenant in state.vault.tenants()],
        [state.audit.number, state.audit.hash],
    ]
    return [msgspec.msgpack.encode(part) for part in parts]
