"""What nodes ask the leader about calls that wait for an agreement, and approvals that wait for a decision."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from node.authorization.evaluator import CLUSTER
from node.authorization.permissions import Permission
from node.caller import Caller
from node.cluster.rpc.queries import Mutation, OnceDigest, Query
from node.coordinator.leader.admission.starts import may_create_tokens
from node.coordinator.leader.security.classification import with_sources
from node.coordinator.leader.security.login_cache import LoginClaims
from node.coordinator.run import commands as c
from node.coordinator.run.lifecycle.classification import why_keys_unusable
from node.coordinator.state.auth.change_requests import AGREED, WAITING, ChangeRequest, RequiredApproval
from node.coordinator.state.auth.target_versions import moves_since, version_of, void_reason
from node.errors import Conflict, Forbidden, NotFound, Overloaded, RequestInvalid, TooLarge
from node.features.approvals.change_requests.label_moves import (
    LabelMovePreview,
    preview_label_move,
    with_definitions,
)
from node.features.approvals.change_requests.pending_approvals import (
    PendingApprovalView,
    pending_approvals_for,
)
from node.features.approvals.change_requests.views import (
    RULE_OPERATIONS,
    ChangeRequestView,
    approval_by,
    is_same_person,
    is_visible_to,
    lapsed_approvers,
    may_see_before,
    require_caller,
    rules_approvable_by,
    view_of,
)
from node.language.messages import NewDataKey
from node.tenants import key_of
from node.values.classified_format import key_scope_of
from node.values.fields import Plain, Value

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

REQUEST_TTL_S: Final = 86_400.0
"""So long a call waits for its agreement, and one that was urgent may be without it."""
TAKEOVER_DELAY_S: Final = 30.0
"""So long the node that heard the last agreement has its turn, before the leader carries out a call."""
ROLES_ASKED_MAX: Final = 10
"""By one person at a time."""
ROLE_BYTES_MAX: Final = 32 * 1024
"""Of such a request: its reason and a hundred workflows fit."""
_GRANT_ROLE_OPERATION: Final = "grantRole"
_LIST_MAX: Final = 200


class SubmitChangeRequest(Mutation[ChangeRequestView], frozen=True, tag=154):
    """Keep a call until the people whom `rules` name have agreed. `outside`: there are logins that nobody in the
    cluster can make. `row`: (table, name) of what it changes. `again`: it is not carried out for whoever asks, who
    sends it again; by this it is known then. Raises RequestInvalid when nobody could ever agree."""

    asked_by = "any node"
    is_remembered = False
    operation: str
    target: str
    content_type: str
    body: Value
    thing: str
    rules: tuple[str, ...]
    outside: bool
    key: OnceDigest = ""
    headers: tuple[tuple[str, str], ...] = ()
    tenant: str = ""
    row: tuple[str, str] = ("", "")
    again: str = ""
    encrypted_body: Plain = msgspec.field(default=b"", name="sealed")  # see `Request`
    keys: Plain = b""  # encoded: (the row that this is under, the rows that its values go to)

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ChangeRequestView:
        caller = require_caller()
        required = _required_approvals(leader, caller.tenant, self.rules)
        if not self.outside and may_create_tokens(leader, caller):
            raise RequestInvalid(
                f"nobody could agree to this: {caller.subject} may make API tokens, and so could be two people. Only "
                "logins from outside the cluster count then, and this node knows none (--oidc-issuer, --api-client-ca)",
                code="nobody_could_agree",
                status=403,
            )
        now = leader.cluster_clock.now()
        if self.operation == _GRANT_ROLE_OPERATION:
            _check_role_request_limits(leader, caller, len(self.body), now)
        request = ChangeRequest(
            self.operation,
            self.target,
            self.content_type,
            self.body,
            replace(caller, request_id=""),
            self.thing,
            "",
            required,
            self.again or self.key,
            now,
            now + REQUEST_TTL_S,
            headers=self.headers,
            row=self.row,
            is_sent_again=bool(self.again),
            encrypted_body=self.encrypted_body,
        )
        request = replace(request, version=version_of(leader.state, caller.tenant, request))
        key = None
        if self.keys:
            key, sources = msgspec.msgpack.decode(self.keys, type=tuple[NewDataKey, list[bytes]])
            key = with_sources(leader.state, caller.tenant, key, sources)
        size = len(self.body) + len(self.encrypted_body) + len(self.target) + len(repr(self.headers)) + 1000
        number: int = await leader.propose(c.StoreChangeRequest(caller.tenant, request, key), size=size)
        return view_of(leader, number, leader.state.requests[caller.tenant, number])


class ListChangeRequests(Query[list[ChangeRequestView]], frozen=True, tag=1):
    """Newest first, without bodies. `all`: those that have ended, too."""

    method = "engine.decisions"
    asked_by = "any node"
    all: bool = False

    async def execute(self, leader: Coordinator) -> list[ChangeRequestView]:
        caller = require_caller()
        found = []
        for (tenant, number), request in reversed(list(leader.state.requests.items())):
            if tenant != caller.tenant or not (request.is_open or self.all):
                continue
            view = view_of(leader, number, request, in_list=True)
            if is_visible_to(leader, caller, view):
                found.append(view)
            if len(found) >= _LIST_MAX:
                break
        return found


class ListPendingApprovals(Query[list[PendingApprovalView]], frozen=True, tag=5):
    """Steps of executions that whoever asks may decide now."""

    method = "engine.decisions"
    asked_by = "any node"

    async def execute(self, leader: Coordinator) -> list[PendingApprovalView]:
        return await pending_approvals_for(leader, require_caller(), _LIST_MAX)


class GetChangeRequest(Query[ChangeRequestView], frozen=True, tag=2):
    """Raises NotFound, also for one that is nothing to whoever asks."""

    method = "engine.decisions"
    asked_by = "any node"
    number: int

    async def execute(self, leader: Coordinator) -> ChangeRequestView:
        return _get_visible_view(leader, self.number)


class GetLabelMovePreview(Query[LabelMovePreview | None], frozen=True, tag=7):
    """Of a call whose body, which may be sealed here, names this label and version. Raises NotFound."""

    method = "engine.decisions"
    asked_by = "any node"
    number: int
    label: str
    version: int | str

    async def execute(self, leader: Coordinator) -> LabelMovePreview | None:
        view = _get_visible_view(leader, self.number)
        workflow = leader.state.workflows.get(
            key_of(view.caller.tenant, view.thing.removeprefix("workflow "))
        )
        request = leader.state.requests[require_caller().tenant, self.number]
        if workflow is None or not may_see_before(leader, require_caller(), request):
            return None
        if request.was_executed:  # any move before its own would have made it void
            own = next(iter(moves_since(workflow, request)), None)
            if own is None or own.mover.by != view.caller.subject:
                return None  # it has moved nothing
            return with_definitions(leader.state, workflow, own.label, own.old, own.new)
        return preview_label_move(leader.state, workflow, view.operation, self.label, self.version)


class ApproveChangeRequestMutation(Mutation[ChangeRequestView], frozen=True, tag=155):
    """Whoever asks agrees. With the last one its status is `agreed`: then it may be carried out. Raises Forbidden,
    Conflict."""

    asked_by = "any node"
    number: int
    comment: str = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ChangeRequestView:
        caller, view = require_caller(), _get_visible_view(leader, self.number)
        if in_doubt and any(each.by == caller.subject for each in view.agreed):
            return view
        if view.status != WAITING:
            raise Conflict(f"rq-{self.number} is {view.status} already")
        if not view.may_agree:
            raise Forbidden(view.why_not)
        rules = rules_approvable_by(leader, caller, view.thing, view.asked)
        of_cluster = leader.authorizer.verdict(caller, Permission.CLUSTER_ADMIN, CLUSTER).answer == "yes"
        agreed = replace(
            approval_by(leader, caller), rules=rules, comment=self.comment, of_cluster=of_cluster
        )
        command = c.AddChangeApproval(
            caller.tenant, self.number, agreed, lapsed_approvers(leader, view), _audit_summary(view)
        )
        request: ChangeRequest = await leader.propose(
            command, size=len(self.comment) + len(repr(caller)) + 300
        )
        return view_of(leader, self.number, request)


class ExpediteChangeRequestMutation(Mutation[ChangeRequestView], frozen=True, tag=158):
    """Whoever asked for it cannot wait. Its status is `agreed` then, and the agreement is due within a day. Raises
    Forbidden, Conflict."""

    asked_by = "any node"
    number: int
    reason: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ChangeRequestView:
        caller, view = require_caller(), _get_visible_view(leader, self.number)
        if in_doubt and view.urgent:
            return view
        if view.status != WAITING or view.urgent:
            raise Conflict(
                f"rq-{self.number} {'was carried out' if view.urgent else f'is {view.status}'} already"
            )
        _check_own(caller, view, "say that it is urgent")
        if view.operation in RULE_OPERATIONS:  # nobody would be asked any more
            raise Forbidden("rules change only when others have agreed, however urgent it is")
        rules = [required.rule for required in view.asked]
        urgent_s = leader.authorizer.urgent_s(caller.tenant, rules)
        if not urgent_s:
            text = f"{', '.join(rules)} lets nothing go before its agreement; a rule that does says @urgent"
            raise Forbidden(text)
        until = leader.cluster_clock.now() + urgent_s
        command = c.ExpediteChangeRequest(
            caller.tenant, self.number, self.reason, until, _audit_summary(view)
        )
        request: ChangeRequest = await leader.propose(command, size=len(self.reason) + 300)
        return view_of(leader, self.number, request)


class EndChangeRequestMutation(Mutation[ChangeRequestView], frozen=True, tag=156):
    """`refused` by somebody who could agree, `withdrawn` by whoever asked for it, `done` or `void` by the node that has
    carried it out, or could not. Raises Forbidden, Conflict."""

    asked_by = "any node"
    number: int
    status: str
    reason: str = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ChangeRequestView:
        caller = require_caller()
        is_from_node = self.status in ("done", "void")  # by a node: whatever the rules permit
        view = (_get_view if is_from_node else _get_visible_view)(leader, self.number)
        if in_doubt and view.status == self.status:
            return view
        if self.status == "refused" and not view.may_agree:
            raise Forbidden(view.why_not)
        if self.status == "withdrawn":
            _check_own(caller, view, "withdraw it")
        if self.status == "done":  # it has left nothing in the log that says so
            if view.status == AGREED:
                await leader.propose(c.ClaimChangeRequest(caller.tenant, self.number))
            return _get_view(leader, self.number)
        outcome = f"by {caller.subject}" + (f": {self.reason}" if self.reason else "")
        if self.status == "void":
            outcome = self.reason
        command = c.CloseChangeRequest(caller.tenant, self.number, self.status, outcome, _audit_summary(view))
        request: ChangeRequest = await leader.propose(command, size=len(outcome))
        return view_of(leader, self.number, request)


class GetApprovedChangeRequest(Query[ChangeRequestView], frozen=True, tag=3):
    """A request that all have agreed to, to be carried out. Raises Conflict when it cannot be any more."""

    method = "engine.decisions"
    asked_by = "any node"
    tenant: str
    number: int

    async def execute(self, leader: Coordinator) -> ChangeRequestView:
        request = leader.state.requests.get((self.tenant, self.number))
        if request is None or request.status != AGREED:
            raise Conflict(f"rq-{self.number} is not to be carried out")
        if reason := void_reason(leader.state, self.tenant, request):
            raise Conflict(reason)
        if (key_scope := key_scope_of(request.encrypted_body)) is not None and why_keys_unusable(
            leader.state, [key_scope.row]
        ):
            raise Conflict("marked data in it is erased, or is to be")
        for required in request.asked:
            now = leader.authorizer.approval_requirement(self.tenant, required.rule)
            if now is not None and (now.needed, now.who) != (required.needed, required.who):
                raise Conflict(f"rule {required.rule} asks for {now} by now: ask for it again")
        if leader.cluster_clock.now() >= request.agreed_at + REQUEST_TTL_S:
            reason = "it was not sent again" if request.is_sent_again else "it could not be carried out"
            raise Conflict(f"{reason} within a day after the agreement: ask for it again")
        caller = leader.authorizer.refresh_caller(request.caller)
        if caller is None:
            raise Conflict(f"{request.caller.subject}, who asked for this, is let in no more")
        since = leader.cluster_clock.now() - request.at  # a login was as fresh as it was when they asked
        caller = replace(caller, login_at=caller.login_at + since)
        return view_of(leader, self.number, replace(request, caller=caller))


class RequireMoreApprovalsMutation(Mutation[ChangeRequestView], frozen=True, tag=159):
    """On its way a call has met more rules that ask for an agreement. Raises Conflict."""

    asked_by = "any node"
    number: int
    rules: tuple[str, ...]

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ChangeRequestView:
        tenant, view = require_caller().tenant, _get_view(leader, self.number)
        known = {each.rule for each in view.asked}
        required = _required_approvals(leader, tenant, [rule for rule in self.rules if rule not in known])
        if not required:
            return view
        logins = [
            leader.authorizer.refresh_caller(each.login) for each in view.agreed if each.login is not None
        ]
        counts = tuple(
            (login.subject, rule)
            for login in filter(None, logins)
            for rule in rules_approvable_by(leader, login, view.thing, required)
        )
        until = leader.cluster_clock.now() + REQUEST_TTL_S
        command = c.RequireMoreApprovals(
            tenant, self.number, required, counts, until, _audit_summary(view), lapsed_approvers(leader, view)
        )
        return view_of(leader, self.number, await leader.propose(command, size=len(repr(command))))


class StoreCallResponseMutation(Mutation[None], frozen=True, tag=161):
    """What a call has answered, if this `carrier` has carried it out."""

    asked_by = "any node"
    number: int
    carrier: str
    kept: Value
    tenant: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.propose(
            c.StoreChangeResponse(self.tenant, self.number, self.carrier, self.kept), size=len(self.kept)
        )


class GetChangeRequestStatus(Query[str], frozen=True, tag=6):
    """For the node that carries it out. Raises NotFound."""

    method = "engine.decisions"
    asked_by = "any node"
    number: int

    async def execute(self, leader: Coordinator) -> str:
        view = _get_view(leader, self.number)
        return "done" if view.urgent and view.status == WAITING else view.status


class ReportLogin(Mutation[None], frozen=True, tag=160):
    """A node has seen this login. Calls that wait keep it, where it says something else of who asked or agreed."""

    asked_by = "any node"
    login: LoginClaims

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        logins, subject = leader.authorizer.logins, self.login.subject
        logins.record(self.login)
        for (tenant, number), before in leader.state.requests.logins_of(subject):
            now = logins.with_latest_claims(before)
            if replace(now, issued_at=before.issued_at) != before:
                with suppress(Conflict, NotFound):  # it has ended meanwhile
                    await leader.propose(c.RefreshRequestLogin(tenant, number, now), size=len(repr(now)))


class ListUnexecutedChangeRequests(Query[list[tuple[str, int]]], frozen=True, tag=4):
    """(tenant, number) of requests that all have agreed to, and that nobody has carried out: their node went away,
    or whoever was to send them again."""

    method = "engine.decisions"

    async def execute(self, leader: Coordinator) -> list[tuple[str, int]]:
        now = leader.cluster_clock.now()
        return [
            key
            for key, request in leader.state.requests.items()
            if request.status == AGREED
            and request.agreed_at + (REQUEST_TTL_S if request.is_sent_again else TAKEOVER_DELAY_S) <= now
        ]


# ---- on the leader ---------------------------------------------------------------------------------------------------


def _required_approvals(
    leader: Coordinator, tenant: str, rules: Iterable[str]
) -> tuple[RequiredApproval, ...]:
    """What these rules ask for. Raises Conflict."""
    required = []
    for rule in rules:
        agreement = leader.authorizer.approval_requirement(tenant, rule)
        if agreement is None:
            raise Conflict("the rules have changed meanwhile; send it again")
        required.append(RequiredApproval(rule, agreement.needed, agreement.who))
    return tuple(required)


def _check_role_request_limits(leader: Coordinator, caller: Caller, size: int, now: float) -> None:
    """Every guest may ask for a role, and is not to take all the room of their tenant by that."""
    if size > ROLE_BYTES_MAX:
        raise TooLarge(f"a request for a role has {size} bytes (limit: role_bytes_max={ROLE_BYTES_MAX})")
    own = sum(
        tenant == caller.tenant and request.caller.subject == caller.subject
        for (tenant, _), request in leader.state.requests.items()
        if request.status == WAITING and request.until > now and request.operation == _GRANT_ROLE_OPERATION
    )
    if own >= ROLES_ASKED_MAX:
        text = f"{caller.subject} waits for {own} roles already; withdraw some (limit {ROLES_ASKED_MAX})"
        raise Overloaded(text, limit="roles_asked_max", retry_after_s=60.0)


def _get_view(leader: Coordinator, number: int) -> ChangeRequestView:
    request = leader.state.requests.get((require_caller().tenant, number))
    if request is None:
        raise NotFound(f"there is no request rq-{number}")
    return view_of(leader, number, request)


def _get_visible_view(leader: Coordinator, number: int) -> ChangeRequestView:
    view = _get_view(leader, number)
    if not is_visible_to(leader, require_caller(), view):
        raise NotFound(f"there is no request rq-{number}")
    return view


def _audit_summary(view: ChangeRequestView) -> str:
    """For the audit log, which has no other line with the request's number and what it is."""
    return f"{view.operation} for {view.thing} by {view.caller.subject}"


def _check_own(caller: Caller, view: ChangeRequestView, what: str) -> None:
    if not is_same_person(caller, view.caller):
        raise Forbidden(f"rq-{view.number} was asked for by {view.caller.subject}: only they can {what}")
