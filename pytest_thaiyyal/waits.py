"""Describes what an execution waits for, and addresses signals and decisions to its steps."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from typing import Any

from node.coordinator.leader.operations.decision_validation import check_decision
from node.coordinator.run import commands as c
from node.coordinator.run.approvals.approval_quorum import objection
from node.coordinator.run.approvals.decisions import (
    APPROVAL,
    current_approvers,
    names_of_login,
    signal_steps_in,
    waiting_attempt_key,
)
from node.coordinator.run.sagas.compensations import blocking_writes
from node.coordinator.state.executions.execution import Execution, Stage
from node.coordinator.state.executions.saga import PERSON
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.state import State
from node.errors import RequestInvalid
from node.language import codec
from node.language.v2.steps.code import FUNCTION_BUG, QUERY, UPDATE
from pytest_thaiyyal.mocks import fail


def waits_of(state: State, x: Execution) -> Iterator[str]:
    """Yield a description of each wait of a live execution, including those of its children."""
    program = state.definitions[x.plan].program
    if x.saga is not None and x.saga.waits_for == PERSON:
        for _, write in blocking_writes(x, program):
            yield f"a person to resolve the in-doubt write of step {write.step}"
    for dead in state.deadletters.of_execution(x.id):
        if dead.error.type == FUNCTION_BUG:
            yield f'a fix of the bug that has paused it ({dead.error.message}), as its policy on_bug is not "fail"'
        else:
            yield f"a redrive of step {dead.step}, which failed: {dead.error.message}"
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            step = program.segments[attempt.segment].steps[0]
            detail = (
                f" until {datetime.fromtimestamp(attempt.due, UTC):%Y-%m-%d %H:%M:%S}" if attempt.due else ""
            )
            if x.calls is not None and scope.body == program.call_body:
                detail = f" at {x.calls.calls[scope.path[0]].location}{detail}"
            if attempt.stage == Stage.SIGNAL:
                kind = "approval" if program.plan.step_types[step] == APPROVAL else "signal"
                yield f"the {kind} {(attempt.name or '').removeprefix(f'{APPROVAL}:')!r}{detail}"
            elif attempt.stage == Stage.CHILD and (child := state.executions.get(attempt.name or "")):
                yield from (
                    f"{each} in the child workflow {child.workflow_id}" for each in waits_of(state, child)
                )
            elif attempt.stage not in (Stage.LOOP, Stage.DEAD):
                names = program.first_steps if attempt.stage == Stage.TIMER else program.last_steps
                kinds: dict[int, str] = {Stage.TIMER: "the timer of ", Stage.BACKOFF: "a retry of "}
                yield f"{kinds.get(attempt.stage, '')}step {names[attempt.segment]}{detail}"
    for name, kind in program.plan.message_handlers.items() if x.mailbox and not x.paused else ():
        if kind != QUERY and x.mailbox and name not in x.mailbox.blocked:
            yield f"the {kind} {name!r}"


def is_paused_by_bug(state: State, x: Execution) -> bool:
    """Return whether a bug in its function has paused an execution."""
    return any(dead.error.type == FUNCTION_BUG for dead in state.deadletters.of_execution(x.id))


def waits_text(state: State, x: Execution) -> str:
    """Return the distinct waits of a live execution as one phrase."""
    return ", and for ".join(list(dict.fromkeys(waits_of(state, x)))[:20]) or "its start"


def signal_command(state: State, x: Execution, name: str, payload: bytes) -> c.Signal:
    """Return the command that sends a signal, or fail the test if no step could receive it."""
    __tracebackhide__ = True
    definition = state.definitions[x.plan]
    steps = signal_steps_in(definition.program, definition.payload) or ()
    segments = [
        each.segment for each in steps if each.type not in (APPROVAL, UPDATE) and each.may_wait_for(name)
    ]
    if not segments:
        fail(
            f"workflow {x.workflow_id} never waits for the signal {name!r}; it waits for {waits_text(state, x)}"
        )
    return c.Signal(x.id, name, payload, segments=segments)


def decision_command(
    state: State, x: Execution, name: str | None, by: str | None, fields: Mapping[str, Any]
) -> c.Signal:
    """Return the command that decides the first waiting approval, or fail the test if a node would refuse it."""
    __tracebackhide__ = True
    definition = state.definitions[x.plan]
    steps = {each.segment: each for each in signal_steps_in(definition.program, definition.payload) or ()}
    waiting = [
        (scope, attempt)
        for scope in scopes_of(x)
        for attempt in scope.attempts.values()
        if attempt.stage == Stage.SIGNAL
        and steps[attempt.segment].type == APPROVAL
        and (name is None or attempt.name in (name, f"{APPROVAL}:{name}"))
    ]
    if not waiting:
        wanted = "an approval" if name is None else f"the approval {name!r}"
        fail(f"workflow {x.workflow_id} does not wait for {wanted}; it waits for {waits_text(state, x)}")
    scope, attempt = waiting[0]
    step, signal = steps[attempt.segment], attempt.name or ""
    approvers = current_approvers(step, attempt.approvers, attempt.asked)
    voted = {each.by for each in attempt.decided or ()}
    by = by or next((each for each in approvers if each not in voted), f"approver{len(voted) + 1}")
    has_groups = any(each.startswith("group:") for each in approvers)  # A test has no group memberships.
    if approvers and not has_groups and names_of_login(by).isdisjoint(approvers):
        fail(f"{by} may not decide this approval; its approvers are {', '.join(approvers)}")
    if step.deciders is not None and (problem := objection(x, step.deciders, by, attempt)):
        fail(problem.text)
    payload = codec.encode({**fields, "by": by})
    try:
        check_decision(step, signal, payload)
    except RequestInvalid as error:
        fail(error.message)
    return c.Signal(x.id, signal, payload, by=by, to=waiting_attempt_key(scope, attempt))
