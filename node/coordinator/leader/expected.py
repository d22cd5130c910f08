"""When something under way is expected to end, by its usual times. Every range holds 80 of 100, in cluster time.

Reads of an execution, schedules and budgets ask `Expectations.end_of`; drains and hedging ask `times_of` a task.
None of them waits, and each gets None where next to nothing is known. Starting and running an execution asks nothing.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

from node.coordinator.leader.tasks import task_for
from node.coordinator.leader.usual_times import Use, Usual, UsualTimes
from node.coordinator.state.effects import Ready
from node.coordinator.state.journal import Kind
from node.coordinator.state.program import Program
from node.coordinator.state.state import PHASE_MASK, Attempt, Execution, Phase, Scope, Stage, State, scopes_of
from node.predicting.left import Open, open_steps_max, time_left
from node.predicting.runs import runs_min
from node.predicting.steps import Times
from node.worker.usage import bytes_given

if TYPE_CHECKING:
    from node.coordinator.leader.leader import Leader

log = logging.getLogger(__name__)

_T = TypeVar("_T")

Range = tuple[float, float]
"""The earliest and the latest."""

YOUNG_S: Final = 0.5
"""Nothing is fetched for the sake of what is younger: it may well have ended before that is here."""
expectations_per_s_max: Final = 20
expectations_at_once_max: Final = 30
"""Expected ends that the leader works out, 2 to 6 ms each; further answers go without one."""
_OF_TIME: Final = 0.1
"""Where they take longer, as on a busy machine, it works out as many as take this part of its time."""
expected_tasks_max: Final = 200
"""Of a node that drains: with more, it is not told when it will be empty."""
_TOLD_MAX: Final = 1000
_STAYS: Final = 0.02
_STAYS_S: Final = (0.5, 10.0)
"""While nothing happens, a range is told again for this part of the time that is left; that there is none, of the time
that has passed."""
_FAR_S: Final = 10 * 366 * 86_400.0  # no history tells of what lies beyond
_TAIL: Final = 0.1
_TELLING_MIN: Final = 5  # attempts that took longer than one under way has so far
_HELD: Final = frozenset({Stage.HELD, Stage.DEAD, Stage.BREAKPOINT, Stage.BREAKER})
_TO_RUN: Final = frozenset({Stage.QUEUED, Stage.ACTIVE})


class _Told(NamedTuple):
    stands: object
    until: float
    end: Range | None


class Expectations:
    """Of one leader."""

    def __init__(self, leader: Leader) -> None:
        self._leader = leader
        self.usual = UsualTimes(lambda: leader.cluster_time)
        self._told: dict[str, _Told] = {}
        self._saved = float(expectations_at_once_max)
        self._saved_at = 0.0
        self.has_rules = _has_none
        """Of a tenant: then one who may read a workflow need not know the times of others."""

    def end_of(self, x: Execution, wall: float) -> Range | None:
        """None also for one that has ended, is ending, or is held until somebody acts. `wall`: the time of day."""
        leader = self._leader
        if x.status or not leader.is_leading or _is_stopped(x):
            return None
        now, state = leader.cluster_time, leader.state
        usual = self.usual.of(x, fetch=now - x.created_at >= YOUNG_S)
        if usual is None or usual.executions < runs_min:
            return None

        def work() -> Range | None:
            program = state.definitions[x.plan].program
            return None if is_held(state, x) else expected_end(x, program, usual, now=now, wall=wall)

        stands = x.number, len(x.journal), len(state.paused_queues)
        return self._tell(x.id, stands, work, age_s=now - x.created_at)

    def times_of(self, ready: Ready, *, fetch: bool = True, by_size: bool = True) -> Times | None:
        """Of its task in a runner: with an input of about that size, else of its step. Never those of other steps."""
        usual = self.usual.of(ready.execution, Use.STEPS, fetch=fetch)
        if usual is None:
            return None
        step = ready.program.last_steps[ready.attempt.segment]
        return usual.tasks.times(
            step, "", _size_of(ready) if by_size and step in usual.tasks.by_size else None
        )

    def longer_than(self, x: Execution, scope: Scope, attempt: Attempt) -> tuple[float, Times] | None:
        """The share of earlier ones that were over sooner than this, which runs or waits for a signal or a child. The
        times may be those of its type, and then have to be told as that."""
        return _or_none(lambda: self._longer_than(x, scope, attempt))

    def _longer_than(self, x: Execution, scope: Scope, attempt: Attempt) -> tuple[float, Times] | None:
        leader = self._leader
        program = leader.state.definitions[x.plan].program
        ready = Ready(x, scope, attempt, attempt.number, program)
        runs = attempt.stage in _TO_RUN
        open_s = self.ran_s(ready) if runs else leader.cluster_time - attempt.since
        usual = None if open_s < YOUNG_S else self.usual.of(x, Use.TYPES if runs else Use.RUNS)
        if usual is None:
            return None
        step, type = program.last_steps[attempt.segment], program.last_types[attempt.segment]
        times = self.times_of(ready) if runs else usual.waits.times(step)
        if times is None and runs and len(program.segments[attempt.segment].steps) == 1:
            times = usual.tasks.times(step, type)
            if times is None and not self.has_rules(x.tenant):
                times = usual.types.times(step, type)
        return None if times is None else (times.longer_than(open_s), times)

    def empty_at(self, worker_id: str, *, by: float | None = None) -> Range | None:
        """When the last of the tasks that a worker has will have ended. `by`: it is taken away then."""
        worker = self._leader.scheduler.workers.get(worker_id)
        if worker is None or len(worker.running) > expected_tasks_max:
            return None

        def work() -> Range | None:
            tasks = [(self.times_of(ready), self.ran_s(ready)) for ready in worker.running.values()]
            known = [(times, ran_s) for times, ran_s in tasks if times is not None]
            left = last_of(known) if known and len(known) == len(tasks) else None
            now = self._leader.cluster_time
            limit = math.inf if by is None or by < now else by
            return None if left is None else (min(now + left[0], limit), min(now + left[1], limit))

        return self._tell(f"worker {worker_id}", (len(worker.running), by, self.usual.bytes), work, age_s=0.0)

    def ran_s(self, ready: Ready) -> float:
        """At most. Of what another leader has handed out it is only known since when it is ready."""
        leader, attempt = self._leader, ready.attempt
        key = (ready.execution.id, attempt.segment, ready.scope.path, attempt.number)
        worker = leader.scheduler.worker_of(key)
        handed = worker.handed.get(key) if worker is not None else None
        return leader.loop_time - handed[0] if handed is not None else leader.cluster_time - attempt.since

    def _tell(
        self, of: str, stands: object, work: Callable[[], Range | None], *, age_s: float
    ) -> Range | None:
        """What was told a moment ago, if it `stands` as then; else `work`, if readers have any of their share left."""
        now, told = self._leader.cluster_time, self._told.get(of)
        if told is not None and told.stands == stands and now < told.until:
            return told.end
        if not self._may_work(now):
            return None
        end = _or_none(work)
        self._saved -= max(1.0, (self._leader.cluster_time - now) * expectations_per_s_max / _OF_TIME)
        stays_s = min(max((age_s if end is None else end[1] - now) * _STAYS, _STAYS_S[0]), _STAYS_S[1])
        self._told.pop(of, None)
        self._told[of] = _Told(stands, now + stays_s, end)
        if len(self._told) > _TOLD_MAX:
            del self._told[next(iter(self._told))]
        return end

    def _may_work(self, now: float) -> bool:
        earned = max(now - self._saved_at, 0.0) * expectations_per_s_max
        self._saved, self._saved_at = min(self._saved + earned, expectations_at_once_max), now
        return self._saved >= 1


def _or_none(work: Callable[[], _T | None]) -> _T | None:
    """A read is worth more than its prediction."""
    try:
        return work()
    except Exception:
        about = {"event": "coordinator.end_unknown"}
        log.exception("a prediction cannot be worked out, by a fault of ours", extra=about)
        return None


def _is_stopped(x: Execution) -> bool:
    return x.paused is not None or bool(x.gate or x.is_migrating or x.ending)


def is_held(state: State, x: Execution) -> bool:
    """How long it takes is up to somebody, or to something that no history tells of; the same for its children."""
    if _is_stopped(x):
        return True
    queues = state.definitions[x.plan].program.queues
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            stage = attempt.stage
            if stage in _HELD or (stage in _TO_RUN and queues[attempt.segment] in state.paused_queues):
                return True
            child = state.executions.get(attempt.name or "") if stage == Stage.CHILD else None
            if child is not None and not child.gate and not child.ending and is_held(state, child):
                return True
    return False


def expected_end(x: Execution, program: Program, usual: Usual, *, now: float, wall: float) -> Range | None:
    """Pure. By the steps that are open, and for how long, and by those that have ended."""
    began_at, turns = _turns_of(x)
    open, least_s = [], 0.0
    for attempt in sorted(x.attempts.values(), key=lambda each: turns.get(each.segment, now))[
        :open_steps_max
    ]:
        each = _open(x, program, attempt, now - turns.get(attempt.segment, attempt.since))
        due_s = attempt.due - (wall if attempt.wall else now)
        if attempt.stage in (Stage.TIMER, Stage.BACKOFF, Stage.RATE):
            least_s = max(least_s, due_s)
        open.append(each._replace(due_s=due_s) if attempt.stage == Stage.TIMER else each)
    done = [
        program.last_steps[segment]
        for segment in turns
        if x.phases[program.local[segment]] & PHASE_MASK in (Phase.DONE, Phase.FAILED)
    ]
    left = time_left(usual.runs, now - began_at, open, done)
    if left is None or not least_s <= left.high_s < _FAR_S:
        return None
    limit = max(x.deadline, now) if x.deadline else math.inf
    return min(now + max(left.low_s, least_s), limit), min(now + left.high_s, limit)


def last_of(tasks: Sequence[tuple[Times, float]]) -> Range | None:
    """Pure. Seconds until all have ended, of (usual times, how long it has run). None: hardly any took as long as one
    of them has."""
    behind = [times.longer_than(ran_s) for times, ran_s in tasks]
    if any((1 - share) * times.count < _TELLING_MIN for (times, _), share in zip(tasks, behind, strict=True)):
        return None

    def all_ended(after_s: float) -> float:
        return math.prod(
            (times.longer_than(ran_s + after_s) - share) / (times.longer_than(math.inf) - share)
            for (times, ran_s), share in zip(tasks, behind, strict=True)
        )

    def after(chance: float) -> float:
        low_s, high_s = 0.0, max(times.quantile_s(1.0) - ran_s for times, ran_s in tasks)
        for _ in range(16):
            middle_s = (low_s + high_s) / 2
            low_s, high_s = (middle_s, high_s) if all_ended(middle_s) < chance else (low_s, middle_s)
        return high_s

    return after(_TAIL), after(1 - _TAIL)


def _turns_of(x: Execution) -> tuple[float, dict[int, float]]:
    """When it was accepted, or brought back by a retry; and when each task outside of loops had its first turn."""
    began_at, turns = x.created_at, dict[int, float]()
    for entry in [entry for entry in x.journal if not entry.path]:
        if entry.kind == Kind.FINISHED:
            began_at = math.inf
            turns = {segment: at for segment, at in turns.items() if segment not in x.attempts}
        elif entry.kind == Kind.SCHEDULED and entry.segment >= 0:
            began_at = min(began_at, entry.at)
            turns.setdefault(entry.segment, max(entry.at, x.created_at))
    return max(began_at, x.created_at) if began_at < math.inf else x.created_at, turns


def _open(x: Execution, program: Program, attempt: Attempt, for_s: float) -> Open:
    step, loop = program.last_steps[attempt.segment], attempt.loop
    if loop is not None and not is_open_ended(program, attempt.segment):
        return Open(step, for_s, len(loop.items), loop.done, loop.max_concurrency or len(loop.items))
    if attempt.stage in _TO_RUN and attempt.resume is None and program.segments[attempt.segment].body is None:
        return Open(step, for_s, _size_of(Ready(x, x, attempt, attempt.number, program)))
    return Open(step, for_s)


def is_open_ended(program: Program, segment: int) -> bool:
    """A loop of which nobody knows beforehand how many rounds it has."""
    return program.plan.step_types[program.segments[segment].steps[0]] == "while_loop"


def _size_of(ready: Ready) -> int:
    return bytes_given(task_for(ready, None))


def _has_none(tenant: str) -> bool:
    return False
