"""What nodes ask the leader about calls that wait for an agreement, and approvals that wait for a decision."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from node.caller import Caller
from node.cluster.questions import Change, OnceDigest, Question
from node.coordinator.leader.logins import Login
from node.coordinator.leader.marking import with_sources
from node.coordinator.leader.starts import makes_tokens
from node.coordinator.run import commands as c
from node.coordinator.run.marking import why_closed
from node.coordinator.state.requests import AGREED, WAITING, Asked, Request
from node.coordinator.state.versions import has_changed, moves_since, version_of
from node.errors import Conflict, Forbidden, NotFound, Overloaded, RequestInvalid, TooLarge
from node.features.decisions.approvals import ApprovalView, approvals_for
from node.features.decisions.moves import MoveView, move_of, with_definitions
from node.features.decisions.views import (
    CHANGES_RULES,
    RequestView,
    agreeing,
    asked_of,
    concerns,
    is_own,
    lost,
    may_see_before,
    view_of,
    who_asks,
)
from node.rights.judge import CLUSTER
from node.rights.permissions import Permission
from node.tenants import key_of
from node.values.fields import Plain, Value
from node.values.marked import lock_of
from workflow.messages import NewKey

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

KEPT_S: Final = 86_400.0
"""So long a call waits for its agreement, and one that was urgent may be without it."""
TURN_S: Final = 30.0
"""So long the node that heard the last agreement has its turn, before the leader carries out a call."""
ROLES_ASKED_MAX: Final = 10
"""By one person at a time."""
ROLE_BYTES_MAX: Final = 32 * 1024
"""Of such a request: its reason and a hundred workflows fit."""
_ASKS_FOR_ROLE: Final = "grantRole"
_LIST_MAX: Final = 200


class HoldCall(Change[RequestView], frozen=True, tag=154):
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
    sealed: Plain = b""  # see `Request`
    keys: Plain = b""  # encoded: (the row that this is under, the rows that its values go to)

    async def answer(self, leader: Coordinator, in_doubt: bool) -> RequestView:
        caller = who_asks()
        asked = _asked(leader, caller.tenant, self.rules)
        if not self.outside and makes_tokens(leader, caller):
            raise RequestInvalid(
                f"nobody could agree to this: {caller.subject} may make API tokens, and so could be two people. Only "
                "logins from outside the cluster count then, and this node knows none (--oidc-issuer, --api-client-ca)",
                code="nobody_could_agree",
                status=403,
            )
        now = leader.cluster_clock.now()
        if self.operation == _ASKS_FOR_ROLE:
            _check_room(leader, caller, len(self.body), now)
        request = Request(
            self.operation,
            self.target,
            self.content_type,
            self.body,
            replace(caller, request_id=""),
            self.thing,
            "",
            asked,
            self.again or self.key,
            now,
            now + KEPT_S,
            headers=self.headers,
            row=self.row,
            is_sent_again=bool(self.again),
            sealed=self.sealed,
        )
        request = replace(request, version=version_of(leader.state, caller.tenant, request))
        key = None
        if self.keys:
            key, sources = msgspec.msgpack.decode(self.keys, type=tuple[NewKey, list[bytes]])
            key = with_sources(leader.state, caller.tenant, key, sources)
        size = len(self.body) + len(self.sealed) + len(self.target) + len(repr(self.headers)) + 1000
        number: int = await leader.propose(c.HoldCall(caller.tenant, request, key), size=size)
        return view_of(leader, number, leader.state.requests[caller.tenant, number])


class ListRequests(Question[list[RequestView]], frozen=True, tag=1):
    """Newest first, without bodies. `all`: those that have ended, too."""

    method = "engine.decisions"
    asked_by = "any node"
    all: bool = False

    async def answer(self, leader: Coordinator) -> list[RequestView]:
        caller = who_asks()
        found = []
        for (tenant, number), request in reversed(list(leader.state.requests.items())):
            if tenant != caller.tenant or not (request.is_open or self.all):
                continue
            view = view_of(leader, number, request, in_list=True)
            if concerns(leader, caller, view):
                found.append(view)
            if len(found) >= _LIST_MAX:
                break
        return found


class ListApprovals(Question[list[ApprovalView]], frozen=True, tag=5):
    """Steps of executions that whoever asks may decide now."""

    method = "engine.decisions"
    asked_by = "any node"

    async def answer(self, leader: Coordinator) -> list[ApprovalView]:
        return await approvals_for(leader, who_asks(), _LIST_MAX)


class GetRequest(Question[RequestView], frozen=True, tag=2):
    """Raises NotFound, also for one that is nothing to whoever asks."""

    method = "engine.decisions"
    asked_by = "any node"
    number: int

    async def answer(self, leader: Coordinator) -> RequestView:
        return _found(leader, self.number)


class GetMove(Question[MoveView | None], frozen=True, tag=7):
    """Of a call whose body, which may be sealed here, names this label and version. Raises NotFound."""

    method = "engine.decisions"
    asked_by = "any node"
    number: int
    label: str
    version: int | str

    async def answer(self, leader: Coordinator) -> MoveView | None:
        view = _found(leader, self.number)
        workflow = leader.state.workflows.get(
            key_of(view.caller.tenant, view.thing.removeprefix("workflow "))
        )
        request = leader.state.requests[who_asks().tenant, self.number]
        if workflow is None or not may_see_before(leader, who_asks(), request):
            return None
        if request.was_carried_out:  # any move before its own would have made it void
            own = next(iter(moves_since(workflow, request)), None)
            if own is None or own.mover.by != view.caller.subject:
                return None  # it has moved nothing
            return with_definitions(leader.state, workflow, own.label, own.old, own.new)
        return move_of(leader.state, workflow, view.operation, self.label, self.version)


class Agree(Change[RequestView], frozen=True, tag=155):
    """Whoever asks agrees. With the last one its status is `agreed`: then it may be carried out. Raises Forbidden,
    Conflict."""

    asked_by = "any node"
    number: int
    comment: str = ""

    async def answer(self, leader: Coordinator, in_doubt: bool) -> RequestView:
        caller, view = who_asks(), _found(leader, self.number)
        if in_doubt and any(each.by == caller.subject for each in view.agreed):
            return view
        if view.status != WAITING:
            raise Conflict(f"rq-{self.number} is {view.status} already")
        if not view.may_agree:
            raise Forbidden(view.why_not)
        rules = asked_of(leader, caller, view.thing, view.asked)
        of_cluster = leader.rights.verdict(caller, Permission.CLUSTER_ADMIN, CLUSTER).answer == "yes"
        agreed = replace(agreeing(leader, caller), rules=rules, comment=self.comment, of_cluster=of_cluster)
        command = c.AgreeTo(caller.tenant, self.number, agreed, lost(leader, view), _about(view))
        request: Request = await leader.propose(command, size=len(self.comment) + len(repr(caller)) + 300)
        return view_of(leader, self.number, request)


class Urgent(Change[RequestView], frozen=True, tag=158):
    """Whoever asked for it cannot wait. Its status is `agreed` then, and the agreement is due within a day. Raises
    Forbidden, Conflict."""

    asked_by = "any node"
    number: int
    reason: str

    async def answer(self, leader: Coordinator, in_doubt: bool) -> RequestView:
        caller, view = who_asks(), _found(leader, self.number)
        if in_doubt and view.urgent:
            return view
        if view.status != WAITING or view.urgent:
            raise Conflict(
                f"rq-{self.number} {'was carried out' if view.urgent else f'is {view.status}'} already"
            )
        _check_own(caller, view, "say that it is urgent")
        if view.operation in CHANGES_RULES:  # nobody would be asked any more
            raise Forbidden("rules change only when others have agreed, however urgent it is")
        rules = [asked.rule for asked in view.asked]
        urgent_s = leader.rights.urgent_s(caller.tenant, rules)
        if not urgent_s:
            text = f"{', '.join(rules)} lets nothing go before its agreement; a rule that does says @urgent"
            raise Forbidden(text)
        until = leader.cluster_clock.now() + urgent_s
        command = c.GoAhead(caller.tenant, self.number, self.reason, until, _about(view))
        request: Request = await leader.propose(command, size=len(self.reason) + 300)
        return view_of(leader, self.number, request)


class End(Change[RequestView], frozen=True, tag=156):
    """`refused` by somebody who could agree, `withdrawn` by whoever asked for it, `done` or `void` by the node that has
    carried it out, or could not. Raises Forbidden, Conflict."""

    asked_by = "any node"
    number: int
    status: str
    reason: str = ""

    async def answer(self, leader: Coordinator, in_doubt: bool) -> RequestView:
        caller = who_asks()
        is_carried_out = self.status in ("done", "void")  # by a node: whatever the rules permit
        view = (_kept if is_carried_out else _found)(leader, self.number)
        if in_doubt and view.status == self.status:
            return view
        if self.status == "refused" and not view.may_agree:
            raise Forbidden(view.why_not)
        if self.status == "withdrawn":
            _check_own(caller, view, "withdraw it")
        if self.status == "done":  # it has left nothing in the log that says so
            if view.status == AGREED:
                await leader.propose(c.CarryOut(caller.tenant, self.number))
            return _kept(leader, self.number)
        outcome = f"by {caller.subject}" + (f": {self.reason}" if self.reason else "")
        if self.status == "void":
            outcome = self.reason
        command = c.EndRequest(caller.tenant, self.number, self.status, outcome, _about(view))
        request: Request = await leader.propose(command, size=len(outcome))
        return view_of(leader, self.number, request)


class TakeUp(Question[RequestView], frozen=True, tag=3):
    """A request that all have agreed to, to be carried out. Raises Conflict when it cannot be any more."""

    method = "engine.decisions"
    asked_by = "any node"
    tenant: str
    number: int

    async def answer(self, leader: Coordinator) -> RequestView:
        request = leader.state.requests.get((self.tenant, self.number))
        if request is None or request.status != AGREED:
            raise Conflict(f"rq-{self.number} is not to be carried out")
        if why := has_changed(leader.state, self.tenant, request):
            raise Conflict(why)
        if (lock := lock_of(request.sealed)) is not None and why_closed(leader.state, [lock.row]):
            raise Conflict("marked data in it is erased, or is to be")
        for asked in request.asked:
            now = leader.rights.agreement(self.tenant, asked.rule)
            if now is not None and (now.needed, now.who) != (asked.needed, asked.who):
                raise Conflict(f"rule {asked.rule} asks for {now} by now: ask for it again")
        if leader.cluster_clock.now() >= request.agreed_at + KEPT_S:
            why = "it was not sent again" if request.is_sent_again else "it could not be carried out"
            raise Conflict(f"{why} within a day after the agreement: ask for it again")
        caller = leader.rights.as_now(request.caller)
        if caller is None:
            raise Conflict(f"{request.caller.subject}, who asked for this, is let in no more")
        since = leader.cluster_clock.now() - request.at  # a login was as fresh as it was when they asked
        caller = replace(caller, login_at=caller.login_at + since)
        return view_of(leader, self.number, replace(request, caller=caller))


class AskMore(Change[RequestView], frozen=True, tag=159):
    """On its way a call has met more rules that ask for an agreement. Raises Conflict."""

    asked_by = "any node"
    number: int
    rules: tuple[str, ...]

    async def answer(self, leader: Coordinator, in_doubt: bool) -> RequestView:
        tenant, view = who_asks().tenant, _kept(leader, self.number)
        known = {each.rule for each in view.asked}
        asked = _asked(leader, tenant, [rule for rule in self.rules if rule not in known])
        if not asked:
            return view
        logins = [leader.rights.as_now(each.login) for each in view.agreed if each.login is not None]
        counts = tuple(
            (login.subject, rule)
            for login in filter(None, logins)
            for rule in asked_of(leader, login, view.thing, asked)
        )
        until = leader.cluster_clock.now() + KEPT_S
        command = c.AskMore(tenant, self.number, asked, counts, until, _about(view), lost(leader, view))
        return view_of(leader, self.number, await leader.propose(command, size=len(repr(command))))


class KeepAnswer(Change[None], frozen=True, tag=161):
    """What a call has answered, if this `carrier` has carried it out."""

    asked_by = "any node"
    number: int
    carrier: str
    kept: Value
    tenant: str

    async def answer(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.propose(
            c.KeepAnswer(self.tenant, self.number, self.carrier, self.kept), size=len(self.kept)
        )


class StatusOf(Question[str], frozen=True, tag=6):
    """For the node that carries it out. Raises NotFound."""

    method = "engine.decisions"
    asked_by = "any node"
    number: int

    async def answer(self, leader: Coordinator) -> str:
        view = _kept(leader, self.number)
        return "done" if view.urgent and view.status == WAITING else view.status


class NoteLogin(Change[None], frozen=True, tag=160):
    """A node has seen this login. Calls that wait keep it, where it says something else of who asked or agreed."""

    asked_by = "any node"
    login: Login

    async def answer(self, leader: Coordinator, in_doubt: bool) -> None:
        logins, subject = leader.rights.logins, self.login.subject
        logins.note(self.login)
        for (tenant, number), before in leader.state.requests.logins_of(subject):
            now = logins.as_now(before)
            if replace(now, issued_at=before.issued_at) != before:
                with suppress(Conflict, NotFound):  # it has ended meanwhile
                    await leader.propose(c.Restate(tenant, number, now), size=len(repr(now)))


class Unfinished(Question[list[tuple[str, int]]], frozen=True, tag=4):
    """(tenant, number) of requests that all have agreed to, and that nobody has carried out: their node went away,
    or whoever was to send them again."""

    method = "engine.decisions"

    async def answer(self, leader: Coordinator) -> list[tuple[str, int]]:
        now = leader.cluster_clock.now()
        return [
            key
            for key, request in leader.state.requests.items()
            if request.status == AGREED
            and request.agreed_at + (KEPT_S if request.is_sent_again else TURN_S) <= now
        ]


# ---- on the leader ---------------------------------------------------------------------------------------------------


def _asked(leader: Coordinator, tenant: str, rules: Iterable[str]) -> tuple[Asked, ...]:
    """What these rules ask for. Raises Conflict."""
    asked = []
    for rule in rules:
        agreement = leader.rights.agreement(tenant, rule)
        if agreement is None:
            raise Conflict("the rules have changed meanwhile; send it again")
        asked.append(Asked(rule, agreement.needed, agreement.who))
    return tuple(asked)


def _check_room(leader: Coordinator, caller: Caller, size: int, now: float) -> None:
    """Every guest may ask for a role, and is not to take all the room of their tenant by that."""
    if size > ROLE_BYTES_MAX:
        raise TooLarge(f"a request for a role has {size} bytes (limit: role_bytes_max={ROLE_BYTES_MAX})")
    own = sum(
        tenant == caller.tenant and request.caller.subject == caller.subject
        for (tenant, _), request in leader.state.requests.items()
        if request.status == WAITING and request.until > now and request.operation == _ASKS_FOR_ROLE
    )
    if own >= ROLES_ASKED_MAX:
        text = f"{caller.subject} waits for {own} roles already; withdraw some (limit {ROLES_ASKED_MAX})"
        raise Overloaded(text, limit="roles_asked_max", retry_after_s=60.0)


def _kept(leader: Coordinator, number: int) -> RequestView:
    request = leader.state.requests.get((who_asks().tenant, number))
    if request is None:
        raise NotFound(f"there is no request rq-{number}")
    return view_of(leader, number, request)


def _found(leader: Coordinator, number: int) -> RequestView:
    view = _kept(leader, number)
    if not concerns(leader, who_asks(), view):
        raise NotFound(f"there is no request rq-{number}")
    return view


def _about(view: RequestView) -> str:
    """For the audit log, which has no other line with the request's number and what it is."""
    return f"{view.operation} for {view.thing} by {view.caller.subject}"


def _check_own(caller: Caller, view: RequestView, what: str) -> None:
    if not is_own(caller, view.caller):
        raise Forbidden(f"rq-{view.number} was asked for by {view.caller.subject}: only they can {what}")
