"""Leader queries and mutations for change requests and pending approvals."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from node.authorization.caller import NO_EPOCH, Caller
from node.authorization.evaluator import CLUSTER
from node.authorization.permissions import Permission
from node.authorization.tenants import key_of
from node.cluster.classified_data import classified_data
from node.cluster.rpc.queries import Mutation, OnceDigest, Query
from node.coordinator.leader.security.login_cache import LoginClaims
from node.coordinator.leader.security.token_permission import may_create_tokens
from node.coordinator.run import commands as c
from node.coordinator.run.value_protection import ValueProtection
from node.coordinator.state.auth.change_requests import AGREED, WAITING, ChangeRequest, RequiredApproval
from node.coordinator.state.auth.target_versions import (
    changed_text,
    moves_since,
    row_version,
    version_of,
    void_reason,
)
from node.errors import Conflict, Forbidden, NotFound, Overloaded, RequestInvalid, TooLarge, WrongPartition
from node.features.approvals.change_requests.involved_approvals import (
    InvolvedApprovals,
    InvolvedApprovalSearch,
)
from node.features.approvals.change_requests.label_moves import (
    LabelMovePreview,
    preview_label_move,
    with_definitions,
)
from node.features.approvals.change_requests.pending_approvals import (
    ApprovalPosition,
    PendingApprovalView,
    pending_approvals_for,
)
from node.features.approvals.change_requests.state import (
    AddChangeApproval,
    CloseChangeRequest,
    ExpediteChangeRequest,
    HandOverChangeRequest,
    RefreshRequestLogin,
    RequireMoreApprovals,
    StoreChangeRequest,
    StoreChangeResponse,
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
from node.values.classified_format import key_scope_of
from node.values.fields import Plain, Value

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

REQUEST_TTL_S: Final = 86_400.0
"""The time that a change request may wait for approval, and then for its execution."""
TAKEOVER_DELAY_S: Final = 30.0
"""The time that the node with the last approval has to execute a call, before the leader takes over."""
ROLES_ASKED_MAX: Final = 10
"""The maximum number of pending role requests for one person."""
ROLE_BYTES_MAX: Final = 32 * 1024
"""The maximum size of a role request. It fits a reason and a hundred workflows."""
_GRANT_ROLE_OPERATION: Final = "grantRole"
PAGE_SIZE: Final = 200
"""The default length of a list. A leader below feature level 21 always returns its first page of this length."""


class SubmitChangeRequest(Mutation[ChangeRequestView], frozen=True, tag=154):
    """Stores a call until the people that `rules` require have approved it.

    `outside` says whether there are external logins, which nobody in the cluster can create. `row` is the (table, name)
    that the call changes. `again` is set if the requester must send the call again after approval, and is the
    fingerprint that identifies it then.

    Raises RequestInvalid if nobody could ever approve it.
    """

    allowed_callers = "any node"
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
    encrypted_body: Plain = msgspec.field(default=b"", name="sealed")  # see `classified_bodies.py`
    keys: Plain = b""  # encoded: (the body's key row, the key rows that its values go to)
    remote_version: str | None = None  # see `ChangeRequest`

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ChangeRequestView:
        caller = require_caller()
        required = _required_approvals(leader, caller.tenant, self.rules)
        if not self.outside and may_create_tokens(leader.authorizer, caller):
            raise RequestInvalid(
                f"nobody could approve this request: {caller.subject} can create API tokens, and so could "
                "act as two people. The approver therefore needs an external login, and this node has none "
                "configured (--oidc-issuer, --api-client-ca)",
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
            replace(caller, request_id="", epoch=NO_EPOCH),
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
            remote_version=self.remote_version,
        )
        request = replace(request, version=version_of(leader.state, caller.tenant, request))
        key = None
        if self.keys:
            key, sources = msgspec.msgpack.decode(self.keys, type=tuple[NewDataKey, list[bytes]])
            key = classified_data(leader.state).with_sources(leader.state, caller.tenant, key, sources)
        size = len(self.body) + len(self.encrypted_body) + len(self.target) + len(repr(self.headers)) + 1000
        number: int = await leader.commands.propose(
            StoreChangeRequest(caller.tenant, request, key), size=size
        )
        return view_of(leader, number, leader.state.requests[caller.tenant, number])


class ListChangeRequests(Query[list[ChangeRequestView]], frozen=True, tag=1):
    """Lists change requests without their bodies, newest first. `all` includes those that have ended."""

    method = "engine.decisions"
    allowed_callers = "any node"
    all: bool = False
    limit: int = PAGE_SIZE
    below: int | None = None  # the number of the previous page's last request

    async def execute(self, leader: Coordinator) -> list[ChangeRequestView]:
        caller, requests = require_caller(), leader.state.requests
        found = []
        for number in sorted(
            (number for tenant, number in requests if tenant == caller.tenant), reverse=True
        ):
            request = requests[caller.tenant, number]
            if (self.below is not None and number >= self.below) or not (request.is_open or self.all):
                continue
            view = view_of(leader, number, request, in_list=True)
            if is_visible_to(leader, caller, view):
                found.append(view)
            if len(found) >= self.limit:
                break
        return found


class ListPendingApprovals(Query[list[PendingApprovalView]], frozen=True, tag=5):
    """Lists the approval steps that are waiting for the caller."""

    method = "engine.decisions"
    allowed_callers = "any node"
    limit: int = PAGE_SIZE
    after: ApprovalPosition | None = None

    async def execute(self, leader: Coordinator) -> list[PendingApprovalView]:
        return await pending_approvals_for(leader, require_caller(), self.limit, self.after)


class ListInvolvedApprovals(Query[InvolvedApprovals], frozen=True, tag=9):
    """Lists the approval steps that the caller has requested or is an approver of. From feature level 21 on."""

    method = "engine.decisions"
    allowed_callers = "any node"
    include_closed: bool
    limit: int
    after: ApprovalPosition | None

    async def execute(self, leader: Coordinator) -> InvolvedApprovals:
        search = InvolvedApprovalSearch(leader, require_caller(), include_closed=self.include_closed)
        return await search.page(self.limit, self.after)


class GetChangeRequest(Query[ChangeRequestView], frozen=True, tag=2):
    """Returns a change request. Raises NotFound if it does not exist or is not visible to the caller."""

    method = "engine.decisions"
    allowed_callers = "any node"
    number: int

    async def execute(self, leader: Coordinator) -> ChangeRequestView:
        return _get_visible_view(leader, self.number)


class GetLabelMovePreview(Query[LabelMovePreview | None], frozen=True, tag=7):
    """Previews the label move of a change request. Raises NotFound.

    The calling node passes the label and version, because the body may be encrypted on the leader.
    """

    method = "engine.decisions"
    allowed_callers = "any node"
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
        if request.was_executed:  # any earlier move would have voided the request
            own = next(iter(moves_since(workflow, request)), None)
            if own is None or own.mover.by != view.caller.subject:
                return None  # the request moved nothing
            return with_definitions(leader.state, workflow, own.label, own.old, own.new)
        return preview_label_move(leader.state, workflow, view.operation, self.label, self.version)


class ApproveChangeRequestMutation(Mutation[ChangeRequestView], frozen=True, tag=155):
    """Adds the caller's approval. After the last one, the status is `agreed` and the call may be executed.

    Raises Forbidden or Conflict.
    """

    allowed_callers = "any node"
    number: int
    comment: str = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ChangeRequestView:
        caller, view = require_caller(), _get_visible_view(leader, self.number)
        if in_doubt and any(each.by == caller.subject for each in view.agreed):
            return view
        if view.status != WAITING:
            raise Conflict(f"rq-{self.number} is already {view.status}")
        if not view.may_agree:
            raise Forbidden(view.why_not)
        rules = rules_approvable_by(leader, caller, view.thing, view.asked)
        of_cluster = leader.authorizer.verdict(caller, Permission.CLUSTER_ADMIN, CLUSTER).answer == "yes"
        agreed = replace(
            approval_by(leader, caller), rules=rules, comment=self.comment, of_cluster=of_cluster
        )
        command = AddChangeApproval(
            caller.tenant, self.number, agreed, lapsed_approvers(leader, view), _audit_summary(view)
        )
        request: ChangeRequest = await leader.commands.propose(
            command, size=len(self.comment) + len(repr(caller)) + 300
        )
        return view_of(leader, self.number, request)


class ExpediteChangeRequestMutation(Mutation[ChangeRequestView], frozen=True, tag=158):
    """Lets the requester execute an urgent call before it is approved. Raises Forbidden or Conflict.

    The status becomes `agreed`, and the approval is due within a day.
    """

    allowed_callers = "any node"
    number: int
    reason: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ChangeRequestView:
        caller, view = require_caller(), _get_visible_view(leader, self.number)
        if in_doubt and view.urgent:
            return view
        if view.status != WAITING or view.urgent:
            raise Conflict(
                f"rq-{self.number} {'was already executed' if view.urgent else f'is already {view.status}'}"
            )
        _check_own(caller, view, "execute it before approval")
        if view.operation in RULE_OPERATIONS:  # the new rules could remove the need for approval
            raise Forbidden("rule changes always need approval first, even in an emergency")
        rules = [required.rule for required in view.asked]
        urgent_s = leader.authorizer.urgent_s(caller.tenant, rules)
        if not urgent_s:
            text = (
                f"{', '.join(rules)} does not allow break-glass calls before approval; a rule needs @urgent "
                "to allow them"
            )
            raise Forbidden(text)
        until = leader.cluster_clock.now() + urgent_s
        command = ExpediteChangeRequest(caller.tenant, self.number, self.reason, until, _audit_summary(view))
        request: ChangeRequest = await leader.commands.propose(command, size=len(self.reason) + 300)
        return view_of(leader, self.number, request)


class EndChangeRequestMutation(Mutation[ChangeRequestView], frozen=True, tag=156):
    """Ends a change request with a status. Raises Forbidden or Conflict.

    An approver sets `refused`, and the requester sets `withdrawn`. The executing node sets `done`, or `void` if the
    call failed.
    """

    allowed_callers = "any node"
    number: int
    status: str
    reason: str = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ChangeRequestView:
        caller = require_caller()
        is_from_node = self.status in ("done", "void")  # access rules do not apply to a node
        view = (_get_view if is_from_node else _get_visible_view)(leader, self.number)
        if in_doubt and view.status == self.status:
            return view
        if self.status == "refused" and not view.may_agree:
            raise Forbidden(view.why_not)
        if self.status == "withdrawn":
            _check_own(caller, view, "withdraw it")
        if self.status == "done":  # the call wrote no command that records this
            if view.status == AGREED:
                await leader.commands.propose(c.ClaimChangeRequest(caller.tenant, self.number))
            return _get_view(leader, self.number)
        outcome = f"by {caller.subject}" + (f": {self.reason}" if self.reason else "")
        if self.status == "void":
            outcome = self.reason
        command = CloseChangeRequest(caller.tenant, self.number, self.status, outcome, _audit_summary(view))
        request: ChangeRequest = await leader.commands.propose(command, size=len(outcome))
        return view_of(leader, self.number, request)


class HandOverChangeRequestMutation(Mutation[None], frozen=True, tag=523):
    """Claims the caller's change request for a call that another partition handles. Raises Conflict."""

    allowed_callers = "any node"
    remote_version: str  # the current version of the target, in that partition

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        caller = require_caller()
        request = leader.state.requests.get((caller.tenant, caller.change_request))
        if request is not None and request.remote_version not in (None, self.remote_version):
            raise Conflict(changed_text(request))
        await leader.commands.propose(HandOverChangeRequest(caller.change_request))


