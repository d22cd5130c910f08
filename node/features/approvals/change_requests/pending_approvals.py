"""Finds, on the leader, the approval steps that are waiting for a caller."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from operator import itemgetter
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import Caller
from node.authorization.permissions import Permission
from node.coordinator.leader.chunked_scan import scan_lazily
from node.coordinator.leader.operations.approvals import may_eventually, may_reply
from node.coordinator.run.approvals.approval_quorum import votes_missing
from node.coordinator.run.approvals.approval_requests import approval_request_of
from node.coordinator.run.approvals.decisions import APPROVAL, has_delegated
from node.coordinator.run.encoded_values import NIL
from node.coordinator.state.executions.approval_request import WAITING, ApprovalRequest
from node.coordinator.state.executions.execution import Attempt, Execution, Scope, Stage
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scopes_of
from node.errors import Conflict, RequestInvalid
from node.values.fields import Value

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_SCAN_SLICE: Final = 1000
"""The executions scanned between yields to the event loop, so that a long scan does not block other work."""

ApprovalPosition = tuple[int, tuple[int, ...], str]
"""The place of an approval in the list: its execution's number, its loop path and its step."""


class PendingApprovalView(Struct, frozen=True, array_like=True):
    """An approval request in a list. In a loop, there is one for each `path`.

    `until` is 0 if there is no deadline. With several approvers, `agreed` lists those who have approved, and `missing`
    is how many more are needed. `may_reply` means that an approver asked the caller for information.
    """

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
    execution_number: int = 0
    is_call: bool = False
    requested_by: tuple[str, ...] = ()
    trigger: str = ""
    status: str = WAITING

    @property
    def position(self) -> ApprovalPosition:
        """The place of this approval in the list."""
        return self.execution_number, self.path, self.step


async def pending_approvals_for(
    leader: Coordinator, caller: Caller, limit: int, after: ApprovalPosition | None = None
) -> list[PendingApprovalView]:
    """Return the approvals that wait for the caller, newest execution first, and then by loop path and step.

    Deciding an approval requires permission to send signals to its execution.
    """
    found: list[PendingApprovalView] = []
    executions = leader.state.executions.select(
        lambda group: group.has_approval and group.tenant == caller.tenant,
        beyond=after[0] + 1 if after else 0,
        newest_first=True,
    )
    async for x in scan_lazily(executions):
        if x.tenant != caller.tenant or not x.parked:
            continue
        waiting = sorted(waiting_approvals(leader, x), key=itemgetter(0))
        if after and x.number == after[0]:
            waiting = [each for each in waiting if each[0] > after]
        for count, (_, scope, attempt) in enumerate(waiting, 1):
            view = await open_approval_view(leader, caller, x, scope, attempt)
            found += [view] if view is not None and (view.may_answer or view.may_reply) else []
            if len(found) >= limit:
                return found
            if count % _SCAN_SLICE == 0:
                await asyncio.sleep(0)
    return found


async def open_approval_view(
    leader: Coordinator, caller: Caller, x: Execution, scope: Scope, attempt: Attempt
) -> PendingApprovalView | None:
    """Return the view of an approval, or None if it has closed. A caller who has delegated it need not decide it."""
    each = leader.signal_steps.awaited_by(x, attempt)
    if each is None or x.status or attempt.stage != Stage.SIGNAL:
        return None
    approval, program = approval_request_of(scope, attempt), leader.state.definitions[x.plan].program
    can_decide = may_eventually(leader, caller, Permission.OPERATE, x) and not has_delegated(
        approval, caller.subject
    )
    try:
        if can_decide:
            await leader.approvers.check_approver(x, each, attempt, is_placed=False)
    except Conflict, RequestInvalid:
        can_decide = False
    return replace(
        approval_view(x, program, approval),
        agreed=tuple(one.by for one in attempt.decided or ()),
        missing=votes_missing(each.deciders, attempt) if each.deciders is not None else 1,
        may_answer=can_decide,
        may_reply=may_reply(leader, caller, x, approval),
    )


def approval_view(x: Execution, program: Program, approval: ApprovalRequest) -> PendingApprovalView:
    """Return the view of an approval that needs nothing from the caller."""
    step = program.first_steps[approval.segment]
    return PendingApprovalView(
        x.id,
        x.workflow_id,
        step,
        approval.signal,
        approval.since,
        approval.until,
        missing=0,
        path=approval.path,
        title=(approval.ask.title if approval.ask is not None else None) or NIL,
        may_answer=False,
        execution_number=x.number,
        is_call=step in program.call_segments,
        requested_by=x.started_by or (),
        trigger=x.starter.name if x.starter is not None else "",
        status=approval.status,
    )


def waiting_approvals(leader: Coordinator, x: Execution) -> Iterator[tuple[ApprovalPosition, Scope, Attempt]]:
    """Yield the approval attempts of an execution that are currently waiting."""
    if x.status or x.ending:
        return
    program = leader.state.definitions[x.plan].program
    if APPROVAL not in program.plan.step_types:
        return
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            step = program.segments[attempt.segment].steps[0]
            if attempt.stage == Stage.SIGNAL and program.plan.step_types[step] == APPROVAL:
                yield (x.number, scope.path, program.plan.step_ids[step]), scope, attempt
