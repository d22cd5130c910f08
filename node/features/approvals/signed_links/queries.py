"""What is asked about an execution by whoever has an address of it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

from msgspec import Struct

from node.cluster.rpc.queries import Query
from node.coordinator.run.approvals.decisions import (
    APPROVAL,
    has_ended_round,
    may_still_wait,
    may_still_wait_in,
    waiting_for,
)
from node.coordinator.state.state import Execution, scope_at

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

AcceptedInput = Literal["value", "decision", "login", "nothing"]


class SignedLinkTarget(Struct, frozen=True, array_like=True):
    """`takes`: any value, a decision about an approval, one that takes a login, or nothing any more."""

    tenant: str
    takes: AcceptedInput
    is_marked: bool = False


class GetSignalLinkTarget(Query[SignedLinkTarget], frozen=True):
    """For the node itself, which has seen that the address is right. Raises NotFound."""

    method = "engine.linked"
    asked_by = "any node"
    execution_id: str
    signal: str
    path: tuple[int, ...] | None = None  # the loop path, if the link is bound to one round of an approval

    async def execute(self, leader: Coordinator) -> SignedLinkTarget:
        x, _ = await leader.live_or_ended(self.execution_id)
        return SignedLinkTarget(
            x.tenant,
            "nothing" if x.status else _accepted_input(leader, x, self.signal, self.path),
            bool(x.key_rows),
        )


class GetApprovalLinkTarget(Query[SignedLinkTarget], frozen=True):
    """The same for the link of a question: `decision` while its step may yet come to ask for this item."""

    method = "engine.asker"
    asked_by = "any node"
    execution_id: str
    step: str
    path: tuple[int, ...] = ()

    async def execute(self, leader: Coordinator) -> SignedLinkTarget:
        x, _ = await leader.live_or_ended(self.execution_id)
        each = next((one for one in leader.signals.awaited(x.plan) or () if one.step == self.step), None)
        if x.status or x.ending or each is None:
            return SignedLinkTarget(x.tenant, "nothing", bool(x.key_rows))
        program = leader.state.definitions[x.plan].program
        scope = scope_at(x, program, each.segment, self.path)  # its link was made in it: None is over
        may_open = scope is not None and may_still_wait_in(scope, program, each.segment)
        return SignedLinkTarget(x.tenant, "decision" if may_open else "nothing", bool(x.key_rows))


def _accepted_input(
    leader: Coordinator, x: Execution, signal: str, path: tuple[int, ...] | None
) -> AcceptedInput:
    """By the steps that wait now, else by those that may yet. Whom an approval names in the end, and whether nobody, is
    not known before it waits: until then it is a decision."""
    program = leader.state.definitions[x.plan].program
    awaited = leader.signals.awaited(x.plan) or ()
    form_segments = {
        each.segment for each in awaited if each.asks is not None
    }  # these have links of their own
    found: list[bool | None] = []  # of each approval whether it takes a login; None: no approval

    def needs_path(segment: int) -> bool:
        return (
            path is None and bool(program.scope_of[segment]) and has_ended_round(x, program, segment, signal)
        )

    def may_wait(segment: int) -> bool:
        if path is None:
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
            not is_plain or needs_path(attempt.segment) or bool(leader.signals.approvers(x, attempt))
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