class GetRowVersion(Query[str], frozen=True, tag=8):
    """Returns the version of a row, for a change request that another partition stores."""

    method = "engine.decisions"
    allowed_callers = "any node"
    owner: str
    table: str
    name: str

    async def execute(self, leader: Coordinator) -> str:
        return row_version(leader.state, self.owner, self.table, self.name)


class GetApprovedChangeRequest(Query[ChangeRequestView], frozen=True, tag=3):
    """Returns an approved change request for execution. Raises Conflict if it can no longer be executed."""

    method = "engine.decisions"
    allowed_callers = "any node"
    tenant: str
    number: int

    async def execute(self, leader: Coordinator) -> ChangeRequestView:
        request = leader.state.requests.get((self.tenant, self.number))
        if request is None or request.status != AGREED:
            raise Conflict(f"rq-{self.number} is not awaiting execution")
        if reason := void_reason(leader.state, self.tenant, request):
            raise Conflict(reason)
        if (key_scope := key_scope_of(request.encrypted_body)) is not None and leader.state.extensions.only(
            ValueProtection
        ).why_unusable(leader.state, [key_scope.row]):
            raise Conflict("classified data in the request is erased or awaiting erasure")
        for required in request.asked:
            now = leader.authorizer.approval_requirement(self.tenant, required.rule)
            if now is not None and (now.needed, now.who) != (required.needed, required.who):
                raise Conflict(f"rule {required.rule} now requires {now}: submit a new request")
        if leader.cluster_clock.now() >= request.agreed_at + REQUEST_TTL_S:
            reason = "it was not sent again" if request.is_sent_again else "it could not be executed"
            raise Conflict(f"{reason} within a day of its approval: submit a new request")
        caller = leader.authorizer.refresh_caller(request.caller)
        if caller is None:
            raise Conflict(f"the requester, {request.caller.subject}, no longer has access")
        # the login counts as being as fresh as it was at submission
        since = leader.cluster_clock.now() - request.at
        caller = replace(caller, login_at=caller.login_at + since)
        return view_of(leader, self.number, replace(request, caller=caller))


