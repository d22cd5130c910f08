"""Approvals of executions that wait for whoever asks, as the leader finds them."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.authorization.permissions import Permission
from node.caller import Caller
from node.coordinator.leader.operations.approvals import may_eventually, may_reply
from node.coordinator.run.approvals.approval_quorum import votes_missing
from node.coordinator.run.approvals.approval_requests import approval_request_of
from node.coordinator.run.approvals.decisions import APPROVAL, has_delegated
from node.coordinator.run.encoded_values import NIL
from node.coordinator.state.state import Attempt, Execution, Scope, Stage, scopes_of
from node.errors import Conflict, RequestInvalid
from node.values.fields import Value

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_SCAN_SLICE: Final = 1000
"""Executions that are looked at in one turn of the loop: a long look must not hold up everybody else."""


class PendingApprovalView(Struct, frozen=True, array_like=True):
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


async def pending_approvals_for(leader: Coordinator, caller: Caller, limit: int) -> list[PendingApprovalView]:
    """Those of the newest executions first. Whoever may not send signals to an execution decides nothing there."""
    found: list[PendingApprovalView] = []
    executions = list(leader.state.executions.values())
    for end in range(len(executions), 0, -_SCAN_SLICE):
        for x in reversed(executions[max(end - _SCAN_SLICE, 0) : end]):
            if x.tenant != caller.tenant or not x.parked:
                continue
            for count, (scope, attempt) in enumerate(list(_waiting_approvals(leader, x)), 1):
                view = await _view_if_pending_for(leader, caller, x, scope, attempt)
                found += [view] if view is not None else []
                if len(found) >= limit:
                    return found
                if count % _SCAN_SLICE == 0:
                    await asyncio.sleep(0)
        await asyncio.sleep(0)
    return found


async def _view_if_pending_for(
    leader: Coordinator, caller: Caller, x: Execution, scope: Scope, attempt: Attempt
) -> PendingApprovalView | None:
    """If it waits for this caller's answer or reply. What they have handed on does not."""
    each = leader.signals.awaited_by(x, attempt)
    if each is None or x.status or attempt.stage != Stage.SIGNAL:
        return None
    approval = approval_request_of(scope, attempt)
    can_decide = may_eventually(leader, caller, Permission.OPERATE, x) and not has_delegated(
        approval, caller.subject
    )
    try:
        if can_decide:
            await leader.signals.check_approver(x, each, attempt, is_placed=False)
    except (Conflict, RequestInvalid):
        can_decide = False
    can_reply = may_reply(leader, caller, x, approval)
    if not can_decide and not can_reply:
        return None
    return PendingApprovalView(
        x.id,
        x.workflow_id,
        each.step,
        approval.signal,
        approval.since,
        approval.until,
        tuple(one.by for one in attempt.decided or ()),
        votes_missing(each.deciders, attempt) if each.deciders is not None else 1,
        scope.path,
        (approval.ask.title if approval.ask is not None else None) or NIL,
        can_decide,
        can_reply,
    )


def _waiting_approvals(leader: Coordinator, x: Execution) -> Iterator[tuple[Scope, Attempt]]:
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
