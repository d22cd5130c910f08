"""Commands for change requests: API calls that wait for four-eyes approval."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.authorization.caller import Caller
from node.cluster.classified_data import classified_data
from node.coordinator.run.commands.change_requests import add_urgent_grant, revoke_urgent_grant
from node.coordinator.run.transition import Transition
from node.coordinator.state.auth.change_requests import (
    AGREED,
    DONE,
    DUE_S,
    EXPIRED,
    WAITING,
    ChangeApproval,
    ChangeRequest,
    RequiredApproval,
)
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.effects import CommandResponse
from node.coordinator.state.refusal import Refusal
from node.language.messages import NewDataKey
from node.values.classified_format import encode_classes, key_scope_of
from node.values.key_row_format import KeyRow


class StoreChangeRequest(Command, frozen=True, tag=150):
    """Store a call as a change request, and respond with its number. A repeated call gets the same number."""

    tenant: str
    request: ChangeRequest
    key: NewDataKey | None = None  # the key of `request.encrypted_body`

    def apply(self, t: Transition) -> CommandResponse:
        request, key = replace(self.request, at=t.now), self.key
        number = t.state.requests.add(self.tenant, request, t.state.limits.requests)
        if key is not None and t.state.requests[self.tenant, number] is request:
            ended = int(request.until + DUE_S)  # no data class expires while it can be executed
            row = KeyRow(self.tenant, encode_classes(key.classes), key.seed, key.subjects, ended=ended)
            classified_data(t.state).add_key_row(
                t.state, key.id, replace(row, kept=f"rq-{number}", follows=key.follows)
            )
        return number

    def audit_description(self) -> AuditDescription:
        return AuditDescription("holdCall", self.request.operation, self.request.thing)


class EraseChangeRequestKeys(InternalCommand, frozen=True, tag=222):
    """Erase the encrypted bodies and the keys of change requests that have ended or expired."""

    tenant_from = ("requests", "tenant")
    requests: list[tuple[str, int]]

    def apply(self, t: Transition) -> None:
        for key in self.requests:
            request = t.state.requests.get(key)
            if (
                request is not None
                and request.is_over(t.now)
                and (lock := key_scope_of(request.encrypted_body))
            ):
                classified_data(t.state).forget_key_row(t.state, lock.row)
                status = EXPIRED if request.is_open else request.status
                ended_at = request.ended_at or request.until
                t.state.requests[key] = replace(
                    request, status=status, ended_at=ended_at, body=b"", encrypted_body=b""
                )


class AddChangeApproval(Command, frozen=True, tag=151):
    """Add one approval to a change request. `lost` names earlier approvers who no longer count."""

    tenant: str
    number: int
    agreed: ChangeApproval
    lost: tuple[str, ...] = ()
    about: str = ""  # describes the requested call

    def apply(self, t: Transition) -> CommandResponse:
        request = t.state.requests.require_status(self.tenant, self.number, WAITING)
        valid = [each for each in request.agreed if each.by not in self.lost]
        if any(self.agreed.may_be_same_person(each) for each in valid):
            raise Refusal("conflict", f"{self.agreed.by} has already approved")
        request = replace(request, agreed=(*valid, replace(self.agreed, at=t.now)))
        if request.urgent and not request.missing():  # it has already been executed
            request = replace(request, status=DONE, ended_at=t.now, body=b"")
        elif not request.missing():
            request = replace(request, status=AGREED, agreed_at=t.now)
        t.state.requests[self.tenant, self.number] = request
        return request

    def audit_description(self) -> AuditDescription:
        return AuditDescription("agree", f"rq-{self.number}", self.about)


class ExpediteChangeRequest(Command, frozen=True, tag=157):
    """Allow an urgent change request to be executed now and approved afterwards.

    The requester may make similar calls until `until`.
    """

    tenant: str
    number: int
    reason: str
    until: float
    about: str = ""

    def apply(self, t: Transition) -> CommandResponse:
        request = t.state.requests.require_status(self.tenant, self.number, WAITING)
        if request.urgent:
            raise Refusal("conflict", f"rq-{self.number} was already executed")
        request = replace(
            request, status=AGREED, urgent=self.reason, agreed_at=t.now, urgent_until=self.until
        )
        if not request.is_sent_again:  # a resent call would use the grant instead of this request
            add_urgent_grant(t, self.tenant, self.number, request)
        t.state.requests[self.tenant, self.number] = request
        return request

    def audit_description(self) -> AuditDescription:
        return AuditDescription("urgentDecision", f"rq-{self.number}", self.about)


class CloseChangeRequest(Command, frozen=True, tag=152):
    """End a change request as refused, withdrawn, expired or void.

    An urgent request can still be refused after it was executed, which revokes the permission for similar calls.
    """

    tenant: str
    number: int
    status: str
    outcome: str
    about: str = ""

    def apply(self, t: Transition) -> CommandResponse:
        request = t.state.requests.require_status(
            self.tenant, self.number, *_ALLOWED_FROM.get(self.status, (WAITING,))
        )
        is_unsent = request.is_sent_again and request.status == AGREED
        if request.urgent and self.status == "withdrawn" and not is_unsent:
            text = f"rq-{self.number} was already executed as a break-glass call: an approver must approve or reject it"
            raise Refusal("conflict", text)
        revoke_urgent_grant(t, self.tenant, self.number)
        request = replace(request, status=self.status, outcome=self.outcome, ended_at=t.now, body=b"")
        t.state.requests[self.tenant, self.number] = request
        return request

    def audit_description(self) -> AuditDescription | None:
        action = _AUDIT_ACTIONS.get(self.status)
        return AuditDescription(action, f"rq-{self.number}", self.about) if action is not None else None


class RequireMoreApprovals(Command, frozen=True, tag=159):
    """Make an approved request wait again, because more policy rules apply than were known when it was made.

    `counts` has an (approver, rule) pair for each existing approval that also counts for a new rule.
    """

    tenant: str
    number: int
    asked: tuple[RequiredApproval, ...]
    counts: tuple[tuple[str, str], ...]
    until: float
    about: str = ""
    lost: tuple[str, ...] = ()  # as in `AddChangeApproval`

    def apply(self, t: Transition) -> CommandResponse:
        request = t.state.requests.require_status(self.tenant, self.number, AGREED)
        known = {each.rule for each in request.asked}
        more = tuple(each for each in self.asked if each.rule not in known)
        approvals = tuple(
            replace(each, rules=(*each.rules, *(rule for by, rule in self.counts if by == each.by)))
            for each in request.agreed
            if each.by not in self.lost
        )
        if not more:  # another node has already added them
            return request
        request = replace(request, asked=(*request.asked, *more), agreed=approvals)
        if request.missing():
            revoke_urgent_grant(t, self.tenant, self.number)
            request = replace(request, status=WAITING, urgent="", until=self.until, agreed_at=0.0)
        t.state.requests[self.tenant, self.number] = request
        return request

    def audit_description(self) -> AuditDescription:
        return AuditDescription("holdCall", f"rq-{self.number}", self.about)


class RefreshRequestLogin(InternalCommand, frozen=True, tag=160):
    """Update the role and groups of a change request's requester or approver."""

    tenant: str
    number: int
    login: Caller

    def apply(self, t: Transition) -> CommandResponse:
        request = t.state.requests.require_status(self.tenant, self.number, WAITING, AGREED)
        approvals = tuple(
            replace(each, login=self._refreshed(each.login)) if each.login is not None else each
            for each in request.agreed
        )
        t.state.requests[self.tenant, self.number] = replace(
            request, caller=self._refreshed(request.caller), agreed=approvals
        )
        return None

    def _refreshed(self, before: Caller) -> Caller:
        now = self.login
        if before.subject != now.subject or before.issued_at > now.issued_at:
            return before
        return replace(
            before, role=now.role, everywhere=now.everywhere, groups=now.groups, issued_at=now.issued_at
        )


class StoreChangeResponse(InternalCommand, frozen=True, tag=161):
    """Store the response of a change request's call, if this `carrier` executed it."""

    tenant: str
    number: int
    carrier: str
    answer: bytes

    def apply(self, t: Transition) -> CommandResponse:
        request = t.state.requests.get((self.tenant, self.number))
        if request is not None and request.was_executed and request.carrier in (self.carrier, ""):
            t.state.requests[self.tenant, self.number] = replace(request, answer=self.answer)
        return None


_AUDIT_ACTIONS: Final = {"refused": "refuseDecision", "withdrawn": "withdrawDecision", "void": "voidDecision"}
_ALLOWED_FROM: Final = {"void": (AGREED,), "withdrawn": (WAITING, AGREED)}
"""The statuses from which each final status can be reached. The default is `WAITING`."""


class HandOverChangeRequest(Command, frozen=True, tag=523):
    """Record that another partition executes the call of a change request. The claim before it is the only change."""

    tenant_from = ("", "tenant")
    number: int

    def apply(self, t: Transition) -> None:
        """Do nothing."""

    def audit_description(self) -> AuditDescription:
        return AuditDescription("executeChangeRequest", f"rq-{self.number}", "in another partition")
