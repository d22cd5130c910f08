"""Connects breakpoints to the core."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from msgspec.structs import replace

from node.coordinator.leader.reads.wait_explainer import WaitExplainer, format_utc
from node.coordinator.leader.workers.task_builder import TaskDecorator
from node.coordinator.operations import StepWaitReason
from node.coordinator.run.extension_points import AttemptPause, TimerOwner
from node.coordinator.run.lifecycle.timeouts import resume_timeout
from node.coordinator.run.retries.in_doubt_writes import in_doubt_write
from node.coordinator.run.retries.retry_tracking import child_link
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import Command
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.execution import Attempt, Execution, Scope, Stage
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import paused_attempts_of, scopes_of
from node.coordinator.state.state import ExecutionIndex, State
from node.coordinator.state.timers import TimerSet
from node.features.debugging.breakpoints.pausing import (
    BREAKPOINT_TIMER,
    continue_from_breakpoint,
    end_breakpoint,
    hit_breakpoint,
    park_at_breakpoint,
    pausable_steps,
    timer_of,
)
from node.features.debugging.breakpoints.state import RecordBreakpointProblem
from node.features.debugging.breakpoints.table import BREAKPOINTS, Breakpoints
from node.features.debugging.breakpoints.tasks import with_breakpoints
from node.language.messages import BREAKPOINT, Task, Wait

_PROBLEM_CHARS_MAX: Final = 500


class BreakpointTasks(TaskDecorator):
    """Sends breakpoints to runners, and records the errors that runners report for their conditions."""

    table = BREAKPOINTS.name

    def decorate(self, task: Task, ready: ReadyAttempt, state: State, now: float) -> Task:
        return with_breakpoints(task, ready, state, now)

    def problem_commands(
        self, state: State, x: Execution, problems: Mapping[str, str], proposed: set[Any]
    ) -> Iterator[Command]:
        rows = BREAKPOINTS.of(state)
        for id, row in rows.of_workflow(x.tenant, x.workflow_id):
            key = x.tenant, id, row.created_at
            if id in problems and row.when and not row.problem and key not in proposed:
                proposed -= {each for each in proposed if each[:2] not in rows}
                proposed.add(key)
                yield RecordBreakpointProblem(
                    x.tenant, id, f"in execution {x.id}: {problems[id]}"[:_PROBLEM_CHARS_MAX]
                )


class BreakpointPause(AttemptPause):
    """Pauses the steps before which a runner has found a breakpoint's condition to be true."""

    wait_kind = BREAKPOINT
    stage = Stage.BREAKPOINT

    def report_problem(self, program: Program, attempt: Attempt, wait: Wait) -> str | None:
        if wait.step not in pausable_steps(program, attempt):
            return "the runner stopped at a breakpoint before a step that is past it"
        return None

    def reported(
        self, t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, wait: Wait
    ) -> None:
        hit_breakpoint(t, x, program, scope, attempt, wait)

    def restore(
        self,
        t: Transition,
        x: Execution,
        program: Program,
        scope: Scope,
        attempt: Attempt,
        step: str,
        by: tuple[str, ...],
    ) -> None:
        until = max(BREAKPOINTS.of(t.state)[x.tenant, id].expires_at for id in by)
        park_at_breakpoint(t, x, program, scope, attempt, step, by, until)

    def skip(
        self,
        t: Transition,
        x: Execution,
        program: Program,
        scope: Scope,
        attempt: Attempt,
        result: bytes,
        details: dict[str, Any],
    ) -> None:
        continue_from_breakpoint(t, x, program, scope, attempt, details, result=result)

    def ended(self, t: Transition, x: Execution, scope: Scope, attempt: Attempt) -> None:
        """Remove a paused attempt from its breakpoints, whether it continues or ends."""
        assert attempt.stop is not None, "it is held"
        BREAKPOINTS.of(t.state).remove_paused(x.tenant, attempt.stop.by, x.id, (attempt.segment, scope.path))
        attempt.stop = replace(attempt.stop, by=())
        resume_timeout(t, x)

    def suspends_timeout(self, state: State, x: Execution) -> bool:
        return x.id in BREAKPOINTS.of(state).paused_counts


class BreakpointExpiry(TimerOwner):
    """Ends each breakpoint when it expires."""

    segment = BREAKPOINT_TIMER

    def timers(self, state: State) -> list[TimerSet]:
        return [timer_of(key, row.expires_at) for key, row in BREAKPOINTS.of(state).items()]

    def tenant_of(self, id: str) -> str:
        return id.partition("/")[2]

    def fire(self, t: Transition, id: str) -> None:
        end_breakpoint(t, id)


class PausedAttemptIndex(ExecutionIndex):
    """Rebuilds and checks the index of paused attempts."""

    def add_loaded(self, state: State, x: Execution) -> None:
        for scope, attempt, stop in paused_attempts_of(x):
            BREAKPOINTS.of(state).add_paused(x.tenant, stop.by, x.id, (attempt.segment, scope.path))

    def remove_loaded(self, state: State, x: Execution) -> None:
        for scope, attempt, stop in paused_attempts_of(x):
            BREAKPOINTS.of(state).remove_paused(x.tenant, stop.by, x.id, (attempt.segment, scope.path))

    def check_invariants(self, state: State) -> None:
        rebuilt = Breakpoints()
        for x in state.executions.awake.values():
            for scope in scopes_of(x):
                for segment, attempt in scope.attempts.items():
                    by = attempt.stop.by if attempt.stop is not None else ()
                    assert bool(by) == (attempt.stage == Stage.BREAKPOINT)
                    if by:
                        rebuilt.add_paused(x.tenant, by, x.id, (segment, scope.path))
        stored = BREAKPOINTS.of(state)
        assert (rebuilt.paused_attempts, rebuilt.paused_counts) == (
            stored.paused_attempts,
            stored.paused_counts,
        ), "what breakpoints hold is not what the stages say"


class BreakpointWaits(WaitExplainer):
    """Explains a step that is paused at breakpoints. It continues automatically when the last one expires."""

    def explain_attempt(
        self, state: State, x: Execution, program: Program, scope: Scope, attempt: Attempt
    ) -> StepWaitReason | None:
        stop, since = attempt.stop, attempt.since
        if stop is None or not stop.by:
            return None
        detail: dict[str, object] = {"breakpoint": stop.by[0], "breakpoints": list(stop.by)}
        # Clients show these two fields before an edited input changes the key or replaces the child.
        if in_doubt_write(x, program, scope, attempt.segment) is not None:
            detail["in_doubt"] = True
        if (link := child_link(x, program, attempt.segment, scope.path)) is not None:
            detail["child"] = link.execution_id
        until = max(BREAKPOINTS.of(state)[x.tenant, id].expires_at for id in stop.by)
        return StepWaitReason(
            step=stop.step,
            path=scope.path,
            code="breakpoint",
            text=f"is paused at a breakpoint, since {format_utc(since)}, until {format_utc(until)}",
            since=since,
            until=until,
            to_change=f"thaiyyal-node debug inspect {x.id}",
            detail=detail,
        )

    def stall_of(self, x: Execution, attempt: Attempt | None) -> str:
        is_paused = attempt is not None and attempt.stage == Stage.BREAKPOINT
        return "is paused at a breakpoint" if is_paused else ""