class RequireMoreApprovalsMutation(Mutation[ChangeRequestView], frozen=True, tag=159):
    """Adds the approval rules that a call ran into while it was being executed. Raises Conflict."""

    allowed_callers = "any node"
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
        command = RequireMoreApprovals(
            tenant, self.number, required, counts, until, _audit_summary(view), lapsed_approvers(leader, view)
        )
        return view_of(leader, self.number, await leader.commands.propose(command, size=len(repr(command))))


class StoreCallResponseMutation(Mutation[None], frozen=True, tag=161):
    """Stores the response of a call, if the attempt with this `carrier` id is the one that executed it."""

    allowed_callers = "any node"
    number: int
    carrier: str
    kept: Value
    tenant: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.commands.propose(
            StoreChangeResponse(self.tenant, self.number, self.carrier, self.kept), size=len(self.kept)
        )


class GetChangeRequestStatus(Query[str], frozen=True, tag=6):
    """Returns the status of a change request to the node that executes it. Raises NotFound."""

    method = "engine.decisions"
    allowed_callers = "any node"
    number: int

    async def execute(self, leader: Coordinator) -> str:
        view = _get_view(leader, self.number)
        return "done" if view.urgent and view.status == WAITING else view.status


class ReportLogin(Mutation[None], frozen=True, tag=160):
    """Reports the current claims of a login, and updates the open requests that this person submitted or approved."""

    allowed_callers = "any node"
    login: LoginClaims

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        logins, subject = leader.authorizer.logins, self.login.subject
        logins.record(self.login)
        for (tenant, number), before in leader.state.requests.logins_of(subject):
            now = logins.with_latest_claims(before)
            if replace(now, issued_at=before.issued_at) != before:
                with suppress(Conflict, NotFound, WrongPartition):  # it has ended, or its tenant is moving
                    await leader.commands.propose(
                        RefreshRequestLogin(tenant, number, now), size=len(repr(now))
                    )


