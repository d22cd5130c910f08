"""Calls that wait until others have agreed."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from node.caller import Caller
from node.coordinator.run.approvals.decisions import login_of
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
from node.coordinator.state.auth.rbac import TemporaryGrant
from node.coordinator.state.auth.target_versions import void_reason
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.effects import CommandRefused, CommandResponse
from node.coordinator.state.privacy.key_rows import KeyRow
from node.coordinator.state.refusal import Refusal
from node.language.messages import NewDataKey
from node.values.classified_format import encode_classes, key_scope_of


class StoreChangeRequest(Command, frozen=True, tag=150):
    """Keep a call until then. The answer is its number; the same call again is the same request."""

    feature_level = 5
    tenant: str
    request: ChangeRequest
    key: NewDataKey | None = None  # of `request.sealed`, from feature level 8 on

    def apply(self, t: Transition) -> CommandResponse:
        request, key = replace(self.request, at=t.now), self.key
        number = t.state.requests.add(self.tenant, request, t.state.limits.requests)
        if key is not None and t.state.requests[self.tenant, number] is request:
            ended = int(request.until + DUE_S)  # no class has had its time while it may be carried out
            row = KeyRow(self.tenant, encode_classes(key.classes), key.seed, key.subjects, ended=ended)
            t.state.key_rows.add(key.id, replace(row, kept=f"rq-{number}", follows=key.follows))
        return number

    def audit_description(self) -> AuditDescription:
        return AuditDescription("holdCall", self.request.operation, self.request.thing)


class EraseChangeRequestKeys(InternalCommand, frozen=True, tag=222):
    """These requests are over: what was marked in them goes, with its row of keys."""

    feature_level = 8
    requests: list[tuple[str, int]]

    def apply(self, t: Transition) -> None:
        for key in self.requests:
            request = t.state.requests.get(key)
            if (
                request is not None
                and request.is_over(t.now)
                and (lock := key_scope_of(request.encrypted_body))
            ):
                t.state.key_rows.forget(lock.row)
                status = EXPIRED if request.is_open else request.status
                ended_at = request.ended_at or request.until
                t.state.requests[key] = replace(
                    request, status=status, ended_at=ended_at, body=b"", encrypted_body=b""
                )


class AddChangeApproval(Command, frozen=True, tag=151):
    """One more has agreed. `lost`: who has, and does not count any more."""

    feature_level = 5
    tenant: str
    number: int
    agreed: ChangeApproval
    lost: tuple[str, ...] = ()
    about: str = ""  # what was asked for

    def apply(self, t: Transition) -> CommandResponse:
        request = t.state.requests.require_status(self.tenant, self.number, WAITING)
        valid = [each for each in request.agreed if each.by not in self.lost]
        if any(self.agreed.may_be_same_person(each) for each in valid):
            raise Refusal("conflict", f"{self.agreed.by} has agreed already")
        request = replace(request, agreed=(*valid, replace(self.agreed, at=t.now)))
        if request.urgent and not request.missing():  # it was carried out before
            request = replace(request, status=DONE, ended_at=t.now, body=b"")
        elif not request.missing():
            request = replace(request, status=AGREED, agreed_at=t.now)
        t.state.requests[self.tenant, self.number] = request
        return request

    def audit_description(self) -> AuditDescription:
        return AuditDescription("agree", f"rq-{self.number}", self.about)


class ExpediteChangeRequest(Command, frozen=True, tag=157):
    """It cannot wait: it is carried out, and the agreement follows. `until`: so long whoever asked may do more of the
    kind."""

    feature_level = 5
    tenant: str
    number: int
    reason: str
    until: float
    about: str = ""

    def apply(self, t: Transition) -> CommandResponse:
        request = t.state.requests.require_status(self.tenant, self.number, WAITING)
        if request.urgent:
            raise Refusal("conflict", f"rq-{self.number} was carried out already")
        request = replace(
            request, status=AGREED, urgent=self.reason, agreed_at=t.now, urgent_until=self.until
        )
        if not request.is_sent_again:  # else it would pass by the grant, and not as this request
            _add_urgent_grant(t, self.tenant, self.number, request)
        t.state.requests[self.tenant, self.number] = request
        return request

    def audit_description(self) -> AuditDescription:
        return AuditDescription("urgentDecision", f"rq-{self.number}", self.about)


class CloseChangeRequest(Command, frozen=True, tag=152):
    """It waits no more: refused, withdrawn, expired, or void. What was urgent is done: others may refuse it still, and
    then no more of the kind may go."""

    feature_level = 5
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
            text = (
                f"rq-{self.number} was urgent, and is carried out: others have to agree to it, or refuse it"
            )
            raise Refusal("conflict", text)
        _revoke_urgent_grant(t, self.tenant, self.number)
        request = replace(request, status=self.status, outcome=self.outcome, ended_at=t.now, body=b"")
        t.state.requests[self.tenant, self.number] = request
        return request

    def audit_description(self) -> AuditDescription | None:
        action = _AUDIT_ACTIONS.get(self.status)
        return AuditDescription(action, f"rq-{self.number}", self.about) if action is not None else None


class RequireMoreApprovals(Command, frozen=True, tag=159):
    """More rules ask for an agreement than were seen when it came: it waits again. `counts`: (who has agreed, rule)
    where they are asked by one of these, too."""

    feature_level = 5
    tenant: str
    number: int
    asked: tuple[RequiredApproval, ...]
    counts: tuple[tuple[str, str], ...]
    until: float
    about: str = ""
    lost: tuple[str, ...] = ()  # as in AgreeTo

    def apply(self, t: Transition) -> CommandResponse:
        request = t.state.requests.require_status(self.tenant, self.number, AGREED)
        known = {each.rule for each in request.asked}
        more = tuple(each for each in self.asked if each.rule not in known)
        approvals = tuple(
            replace(each, rules=(*each.rules, *(rule for by, rule in self.counts if by == each.by)))
            for each in request.agreed
            if each.by not in self.lost
        )
        if not more:  # another node has found them, too
            return request
        request = replace(request, asked=(*request.asked, *more), agreed=approvals)
        if request.missing():
            _revoke_urgent_grant(t, self.tenant, self.number)
            request = replace(request, status=WAITING, urgent="", until=self.until, agreed_at=0.0)
        t.state.requests[self.tenant, self.number] = request
        return request

    def audit_description(self) -> AuditDescription:
        return AuditDescription("holdCall", f"rq-{self.number}", self.about)


class RefreshRequestLogin(InternalCommand, frozen=True, tag=160):
    """Who has asked for a call, or agreed to it, has another role or other groups by now."""

    feature_level = 5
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
    """What a call has answered, when this `carrier` has carried it out."""

    feature_level = 5
    tenant: str
    number: int
    carrier: str
    answer: bytes

    def apply(self, t: Transition) -> CommandResponse:
        request = t.state.requests.get((self.tenant, self.number))
        if request is not None and request.was_executed and request.carrier in (self.carrier, ""):
            t.state.requests[self.tenant, self.number] = replace(request, answer=self.answer)
        return None


class ClaimChangeRequest(InternalCommand, frozen=True, tag=153):
    """Stands before each command that a request leads to, and lets those of one `carrier` pass ("": there are none),
    if what it is about is as it was."""

    feature_level = 5
    tenant: str
    number: int
    carrier: str = ""

    def apply(self, t: Transition) -> CommandResponse:
        requests, key = t.state.requests, (self.tenant, self.number)
        request = requests.get(key)
        if request is not None and self.carrier and request.carrier == self.carrier:
            t.carried.append((len(t.fx.answers) + 1, key, None))
            return None
        if request is None or request.status != AGREED:
            status = request.status if request is not None else "gone"
            raise Refusal("conflict", f"rq-{self.number} is {status}", refuses_next=True)
        if self.carrier and request.row is not None and (why := void_reason(t.state, self.tenant, request)):
            raise Refusal("conflict", why, refuses_next=True)
        if request.urgent:
            if request.is_sent_again:
                with suppress(Refusal):  # the call itself goes all the same
                    _add_urgent_grant(t, self.tenant, self.number, request)
            done = replace(request, status=WAITING, until=t.now + DUE_S, carrier=self.carrier)
        else:
            done = replace(request, status=DONE, ended_at=t.now, body=b"", carrier=self.carrier)
        requests[key] = done
        if self.carrier:
            t.carried.append((len(t.fx.answers) + 1, key, request))
        return None


def revert_unused_claims(t: Transition) -> None:
    """At the end of a batch: requests whose commands were all refused are not carried out."""
    passed = {key for index, key, _ in t.carried if type(t.fx.answers[index]) is not CommandRefused}
    for _, key, before in t.carried:
        if before is not None and key not in passed:
            t.state.requests[key] = before
            if before.is_sent_again:
                _revoke_urgent_grant(t, *key)


def _add_urgent_grant(t: Transition, tenant: str, number: int, request: ChangeRequest) -> None:
    """More of its kind may go before an agreement. Raises Refusal."""
    caller, rules = request.caller, tuple(required.rule for required in request.asked)
    who, until = login_of(caller.subject), request.urgent_until
    grant = TemporaryGrant(
        who, caller.role, until, request.urgent, t.now, caller.subject, (), rules, caller.everywhere
    )
    t.state.rights.grant(tenant, urgent_grant_id(number), grant, t.now, t.state.limits.rights)


def _revoke_urgent_grant(t: Transition, tenant: str, number: int) -> None:
    """No more of its kind may go before an agreement."""
    if (tenant, urgent_grant_id(number)) in t.state.rights.grants:
        t.state.rights.revoke_grant(tenant, urgent_grant_id(number))


def urgent_grant_id(number: int) -> str:
    """Its id, where a call was urgent."""
    return f"g-rq-{number}"


_AUDIT_ACTIONS: Final = {"refused": "refuseDecision", "withdrawn": "withdrawDecision", "void": "voidDecision"}
_ALLOWED_FROM: Final = {"void": (AGREED,), "withdrawn": (WAITING, AGREED)}
"""In which status a request may end so, where it is not that of one that waits."""
