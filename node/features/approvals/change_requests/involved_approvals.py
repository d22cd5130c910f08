"""Finds, on the leader, the open and closed approval steps that a caller has requested or is an approver of."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.authorization.caller import Caller, acting_as
from node.authorization.permissions import Permission
from node.coordinator.leader.chunked_scan import scan_lazily
from node.coordinator.leader.operations.approvals import is_initiator, may_eventually
from node.coordinator.leader.security.authorizer import workflow_of
from node.coordinator.run.approvals.approval_requests import approval_request_of
from node.coordinator.run.approvals.decisions import (
    APPROVAL,
    SignalStep,
    current_approvers,
    may_decide,
    signal_steps_in,
)
from node.coordinator.state.executions.approval_request import ApprovalRequest
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.program import Program
from node.coordinator.state.store.history import NUMBER_MAX, HistoryFilter
from node.errors import NotFound
from node.features.approvals.change_requests.pending_approvals import (
    ApprovalPosition,
    PendingApprovalView,
    approval_view,
    open_approval_view,
    waiting_approvals,
)

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

executions_max: Final = 200
"""The executions with approval steps that are read for one page."""


class InvolvedApprovals(Struct, frozen=True, array_like=True):
    """A page of approvals, and the position after which the next one starts. Even an empty page can have a position."""

    approvals: list[PendingApprovalView]
    after: ApprovalPosition | None


class InvolvedApprovalSearch:
    """The search for one page, newest execution first, and then by loop path and step."""

    def __init__(self, leader: Coordinator, caller: Caller, *, include_closed: bool) -> None:
        self._leader = leader
        self._caller = caller
        self._include_closed = include_closed
        self._plans: dict[bytes, tuple[Program, Mapping[int, SignalStep]]] = {}

    async def page(self, limit: int, after: ApprovalPosition | None) -> InvolvedApprovals:
        """Return up to `limit` approvals that follow the position."""
        ids, next_below = await self._executions(after[0] + 1 if after else NUMBER_MAX)
        found: list[PendingApprovalView] = []
        for id in ids:
            async for view in self._approvals_of(id, after):
                if len(found) == limit:
                    return InvolvedApprovals(found, found[-1].position)
                found.append(view)
        return InvolvedApprovals(found, (next_below - 1, (), "") if next_below else None)

    async def _executions(self, below: int) -> tuple[list[str], int]:
        """Return the IDs of executions that may have approvals, and the number below which to continue, or 0."""
        tenant = self._caller.tenant
        if self._include_closed:
            criteria = HistoryFilter(tenant=tenant, step_type=APPROVAL)
            items, below = await self._leader.executions.search(criteria, below=below, limit=executions_max)
            return [each.id for each in items], below
        ids = []
        live = self._leader.state.executions.select(
            lambda group: group.has_approval and group.tenant == tenant, beyond=below, newest_first=True
        )
        async for x in scan_lazily(live):
            if x.tenant == tenant and x.parked and any(waiting_approvals(self._leader, x)):
                ids.append(x.id)
                if len(ids) == executions_max:
                    return ids, x.number
        return ids, 0

    async def _approvals_of(
        self, id: str, after: ApprovalPosition | None
    ) -> AsyncIterator[PendingApprovalView]:
        """Yield the latest round of each approval of an execution, if the caller is involved in it."""
        try:
            x, program, steps = await self._read(id)
        except NotFound:  # Retention has deleted it in the meantime.
            return
        waiting = {
            position: (scope, attempt) for position, scope, attempt in waiting_approvals(self._leader, x)
        }
        closed = {
            (x.number, each.path, program.first_steps[each.segment]): each
            for each in (x.closed or () if self._include_closed else ())
        }
        async for position in scan_lazily(iter(sorted(waiting.keys() | closed.keys()))):
            if after and x.number == after[0] and position <= after:
                continue
            if position in waiting:
                scope, attempt = waiting[position]
                approval, computed = approval_request_of(scope, attempt), attempt.approvers
                view = await open_approval_view(self._leader, self._caller, x, scope, attempt)
            else:
                approval = closed[position]
                view, computed = approval_view(x, program, approval), approval.approvers
            step = steps.get(approval.segment)
            if view and step and (view.may_reply or await self._is_involved(x, step, approval, computed)):
                yield view

    async def _read(self, id: str) -> tuple[Execution, Program, Mapping[int, SignalStep]]:
        """Return an execution, its program, and its signal steps by segment. An approver needs no read permission."""
        with acting_as(None):
            x, plan = await self._leader.executions.live_or_ended(id)
            hash = x.plan
            if hash not in self._plans:
                program = Program(plan)
                steps = self._leader.signal_steps.awaited(hash) or signal_steps_in(
                    program, await self._leader.definitions.fetch_plan(hash)
                )
                self._plans[hash] = program, {each.segment: each for each in steps or ()}
        return x, *self._plans[hash]

    async def _is_involved(
        self, x: Execution, step: SignalStep, approval: ApprovalRequest, computed: bytes | None
    ) -> bool:
        leader, caller = self._leader, self._caller
        if is_initiator(x, caller) and leader.authorizer.may_read(workflow_of(x.workflow_id)):
            return True
        if not may_eventually(leader, caller, Permission.OPERATE, x):
            return False
        approvers = current_approvers(step, computed, approval)
        return may_decide(await leader.signal_cipher.decrypt_approvers(x, approvers), caller)