class ReportLoginsToPartition(Query[None], frozen=True):
    """Executes `ReportLogin` for several users. This is a query because only those can be relayed to other regions."""

    method = "engine.logins"
    allowed_callers = "any node"
    is_cross_region = True
    logins: list[LoginClaims]

    async def execute(self, leader: Coordinator) -> None:
        for login in self.logins:
            await ReportLogin(login).execute(leader, False)


class ListUnexecutedChangeRequests(Query[list[tuple[str, int]]], frozen=True, tag=4):
    """Lists the (tenant, number) of approved change requests whose execution is overdue.

    Either the executing node failed, or the requester did not send the call again.
    """

    method = "engine.decisions"

    async def execute(self, leader: Coordinator) -> list[tuple[str, int]]:
        now = leader.cluster_clock.now()
        return [
            key
            for key, request in leader.state.requests.items()
            if request.status == AGREED
            and request.agreed_at + (REQUEST_TTL_S if request.is_sent_again else TAKEOVER_DELAY_S) <= now
        ]


# ---- helpers -----------------------------------------------------------------------------------------------


def _required_approvals(
    leader: Coordinator, tenant: str, rules: Iterable[str]
) -> tuple[RequiredApproval, ...]:
    """Return the approvals that the rules require. Raises Conflict if the rules have changed."""
    required = []
    for rule in rules:
        agreement = leader.authorizer.approval_requirement(tenant, rule)
        if agreement is None:
            raise Conflict("the rules have changed; send the request again")
        required.append(RequiredApproval(rule, agreement.needed, agreement.who))
    return tuple(required)


def _check_role_request_limits(leader: Coordinator, caller: Caller, size: int, now: float) -> None:
    """Limit the size and number of role requests, so that a guest cannot use up the tenant's capacity."""
    if size > ROLE_BYTES_MAX:
        raise TooLarge(
            f"the role request is too large ({size} bytes; limit: role_bytes_max={ROLE_BYTES_MAX})"
        )
    own = sum(
        tenant == caller.tenant and request.caller.subject == caller.subject
        for (tenant, _), request in leader.state.requests.items()
        if request.status == WAITING and request.until > now and request.operation == _GRANT_ROLE_OPERATION
    )
    if own >= ROLES_ASKED_MAX:
        text = f"{caller.subject} already has {own} pending role requests; withdraw some (limit {ROLES_ASKED_MAX})"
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
    """Describe a change request for the audit log, where no other record says what its number refers to."""
    return f"{view.operation} for {view.thing} by {view.caller.subject}"


def _check_own(caller: Caller, view: ChangeRequestView, what: str) -> None:
    if not is_same_person(caller, view.caller):
        raise Forbidden(f"rq-{view.number} was requested by {view.caller.subject}: only they can {what}")
