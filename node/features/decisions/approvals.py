"""Approvals of executions that wait for whoever asks, as the leader finds them."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.caller import Caller
from node.coordinator.leader.rights import workflow_of
from node.coordinator.run.counting import deciders_of, objection
from node.coordinator.run.decisions import APPROVAL, may_decide
from node.coordinator.state.state import Attempt, Execution, Stage, scopes_of
from node.rights.permissions import Permission

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_LOOK_SLICE: Final = 1000
"""Executions that are looked at in one turn of the loop: a long look must not hold up everybody else."""


class ApprovalView(Struct, frozen=True, array_like=True):
    """A signal that an approval waits for; in a loop there may be several, and the first one gets it. `until` 0: it has
    no time limit. `agreed`: who has, where several have to; `missing`: so many more."""

    execution_id: str
    workflow_id: str
    step: str
    signal: str
    at: float
    until: float
    agreed: tuple[str, ...] = ()
    missing: int = 1


async def approvals_for(leader: Coordinator, caller: Caller, limit: int) -> list[ApprovalView]:
    """Those of the newest executions first. Whoever may not send signals to an execution decides nothing there."""
    sight = leader.rights.sight(caller)

    def may_signal(workflow_id: str) -> bool:
        verdict = sight.verdict(Permission.OPERATE, workflow_of(workflow_id))
        return verdict.answer != "no" or verdict.max_age_s is not None

    found: list[ApprovalView] = []
    executions = list(leader.state.executions.values())
    for end in range(len(executions), 0, -_LOOK_SLICE):
        for x in reversed(executions[max(end - _LOOK_SLICE, 0) : end]):
            if x.tenant != caller.tenant or not x.parked or not may_signal(x.workflow_id):
                continue
            found += await _open_to(leader, caller, x)
            if len(found) >= limit:
                return found[:limit]
        await asyncio.sleep(0)
    return found


async def _open_to(leader: Coordinator, caller: Caller, x: Execution) -> list[ApprovalView]:
    """One for each signal that this caller may decide something by."""
    found: dict[str, ApprovalView] = {}
    for step, attempt in list(_waiting(leader, x)):
        name = attempt.name or ""
        agreed = tuple(each.by for each in attempt.decided or ())
        deciders = deciders_of(leader.state.definitions[x.plan].program, attempt)
        if name in found or (deciders is not None and objection(x, deciders, caller.subject, agreed)):
            continue
        if await _is_for(leader, caller, x, attempt, is_counted=deciders is not None):
            missing = deciders.needed - len(agreed) if deciders is not None else 1
            since, until = attempt.since, attempt.due
            found[name] = ApprovalView(x.id, x.workflow_id, step, name, since, until, agreed, missing)
    return list(found.values())


def _waiting(leader: Coordinator, x: Execution) -> Iterator[tuple[str, Attempt]]:
    """(step, attempt) of approvals that wait now."""
    if x.status or x.ending:
        return
    program = leader.state.definitions[x.plan].program
    if APPROVAL not in program.plan.step_types:
        return
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            step = program.segments[attempt.segment].steps[0]
            if attempt.stage == Stage.SIGNAL and program.plan.step_types[step] == APPROVAL:
                yield program.plan.step_ids[step], attempt


async def _is_for(
    leader: Coordinator, caller: Caller, x: Execution, attempt: Attempt, *, is_counted: bool
) -> bool:
    approvers, sealing = leader.signalling.approvers(x, attempt), leader.signalling.sealing
    if sealing is not None:
        approvers = await sealing.texts(approvers, x.tenant)
    if is_counted and leader.signalling.token_objection(caller, approvers) is not None:
        return False
    return may_decide(approvers, caller)
