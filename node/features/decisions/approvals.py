"""Approvals of executions that wait for whoever asks, as the leader finds them."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.caller import Caller
from node.coordinator.leader.asking import may_ever, may_reply
from node.coordinator.run.asking import asked_of
from node.coordinator.run.counting import missing_of
from node.coordinator.run.decisions import APPROVAL, has_handed_on
from node.coordinator.run.values import NIL
from node.coordinator.state.state import Attempt, Execution, Scope, Stage, scopes_of
from node.errors import Conflict, RequestInvalid
from node.rights.permissions import Permission
from node.values.fields import Value

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_LOOK_SLICE: Final = 1000
"""Executions that are looked at in one turn of the loop: a long look must not hold up everybody else."""


class ApprovalView(Struct, frozen=True, array_like=True):
    """A question that an approval asks; in a loop one for each `path`. `until` 0: it has no time limit. `agreed`: who
    has, where several have to; `missing`: so many more. `may_reply`: whoever asks was asked back."""

    execution_id: str
    workflow_id: str
    step: str
    signal: str
    at: float
    until: float
    agreed: tuple[str, ...] = ()
    missing: int = 1
    path: tuple[int, ...] = ()
    title: Value = NIL
    may_answer: bool = True
    may_reply: bool = False


async def approvals_for(leader: Coordinator, caller: Caller, limit: int) -> list[ApprovalView]:
    """Those of the newest executions first. Whoever may not send signals to an execution decides nothing there."""
    found: list[ApprovalView] = []
    executions = list(leader.state.executions.values())
    for end in range(len(executions), 0, -_LOOK_SLICE):
        for x in reversed(executions[max(end - _LOOK_SLICE, 0) : end]):
            if x.tenant != caller.tenant or not x.parked:
                continue
            for count, (scope, attempt) in enumerate(list(_waiting(leader, x)), 1):
                view = await _open_to(leader, caller, x, scope, attempt)
                found += [view] if view is not None else []
                if len(found) >= limit:
                    return found
                if count % _LOOK_SLICE == 0:
                    await asyncio.sleep(0)
        await asyncio.sleep(0)
    return found


async def _open_to(
    leader: Coordinator, caller: Caller, x: Execution, scope: Scope, attempt: Attempt
) -> ApprovalView | None:
    """If it waits for this caller's answer or reply. What they have handed on does not."""
    each = leader.signalling.awaited_by(x, attempt)
    if each is None or x.status or attempt.stage != Stage.SIGNAL:
        return None
    asked = asked_of(scope, attempt)
    answers = may_ever(leader, caller, Permission.OPERATE, x) and not has_handed_on(asked, caller.subject)
    try:
        if answers:
            await leader.signalling.check_answerer(x, each, attempt, is_placed=False)
    except (Conflict, RequestInvalid):
        answers = False
    replies = may_reply(leader, caller, x, asked)
    if not answers and not replies:
        return None
    return ApprovalView(
        x.id,
        x.workflow_id,
        each.step,
        asked.signal,
        asked.since,
        asked.until,
        tuple(one.by for one in attempt.decided or ()),
        missing_of(each.deciders, attempt) if each.deciders is not None else 1,
        scope.path,
        (asked.ask.title if asked.ask is not None else None) or NIL,
        answers,
        replies,
    )


def _waiting(leader: Coordinator, x: Execution) -> Iterator[tuple[Scope, Attempt]]:
    """Approvals that wait now."""
    if x.status or x.ending:
        return
    program = leader.state.definitions[x.plan].program
    if APPROVAL not in program.plan.step_types:
        return
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            step = program.segments[attempt.segment].steps[0]
            if attempt.stage == Stage.SIGNAL and program.plan.step_types[step] == APPROVAL:
                yield scope, attempt
