"""Leader queries about the execution that a signed link points to."""

from __future__ import annotations

from bisect import bisect_left
from typing import TYPE_CHECKING, Literal

from msgspec import Struct

from node.cluster.rpc.queries import Query
from node.coordinator.leader.operations.callbacks import is_callback, is_callback_open, payload_type_name
from node.coordinator.run.approvals.decisions import (
    APPROVAL,
    has_ended_round,
    may_still_wait,
    may_still_wait_in,
    waiting_for,
)
from node.coordinator.state.executions.call_history import CallHistory
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.scopes import scope_at
from node.errors import NotFound

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

AcceptedInput = Literal["value", "decision", "login", "nothing"]


class SignedLinkTarget(Struct, frozen=True, array_like=True):
    """The state of a signed link's target.

    `takes` says what it accepts: any value, an approval decision, a decision only after a login, or nothing any more.
    """

    tenant: str
    takes: AcceptedInput
    is_marked: bool = False
    type_name: str = ""  # See `payload_type_name`.


class FindLinkTenant(Query[str], frozen=True):
    """Returns the tenant of an execution that this partition stores, or ""."""

    method = "engine.link_tenant"
    allowed_callers = "any node"
    is_cross_region = True
    execution_id: str

    async def execute(self, leader: Coordinator) -> str:
        try:
            return (await leader.executions.live_or_ended(self.execution_id))[0].tenant
        except NotFound:
            return ""


class FindLinkedCall(Query[tuple[int, ...] | None], frozen=True):
    """Returns the path of the approval that a function's call has linked to. See `linked_call`. Raises NotFound."""

    method = "engine.linked_call"
    allowed_callers = "any node"
    execution_id: str
    step: str
    created_by: int

    async def execute(self, leader: Coordinator) -> tuple[int, ...] | None:
        history = (await leader.executions.live_or_ended(self.execution_id))[0].calls
        return None if history is None else linked_call(history, self.step, self.created_by)


def linked_call(history: CallHistory, step: str, created_by: int) -> tuple[int, ...] | None:
    """Return the path of the call of the approval `step` that a link is for, or () if that call is still to come.

    A round lasts until a call of the approval ends. A link is for the approval of its own round. The result is None if
    that round has several approvals or several such links, because the link could then open someone else's approval.
    """
    calls = history.calls
    if created_by >= len(calls):  # A retry has rewound the history.
        return None
    ends = [
        at for at, event in enumerate(history.events) if event.call >= 0 and calls[event.call].step == step
    ]
    own = bisect_left(ends, calls[created_by].after)
    in_round = [number for number, call in enumerate(calls) if bisect_left(ends, call.after) == own]
    approvals = tuple(number for number in in_round if calls[number].step == step)
    links = sum(calls[number].step == calls[created_by].step for number in in_round)
    return approvals if links == 1 and (len(approvals) == 1 or (not approvals and own == len(ends))) else None


class GetSignalLinkTarget(Query[SignedLinkTarget], frozen=True):
    """Returns the target of a signal link, for a node that has verified the link. Raises NotFound."""

    method = "engine.linked"
    allowed_callers = "any node"
    execution_id: str
    signal: str
    path: tuple[int, ...] | None = None  # the loop path, if the link is bound to one round of an approval

    async def execute(self, leader: Coordinator) -> SignedLinkTarget:
        x, _ = await leader.executions.live_or_ended(self.execution_id)
        return SignedLinkTarget(
            x.tenant,
            "nothing" if x.status else _accepted_input(leader, x, self.signal, self.path),
            bool(x.key_rows),
            payload_type_name(x, self.signal),
        )


class GetApprovalLinkTarget(Query[SignedLinkTarget], frozen=True):
    """Returns the target of an approval link. It takes a `decision` while the step may still open at this path."""

    method = "engine.asker"
    allowed_callers = "any node"
    execution_id: str
    step: str
    path: tuple[int, ...] = ()

    async def execute(self, leader: Coordinator) -> SignedLinkTarget:
        x, _ = await leader.executions.live_or_ended(self.execution_id)
        each = next((one for one in leader.signal_steps.awaited(x.plan) or () if one.step == self.step), None)
        if x.status or x.ending or each is None:
            return SignedLinkTarget(x.tenant, "nothing", bool(x.key_rows))
        program = leader.state.definitions[x.plan].program
        # the link was created in this scope, so None means that it ended
        scope = scope_at(x, program, each.segment, self.path)
        may_open = scope is not None and may_still_wait_in(scope, program, each.segment)
        if x.calls is not None and not self.path:  # The function has not called it yet.
            may_open = may_still_wait(x, program, each.segment)
        return SignedLinkTarget(x.tenant, "decision" if may_open else "nothing", bool(x.key_rows))


def _accepted_input(
    leader: Coordinator, x: Execution, signal: str, path: tuple[int, ...] | None
) -> AcceptedInput:
    """Return what a signal link accepts, based on the waiting steps, or else on those that may still wait.

    Computed approvers are unknown until the approval opens. Until then, the link accepts a decision.
    """
    program = leader.state.definitions[x.plan].program
    if is_callback(program, signal):
        return "value" if is_callback_open(x, program, signal) else "nothing"
    awaited = leader.signal_steps.awaited(x.plan) or ()
    form_segments = {each.segment for each in awaited if each.asks is not None}  # these have their own links
    found: list[bool | None] = []  # for each step, whether it needs a login; None if it is not an approval

    def needs_path(segment: int) -> bool:
        return (
            path is None and bool(program.scope_of[segment]) and has_ended_round(x, program, segment, signal)
        )

    def may_wait(segment: int) -> bool:
        if path is None or (x.calls is not None and not path):
            return may_still_wait(x, program, segment)
        scope = scope_at(x, program, segment, path)
        return scope is not None and not x.ending and may_still_wait_in(scope, program, segment)

    for scope, attempt in waiting_for(x, signal):
        if path is not None and scope.path != path:
            continue
        step = program.segments[attempt.segment].steps[0]
        is_approval = program.plan.step_types[step] == APPROVAL
        is_plain = step not in program.plan.deciders and attempt.segment not in form_segments
        takes_login = (
            not is_plain or needs_path(attempt.segment) or bool(leader.signal_steps.approvers(x, attempt))
        )
        found.append(takes_login if is_approval else None)
    if not found:
        found = [
            bool(each.approvers or each.deciders or each.asks or needs_path(each.segment))
            if each.type == APPROVAL
            else None
            for each in awaited
            if each.may_wait_for(signal) and may_wait(each.segment)
        ]
    if not found:
        return "nothing"
    if None in found:
        return "value"
    return "decision" if False in found else "login"
