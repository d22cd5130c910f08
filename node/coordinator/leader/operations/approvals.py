"""Shows an approval request to a caller, and handles delegation, requests for clarification and replies.

This module is part of the coordinator and uses its private members.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import msgspec
from msgspec import Struct

from node.authorization.caller import RECOVERY, Caller, acting_as, current_caller, resolve_actor
from node.authorization.permissions import Permission
from node.coordinator.leader.operations.signal_cipher import approvers_for_callers
from node.coordinator.leader.operations.signals import StepLocation
from node.coordinator.leader.security.authorizer import workflow_of
from node.coordinator.run import commands as c
from node.coordinator.run.approvals.approval_quorum import encode_votes
from node.coordinator.run.approvals.approval_requests import approval_request_of, closed_max
from node.coordinator.run.approvals.decisions import (
    APPROVAL,
    SignalStep,
    current_approvers,
    has_delegated,
    may_decide,
    names_of,
    names_of_login,
    signal_steps_in,
    waiting_attempt_key,
)
from node.coordinator.run.approvals.delegation import votes_of
from node.coordinator.run.encoded_values import NIL
from node.coordinator.run.interventions.operation_rules import is_repetition
from node.coordinator.state.executions.approval_request import (
    CLARIFICATION_REQUESTED,
    DELEGATED,
    ESCALATED,
    REPLIED,
    ApprovalRequest,
)
from node.coordinator.state.executions.execution import Attempt, Execution, Scope, Stage
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scope_at
from node.errors import Conflict, NotFound, Problem, RequestInvalid
from node.values.fields import Plain, Value
from node.values.references import find_references

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ApprovalMessageView(Struct, frozen=True, array_like=True):
    """One message in the discussion of an approval. See `ApprovalActivity`."""

    kind: str
    at: float
    by: str
    to: list[str]
    text: Value


class ApprovalRequestView(Struct, frozen=True, array_like=True, kw_only=True):
    """An open or closed approval request. `why_not` explains why the caller cannot decide it, or is "" if they can."""

    execution_id: str
    tenant: str
    workflow_id: str
    step: str
    path: tuple[int, ...]
    signal: str
    status: str  # See node/coordinator/state/executions/approval_request.py.
    title: Value
    text: Value
    names: tuple[str, ...]  # The names of the displayed `values`.
    values: list[Value]
    form: Plain  # The field declarations by name, as JSON.
    choices: tuple[str, ...]
    link: bool
    since: float
    until: float  # 0 if there is no time limit.
    closed_at: float
    approvers: list[str]  # If empty, anyone who may send signals can decide.
    needed: int
    # The decision, or null. With several approvers it includes `decisions`, or so far consists only of those.
    outcome: Value
    talk: list[ApprovalMessageView]
    why_not: str
    may_reply: bool
    payloads: tuple[str, ...] = ()  # Payloads referenced by the displayed values and the decisions.
    is_marked: bool = False  # Whether the execution has classified data.
    is_call: bool = False  # Whether `path` is the number of a code workflow's call, and not a loop item.
    has_delegated: bool = False  # Whether the caller has delegated it. They can still decide it.
    requested_by: tuple[str, ...] = ()  # The logins that started the execution.


class _FoundApproval(NamedTuple):
    x: Execution
    each: SignalStep
    request: ApprovalRequest
    open: tuple[Scope, Attempt] | None


async def read_approval_request(
    leader: Coordinator, id: str, step: str, path: tuple[int, ...]
) -> ApprovalRequestView:
    """Return the request to its participants and to readers of its execution. Raises NotFound for anyone else."""
    caller = current_caller()
    with acting_as(None):
        x, plan = await leader.executions.live_or_ended(id)
    unknown = NotFound(f"no execution {id!r} is known")
    if caller is not None and caller.tenant != x.tenant:
        raise unknown
    may_read = (
        caller is None
        or caller.method == RECOVERY
        or leader.authorizer.verdict(caller, Permission.READ, workflow_of(x.workflow_id)).answer == "yes"
    )
    try:
        program = Program(plan) if x.status else leader.state.definitions[x.plan].program
        found = await _find(leader, x, program, step, path)
    except NotFound:
        if may_read:
            raise
        raise unknown from None
    view = await _view(leader, found, caller)
    if not may_read and not (caller is not None and _is_participant(leader, caller, found, view)):
        raise unknown
    return msgspec.structs.replace(
        view,
        approvers=approvers_for_callers(view.approvers),
        is_call=found.each.step in program.call_segments,
    )


async def _find(
    leader: Coordinator, x: Execution, program: Program, step: str, path: tuple[int, ...]
) -> _FoundApproval:
    awaited = (
        leader.signal_steps.awaited(x.plan)
        or signal_steps_in(program, await leader.definitions.fetch_plan(x.plan))
        or ()
    )
    each = next((each for each in awaited if each.step == step and each.type == APPROVAL), None)
    if each is None:
        raise NotFound(f"the workflow of execution {x.id} has no approval {step[:200]!r}")
    scope = None if x.status else scope_at(x, program, each.segment, path)
    attempt = scope.attempts.get(each.segment) if scope is not None else None
    if scope is not None and attempt is not None and attempt.stage == Stage.SIGNAL:
        return _FoundApproval(x, each, approval_request_of(scope, attempt), (scope, attempt))
    for request in reversed(x.closed or ()):
        if (request.segment, request.path) == (each.segment, path):
            return _FoundApproval(x, each, request, None)
    if program.scope_of[each.segment] and not path:
        raise NotFound(f"step {step} is inside a loop: use `path` to select the item")
    at = "".join(f"[{index}]" for index in path)
    raise NotFound(
        f"step {step}{at} of execution {x.id} has not requested an approval yet, or the request is no longer stored: "
        f"an execution retains only its last {closed_max} closed approvals"
    )


async def _view(leader: Coordinator, found: _FoundApproval, caller: Caller | None) -> ApprovalRequestView:
    x, each, request, place = found
    ask, asks, attempt = request.ask, each.asks, place[1] if place is not None else None
    view = ApprovalRequestView(
        execution_id=x.id,
        tenant=x.tenant,
        is_marked=bool(x.key_rows),
        workflow_id=x.workflow_id,
        step=each.step,
        path=request.path,
        signal=request.signal,
        status=request.status,
        title=(ask.title if ask is not None else None) or NIL,
        text=ask.values[0] if ask is not None else NIL,
        names=ask.names if ask is not None else (),
        values=ask.values[1:] if ask is not None else [],
        form=msgspec.json.encode({name: one.declared for name, one in asks.form.items()} if asks else {}),
        choices=asks.choices if asks is not None else (),
        link=asks is not None and asks.link,
        since=request.since,
        until=request.until,
        closed_at=request.closed_at,
        approvers=current_approvers(
            each, attempt.approvers if attempt is not None else request.approvers, request
        ),
        needed=each.deciders.needed if each.deciders is not None else 1,
        outcome=encode_votes(attempt) if attempt is not None else request.outcome or NIL,
        talk=[
            ApprovalMessageView(
                talk.kind,
                talk.at,
                talk.by,
                list(request.deputies) if talk.kind == ESCALATED else [talk.to] if talk.to else [],
                talk.text or NIL,
            )
            for talk in request.talk
        ],
        why_not="it is no longer open",
        has_delegated=caller is not None and has_delegated(request, caller.subject),
        requested_by=x.started_by or (),
        may_reply=attempt is not None and caller is not None and may_reply(leader, caller, x, request),
    )
    why_not = view.why_not if attempt is None else await _why_cannot_decide(leader, caller, x, each, attempt)
    approvers = await leader.signal_cipher.decrypt_approvers(x, view.approvers)
    payloads = tuple(
        one.hash.hex() for value in (view.text, *view.values, view.outcome) for one in find_references(value)
    )
    return msgspec.structs.replace(view, why_not=why_not, approvers=approvers, payloads=payloads)


async def _why_cannot_decide(
    leader: Coordinator, caller: Caller | None, x: Execution, each: SignalStep, attempt: Attempt
) -> str:
    if caller is not None and not may_eventually(leader, caller, Permission.OPERATE, x):
        return f"{caller.subject} may not send signals to this execution ({Permission.OPERATE})"
    try:
        await leader.approvers.check_approver(x, each, attempt, is_placed=True)
    except (Conflict, RequestInvalid) as error:
        return error.message
    return ""


def may_eventually(leader: Coordinator, caller: Caller, permission: Permission, x: Execution) -> bool:
    """Return whether the caller has the permission now, or would have it after an approval or a fresh login."""
    verdict = leader.authorizer.verdict(caller, permission, workflow_of(x.workflow_id))
    return verdict.answer != "no" or verdict.max_age_s is not None


def may_reply(leader: Coordinator, caller: Caller, x: Execution, request: ApprovalRequest) -> bool:
    """Return whether the open approval request waits for a reply from this caller."""
    return (
        request.pending_clarification is not None
        and is_initiator(x, caller)
        and may_eventually(leader, caller, Permission.START, x)
    )


def is_initiator(x: Execution, caller: Caller | None) -> bool:
    """Return whether the caller started the execution."""
    return any(not names_of(caller).isdisjoint(names_of_login(login)) for login in x.started_by or ())


def _is_participant(
    leader: Coordinator, caller: Caller, found: _FoundApproval, view: ApprovalRequestView
) -> bool:
    """Return whether the caller is or was a possible approver, or was asked for clarification."""
    if may_decide(view.approvers, caller) and may_eventually(leader, caller, Permission.OPERATE, found.x):
        return True
    has_clarification_request = any(talk.kind == CLARIFICATION_REQUESTED for talk in found.request.talk)
    return (
        has_clarification_request
        and is_initiator(found.x, caller)
        and may_eventually(leader, caller, Permission.START, found.x)
    )


async def post_approval_message(
    leader: Coordinator, id: str, at: StepLocation, *, kind: str, to: str, text: bytes | None, key: str
) -> None:
    """Delegate an approval, ask for clarification, or reply. The message is durable on return.

    Raises NotFound, Conflict, or RequestInvalid if the caller is not allowed to do this.
    """
    step, path = at
    await leader.commands.read_barrier()
    x, plan = await leader.executions.live_or_ended(id)
    if is_repetition(x, key):
        return
    program = Program(plan) if x.status else leader.state.definitions[x.plan].program
    _, each, _, place = await _find(leader, x, program, step, path)
    if place is None:
        raise Conflict(f"the approval at step {step} is no longer open")
    waits, by = waiting_attempt_key(*place), resolve_actor()[0]
    if kind != REPLIED:
        await leader.approvers.check_approver(x, each, place[1], is_placed=False)
    elif not is_initiator(x, current_caller()):
        message = f"{by} did not start execution {id}, and only the user who started it can reply"
        raise RequestInvalid(message, code="not_an_approver", status=403)
    if kind == DELEGATED:
        await _check_delegate(leader, x, each, place[1], to)
    if kind == CLARIFICATION_REQUESTED and not x.started_by:
        raise Conflict(
            f"execution {id} was not started by a known user (for example, a schedule or a webhook started it), so "
            "there is nobody to ask"
        )
    refusal = leader.leader.admission.signal_refusal(leader.state)
    if refusal is not None:
        raise refusal
    await leader.commands.propose(
        c.PostApprovalMessage(id, step, waits, kind, by, to, text, key),
        size=len(text or b"") + len(to) + len(by),
    )


async def _check_delegate(
    leader: Coordinator, x: Execution, each: SignalStep, attempt: Attempt, to: str
) -> None:
    """Raise RequestInvalid if `to` could not decide the approval, or if delegating would add a vote."""
    deciders, votes, problem = each.deciders, votes_of(attempt), ""
    has_several = deciders is not None and deciders.needed > 1

    def is_delegate(login: str) -> bool:
        return not names_of_login(login).isdisjoint(names_of_login(to))

    if is_delegate(resolve_actor()[0]):
        problem = "is yourself"
    elif deciders is not None and deciders.not_starter and any(map(is_delegate, x.started_by or ())):
        problem = "started the execution, and may not decide this approval"
    elif has_several and to.startswith("group:"):
        problem = "is a group; if several approvals are needed, a vote can be delegated only to one person"
    elif has_several and (why := votes.why_cannot_delegate(resolve_actor()[0], to)):
        problem = why
    elif has_several and not votes.is_involved(to):
        approvers = await leader.signal_cipher.decrypt_approvers(x, leader.signal_steps.approvers(x, attempt))
        problem = (
            "is already an approver, and can have only one vote" if any(map(is_delegate, approvers)) else ""
        )
    if problem:
        message = f"the approval cannot be delegated: {to} {problem}"
        raise RequestInvalid(message, code="invalid_value", status=400, problems=[Problem("to", problem)])
