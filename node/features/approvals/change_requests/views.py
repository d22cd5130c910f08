"""A call that waits, as the leader shows it to somebody: whether it concerns them, and whether they may agree."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from node.authorization.evaluator import CLUSTER, TENANT, PolicyResource
from node.authorization.permissions import Permission, permits
from node.authorization.policies import GRANTS_RULE
from node.caller import Caller, current_caller
from node.coordinator.leader.admission.starts import may_create_tokens
from node.coordinator.run.approvals.decisions import names_of, names_of_login
from node.coordinator.state.auth.change_requests import (
    AGREED,
    EXPIRED,
    WAITING,
    ChangeApproval,
    ChangeRequest,
    RequiredApproval,
)
from node.coordinator.state.auth.rbac import ALL
from node.coordinator.state.auth.target_versions import moves_since
from node.coordinator.state.resources.workflows import StoredWorkflow
from node.errors import NotFound
from node.features.approvals.change_requests.label_moves import LABEL_OPERATIONS
from node.tenants import key_of
from node.values.fields import Plain, Value
from thaiyyal.api.workflows.names import LIVE

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

RULE_OPERATIONS: Final = ("putRules", "putClusterRules")
_WORKFLOW_OPERATIONS: Final = ("registerWorkflow", "deleteWorkflow", "originalDelete")
_EXTERNAL_LOGIN_METHODS: Final = frozenset({"jwt", "certificate"})
"""Logins that nobody in the cluster can make."""
_NIL: Final = b"\xc0"


class ChangeRequestView(Struct, frozen=True, array_like=True):
    """A call that waits, or waited. `may_agree`: whoever asks; else `why_not` says why he may not."""

    number: int
    operation: str
    target: str
    content_type: str
    body: Value
    caller: Caller
    thing: str
    asked: tuple[RequiredApproval, ...]
    missing: tuple[RequiredApproval, ...]
    agreed: tuple[ChangeApproval, ...]
    status: str
    outcome: str
    at: float
    until: float
    ended_at: float
    urgent: str
    may_agree: bool
    why_not: str
    before: Plain = b""  # what the body would take the place of: a workflow, or the rules
    headers: tuple[tuple[str, str], ...] = ()
    is_sent_again: bool = False
    answer: Value = _NIL  # of the call, for whoever has sent it
    sees_before: bool = False  # it has not happened yet, and whoever asks may see what it would change
    encrypted_body: Plain = msgspec.field(default=b"", name="sealed")  # see `Request`; marked.py opens it


def view_of(
    leader: Coordinator, number: int, request: ChangeRequest, *, in_list: bool = False
) -> ChangeRequestView:
    """As whoever asks sees it."""
    caller, now = require_caller(), leader.cluster_clock.now()
    is_expired = request.status == WAITING and now >= request.until and not request.urgent
    status = EXPIRED if is_expired else request.status
    why_not = _why_cannot_approve(leader, caller, request) if status == WAITING else f"it is {status}"
    sees_before = not in_list and status in (WAITING, AGREED) and may_see_before(leader, caller, request)
    return ChangeRequestView(
        number,
        request.operation,
        request.target,
        request.content_type,
        _NIL if in_list or not request.body else request.body,
        request.caller,
        request.thing,
        request.asked,
        request.missing(),
        request.agreed,
        status,
        request.outcome,
        request.at,
        request.until,
        request.ended_at,
        request.urgent,
        not why_not,
        why_not,
        _replaced_content(leader, request) if sees_before else b"",
        request.headers,
        request.is_sent_again,
        request.answer
        if request.answer and not in_list and caller.subject == request.caller.subject
        else _NIL,
        sees_before and not request.was_executed,
        b"" if in_list or not request.body else request.encrypted_body,
    )


def require_caller() -> Caller:
    """Raises NotFound for the node itself."""
    caller = current_caller()
    if caller is None:
        raise NotFound("the node itself asks for no agreement")
    return caller


def is_visible_to(leader: Coordinator, caller: Caller, view: ChangeRequestView) -> bool:
    """Those who ask, who may agree or have, and who manage access, unless its workflow is not there for them."""
    if (
        view.may_agree
        or is_same_person(caller, view.caller)
        or rules_approvable_by(leader, caller, view.thing, view.asked)
    ):
        return True
    workflow = _workflow_of(view.thing)
    return _manages(leader, caller, view.thing) and (workflow is None or leader.authorizer.may_read(workflow))


def is_same_person(caller: Caller, requester: Caller) -> bool:
    """Is it the same person, whatever way they came?"""
    return not _names(caller).isdisjoint(_names(requester))


def rules_approvable_by(
    leader: Coordinator, caller: Caller, thing: str, required: Iterable[RequiredApproval]
) -> tuple[str, ...]:
    """The rules among these that ask this caller. An admin for a time agrees to no role: it could last longer."""
    where = CLUSTER if _is_cluster_wide(thing) else TENANT
    return tuple(
        each.rule
        for each in required
        if leader.authorizer.is_one_of(caller, each.who, where)
        and (each.rule != GRANTS_RULE or permits(caller, Permission.ACCESS))
    )


def approval_by(leader: Coordinator, caller: Caller) -> ChangeApproval:
    """Whoever would agree, as it is kept."""
    names, is_inside = (
        tuple(sorted(_names(caller) | _token_creator_names(leader, caller))),
        caller.method not in _EXTERNAL_LOGIN_METHODS,
    )
    return ChangeApproval(
        caller.subject, names, (), 0.0, "", is_inside, may_create_tokens(leader, caller), login=caller
    )


def lapsed_approvers(leader: Coordinator, view: ChangeRequestView) -> tuple[str, ...]:
    """Who has agreed, and would not be asked any more: their token is gone, their group, or their role."""

    def is_still_valid(agreed: ChangeApproval) -> bool:
        if agreed.login is None:  # nothing is known to look at again
            return True
        now = leader.authorizer.refresh_caller(agreed.login)
        return now is not None and set(agreed.rules) <= set(
            rules_approvable_by(leader, now, view.thing, view.asked)
        )

    return tuple(agreed.by for agreed in view.agreed if not is_still_valid(agreed))


def _why_cannot_approve(leader: Coordinator, caller: Caller, request: ChangeRequest) -> str:
    """Why somebody may not agree; "": they may."""
    if is_same_person(caller, request.caller):
        return "nobody agrees to their own call"
    new = approval_by(leader, caller)
    for agreed in request.agreed:
        if not _names(caller).isdisjoint(names_of_login(agreed.by)):
            return "you have agreed already"
        if new.may_be_same_person(agreed):
            return (
                f"{agreed.by} has agreed, and could be you, since one of you may make API tokens: only logins from "
                "outside the cluster count then (OpenID Connect, client certificates)"
            )
    if not rules_approvable_by(leader, caller, request.thing, request.missing()):
        return f"this is for {' and '.join(dict.fromkeys(required.who for required in request.missing()))}"
    if caller.method not in _EXTERNAL_LOGIN_METHODS and may_create_tokens(leader, request.caller):
        return (
            f"{request.caller.subject} may make API tokens, and so could be two people: only logins from outside the "
            "cluster count (OpenID Connect, client certificates)"
        )
    is_for_role = all(
        required.rule == GRANTS_RULE for required in request.asked
    )  # which an admin gives alone
    if not is_for_role and not _token_creator_names(leader, request.caller).isdisjoint(new.names):
        return f"{request.caller.subject} is a token that you have made, or its maker yours: somebody else agrees"
    return ""


def _names(caller: Caller) -> frozenset[str]:
    """All by which somebody is known. Groups are no names."""
    return frozenset(name for name in names_of(caller) if not name.startswith("group:"))


def _token_creator_names(leader: Coordinator, caller: Caller) -> frozenset[str]:
    """The names of whoever has made this token, if it is one: they may have kept it."""
    token = leader.authorizer.token_of(caller.subject)
    return (
        names_of_login(token.external_creator)
        if token is not None and token.external_creator
        else frozenset()
    )


def _is_cluster_wide(thing: str) -> bool:
    """An admin of a tenant has no say there."""
    return thing == str(CLUSTER) or thing.startswith("queue ")


def _workflow_of(thing: str) -> PolicyResource | None:
    kind, _, name = thing.partition(" ")
    return PolicyResource("Workflow", name) if kind == "workflow" else None


def _manages(leader: Coordinator, caller: Caller, thing: str) -> bool:
    right = (Permission.CLUSTER_ADMIN, CLUSTER) if _is_cluster_wide(thing) else (Permission.ACCESS, TENANT)
    return leader.authorizer.verdict(caller, *right).answer != "no"


def may_see_before(leader: Coordinator, caller: Caller, request: ChangeRequest) -> bool:
    """Those who are asked to agree do, and whoever may read it anyway."""
    if rules_approvable_by(leader, caller, request.thing, request.asked):
        return True
    if request.operation in RULE_OPERATIONS or _is_cluster_wide(request.thing):
        return _manages(leader, caller, request.thing)
    reads = (
        Permission.WORKFLOWS
        if request.operation in _WORKFLOW_OPERATIONS + LABEL_OPERATIONS
        else Permission.READ
    )
    return leader.authorizer.verdict(caller, reads, _workflow_of(request.thing) or TENANT).answer == "yes"


def _replaced_content(leader: Coordinator, request: ChangeRequest) -> bytes:
    """The rules, or the live definition, that a call would replace. Of what was urgent the one before its own."""
    state, tenant = leader.state, request.caller.tenant
    if request.operation in RULE_OPERATIONS:
        row = state.rights.texts.get(tenant if request.operation == "putRules" else ALL)
        return row.text.encode() if row is not None else b""
    thing = _workflow_of(request.thing) if request.operation in _WORKFLOW_OPERATIONS else None
    workflow = state.workflows.get(key_of(tenant, thing.name)) if thing is not None else None
    if workflow is None:
        return b""
    version = (
        workflow.find_version(_live_before(workflow, request)) if request.was_executed else workflow.current
    )
    return state.definitions[version.plan].payload if version is not None else b""


def _live_before(workflow: StoredWorkflow, request: ChangeRequest) -> int:
    """When this was asked for. 0: it was not there."""
    if workflow.labels is not None and request.version:
        moves = [each for each in moves_since(workflow, request) if each.label == LIVE]
        return moves[0].old if moves else workflow.current.version
    newest = request.version.partition(" ")[0]
    return int(newest) if newest.isdecimal() else 0
