"""Builds a caller's view of a change request on the leader, including whether they may see and approve it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from node.authorization.caller import Caller, current_caller
from node.authorization.evaluator import CLUSTER, TENANT, PolicyResource
from node.authorization.permissions import Permission, permits
from node.authorization.policies import GRANTS_RULE
from node.authorization.tenants import key_of
from node.coordinator.leader.security.token_permission import may_create_tokens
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
from node.values.fields import Plain, Value
from thaiyyal.api.workflows.names import LIVE

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

RULE_OPERATIONS: Final = ("putRules", "putClusterRules")
_WORKFLOW_OPERATIONS: Final = ("registerWorkflow", "deleteWorkflow", "originalDelete")
_EXTERNAL_LOGIN_METHODS: Final = frozenset({"jwt", "certificate"})
"""Login methods whose credentials nobody in the cluster can create."""
_NIL: Final = b"\xc0"


class ChangeRequestView(Struct, frozen=True, array_like=True):
    """An open or ended change request. `may_agree` says whether the caller may approve it, and `why_not` why not."""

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
    before: Plain = b""  # the workflow or rules that the body would replace
    headers: tuple[tuple[str, str], ...] = ()
    is_sent_again: bool = False
    answer: Value = _NIL  # the call's response, shown only to the requester
    sees_before: bool = False  # not yet executed, and the caller may see what it would replace
    encrypted_body: Plain = msgspec.field(default=b"", name="sealed")  # `classified_bodies.py` decrypts it


def view_of(
    leader: Coordinator, number: int, request: ChangeRequest, *, in_list: bool = False
) -> ChangeRequestView:
    """Return a change request as the current caller sees it."""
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
    """Return the current caller. Raises NotFound if the node is acting on its own behalf."""
    caller = current_caller()
    if caller is None:
        raise NotFound("a node cannot use change requests on its own behalf")
    return caller


def is_visible_to(leader: Coordinator, caller: Caller, view: ChangeRequestView) -> bool:
    """Return whether the caller may see a change request.

    Its requester and approvers may. So may those who manage access, unless its workflow is hidden from them.
    """
    if (
        view.may_agree
        or is_same_person(caller, view.caller)
        or rules_approvable_by(leader, caller, view.thing, view.asked)
    ):
        return True
    workflow = _workflow_of(view.thing)
    return _manages(leader, caller, view.thing) and (workflow is None or leader.authorizer.may_read(workflow))


def is_same_person(caller: Caller, requester: Caller) -> bool:
    """Return whether two callers are the same person, however they logged in."""
    return not _names(caller).isdisjoint(_names(requester))


def rules_approvable_by(
    leader: Coordinator, caller: Caller, thing: str, required: Iterable[RequiredApproval]
) -> tuple[str, ...]:
    """Return the rules for which the caller is an approver.

    A temporary admin cannot approve a role grant, which could outlast their own.
    """
    where = CLUSTER if _is_cluster_wide(thing) else TENANT
    return tuple(
        each.rule
        for each in required
        if leader.authorizer.is_one_of(caller, each.who, where)
        and (each.rule != GRANTS_RULE or permits(caller, Permission.ACCESS))
    )


def approval_by(leader: Coordinator, caller: Caller) -> ChangeApproval:
    """Return the record that would be stored if the caller approved."""
    names, is_inside = (
        tuple(sorted(_names(caller) | _token_creator_names(leader, caller))),
        caller.method not in _EXTERNAL_LOGIN_METHODS,
    )
    return ChangeApproval(
        caller.subject,
        names,
        (),
        0.0,
        "",
        is_inside,
        may_create_tokens(leader.authorizer, caller),
        login=caller,
    )


def lapsed_approvers(leader: Coordinator, view: ChangeRequestView) -> tuple[str, ...]:
    """Return the approvers who no longer qualify, because they lost their token, group or role."""

    def is_still_valid(agreed: ChangeApproval) -> bool:
        if agreed.login is None:  # there is no stored login to check
            return True
        now = leader.authorizer.refresh_caller(agreed.login)
        return now is not None and set(agreed.rules) <= set(
            rules_approvable_by(leader, now, view.thing, view.asked)
        )

    return tuple(agreed.by for agreed in view.agreed if not is_still_valid(agreed))


def _why_cannot_approve(leader: Coordinator, caller: Caller, request: ChangeRequest) -> str:
    """Return why the caller may not approve the request, or "" if they may."""
    if is_same_person(caller, request.caller):
        return "you cannot approve your own request"
    new = approval_by(leader, caller)
    for agreed in request.agreed:
        if not _names(caller).isdisjoint(names_of_login(agreed.by)):
            return "you have already approved"
        if new.may_be_same_person(agreed):
            return (
                f"{agreed.by} has approved and could be the same person as you, because one of you can "
                "create API tokens: only an external login can approve (OpenID Connect, client certificates)"
            )
    if not rules_approvable_by(leader, caller, request.thing, request.missing()):
        return (
            "this needs approval from "
            f"{' and '.join(dict.fromkeys(required.who for required in request.missing()))}"
        )
    if caller.method not in _EXTERNAL_LOGIN_METHODS and may_create_tokens(leader.authorizer, request.caller):
        return (
            f"{request.caller.subject} can create API tokens, and so could act as two people: only an "
            "external login can approve (OpenID Connect, client certificates)"
        )
    # an admin can grant a role alone
    is_for_role = all(required.rule == GRANTS_RULE for required in request.asked)
    if not is_for_role and not _token_creator_names(leader, request.caller).isdisjoint(new.names):
        return (
            f"{request.caller.subject} is a token that you created, or its creator also created your token: "
            "someone else must approve"
        )
    return ""


def _names(caller: Caller) -> frozenset[str]:
    """Return all names of the caller, excluding groups."""
    return frozenset(name for name in names_of(caller) if not name.startswith("group:"))


def _token_creator_names(leader: Coordinator, caller: Caller) -> frozenset[str]:
    """Return the names of the person who created the caller's token, if any. They may still have a copy of it."""
    token = leader.authorizer.token_of(caller.subject)
    return (
        names_of_login(token.external_creator)
        if token is not None and token.external_creator
        else frozenset()
    )


def _is_cluster_wide(thing: str) -> bool:
    """Return whether a resource belongs to the cluster, where tenant admins have no authority."""
    return thing == str(CLUSTER) or thing.startswith("queue ")


def _workflow_of(thing: str) -> PolicyResource | None:
    kind, _, name = thing.partition(" ")
    return PolicyResource("Workflow", name) if kind == "workflow" else None


def _manages(leader: Coordinator, caller: Caller, thing: str) -> bool:
    right = (Permission.CLUSTER_ADMIN, CLUSTER) if _is_cluster_wide(thing) else (Permission.ACCESS, TENANT)
    return leader.authorizer.verdict(caller, *right).answer != "no"


def may_see_before(leader: Coordinator, caller: Caller, request: ChangeRequest) -> bool:
    """Return whether the caller may see what the call would replace, as an approver or through read access."""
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
    """Return the rules or the live definition that a call would replace.

    For an urgent call that was already executed, this is the definition that it replaced.
    """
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
    """Return the version that was live when the request was submitted, or 0 if there was none."""
    if workflow.labels is not None and request.version:
        moves = [each for each in moves_since(workflow, request) if each.label == LIVE]
        return moves[0].old if moves else workflow.current.version
    newest = request.version.partition(" ")[0]
    return int(newest) if newest.isdecimal() else 0
