"""A call that waits, as the leader shows it to somebody: whether it concerns them, and whether they may agree."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.caller import Caller, current_caller
from node.coordinator.leader.starts import makes_tokens
from node.coordinator.run.decisions import names_of, names_of_login
from node.coordinator.state.requests import AGREED, EXPIRED, WAITING, Agreed, Asked, Request
from node.coordinator.state.rights import ALL
from node.coordinator.state.versions import moves_since
from node.coordinator.state.workflows import Workflow
from node.errors import NotFound
from node.features.decisions.moves import MOVES_LABEL
from node.rights.judge import CLUSTER, TENANT, Thing
from node.rights.permissions import Permission, permits
from node.rights.rules import GRANTS_RULE
from node.tenants import key_of
from node.values.fields import Plain, Value
from thaiyyal.names import LIVE

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

CHANGES_RULES: Final = ("putRules", "putClusterRules")
_CHANGES_WORKFLOW: Final = ("registerWorkflow", "deleteWorkflow", "originalDelete")
_OUTSIDE: Final = frozenset({"jwt", "certificate"})
"""Logins that nobody in the cluster can make."""
_NIL: Final = b"\xc0"


class RequestView(Struct, frozen=True, array_like=True):
    """A call that waits, or waited. `may_agree`: whoever asks; else `why_not` says why he may not."""

    number: int
    operation: str
    target: str
    content_type: str
    body: Value
    caller: Caller
    thing: str
    asked: tuple[Asked, ...]
    missing: tuple[Asked, ...]
    agreed: tuple[Agreed, ...]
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
    sealed: Plain = b""  # see `Request`; marked.py opens it


def view_of(leader: Coordinator, number: int, request: Request, *, in_list: bool = False) -> RequestView:
    """As whoever asks sees it."""
    caller, now = who_asks(), leader.cluster_clock.now()
    is_over = request.status == WAITING and now >= request.until and not request.urgent
    status = EXPIRED if is_over else request.status
    why_not = _why_not(leader, caller, request) if status == WAITING else f"it is {status}"
    sees_before = not in_list and status in (WAITING, AGREED) and may_see_before(leader, caller, request)
    return RequestView(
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
        _before(leader, request) if sees_before else b"",
        request.headers,
        request.is_sent_again,
        request.answer
        if request.answer and not in_list and caller.subject == request.caller.subject
        else _NIL,
        sees_before and not request.was_carried_out,
        b"" if in_list or not request.body else request.sealed,
    )


def who_asks() -> Caller:
    """Raises NotFound for the node itself."""
    caller = current_caller()
    if caller is None:
        raise NotFound("the node itself asks for no agreement")
    return caller


def concerns(leader: Coordinator, caller: Caller, view: RequestView) -> bool:
    """Those who ask, who may agree or have, and who manage access, unless its workflow is not there for them."""
    if view.may_agree or is_own(caller, view.caller) or asked_of(leader, caller, view.thing, view.asked):
        return True
    workflow = _workflow_of(view.thing)
    return _manages(leader, caller, view.thing) and (workflow is None or leader.rights.may_read(workflow))


def is_own(caller: Caller, asker: Caller) -> bool:
    """Is it the same person, whatever way they came?"""
    return not _names(caller).isdisjoint(_names(asker))


def asked_of(leader: Coordinator, caller: Caller, thing: str, asked: Iterable[Asked]) -> tuple[str, ...]:
    """The rules among these that ask this caller. An admin for a time agrees to no role: it could last longer."""
    where = CLUSTER if _is_of_cluster(thing) else TENANT
    return tuple(
        each.rule
        for each in asked
        if leader.rights.is_one_of(caller, each.who, where)
        and (each.rule != GRANTS_RULE or permits(caller, Permission.ACCESS))
    )


def agreeing(leader: Coordinator, caller: Caller) -> Agreed:
    """Whoever would agree, as it is kept."""
    names, is_inside = tuple(sorted(_names(caller) | _maker(leader, caller))), caller.method not in _OUTSIDE
    return Agreed(caller.subject, names, (), 0.0, "", is_inside, makes_tokens(leader, caller), login=caller)


def lost(leader: Coordinator, view: RequestView) -> tuple[str, ...]:
    """Who has agreed, and would not be asked any more: their token is gone, their group, or their role."""

    def counts(agreed: Agreed) -> bool:
        if agreed.login is None:  # nothing is known to look at again
            return True
        now = leader.rights.as_now(agreed.login)
        return now is not None and set(agreed.rules) <= set(asked_of(leader, now, view.thing, view.asked))

    return tuple(agreed.by for agreed in view.agreed if not counts(agreed))


def _why_not(leader: Coordinator, caller: Caller, request: Request) -> str:
    """Why somebody may not agree; "": they may."""
    if is_own(caller, request.caller):
        return "nobody agrees to their own call"
    new = agreeing(leader, caller)
    for agreed in request.agreed:
        if not _names(caller).isdisjoint(names_of_login(agreed.by)):
            return "you have agreed already"
        if new.may_be(agreed):
            return (
                f"{agreed.by} has agreed, and could be you, since one of you may make API tokens: only logins from "
                "outside the cluster count then (OpenID Connect, client certificates)"
            )
    if not asked_of(leader, caller, request.thing, request.missing()):
        return f"this is for {' and '.join(dict.fromkeys(asked.who for asked in request.missing()))}"
    if caller.method not in _OUTSIDE and makes_tokens(leader, request.caller):
        return (
            f"{request.caller.subject} may make API tokens, and so could be two people: only logins from outside the "
            "cluster count (OpenID Connect, client certificates)"
        )
    is_for_role = all(asked.rule == GRANTS_RULE for asked in request.asked)  # which an admin gives alone
    if not is_for_role and not _maker(leader, request.caller).isdisjoint(new.names):
        return f"{request.caller.subject} is a token that you have made, or its maker yours: somebody else agrees"
    return ""


def _names(caller: Caller) -> frozenset[str]:
    """All by which somebody is known. Groups are no names."""
    return frozenset(name for name in names_of(caller) if not name.startswith("group:"))


def _maker(leader: Coordinator, caller: Caller) -> frozenset[str]:
    """The names of whoever has made this token, if it is one: they may have kept it."""
    token = leader.rights.token_of(caller.subject)
    return names_of_login(token.maker) if token is not None and token.maker else frozenset()


def _is_of_cluster(thing: str) -> bool:
    """An admin of a tenant has no say there."""
    return thing == str(CLUSTER) or thing.startswith("queue ")


def _workflow_of(thing: str) -> Thing | None:
    kind, _, name = thing.partition(" ")
    return Thing("Workflow", name) if kind == "workflow" else None


def _manages(leader: Coordinator, caller: Caller, thing: str) -> bool:
    right = (Permission.CLUSTER_ADMIN, CLUSTER) if _is_of_cluster(thing) else (Permission.ACCESS, TENANT)
    return leader.rights.verdict(caller, *right).answer != "no"


def may_see_before(leader: Coordinator, caller: Caller, request: Request) -> bool:
    """Those who are asked to agree do, and whoever may read it anyway."""
    if asked_of(leader, caller, request.thing, request.asked):
        return True
    if request.operation in CHANGES_RULES or _is_of_cluster(request.thing):
        return _manages(leader, caller, request.thing)
    reads = Permission.WORKFLOWS if request.operation in _CHANGES_WORKFLOW + MOVES_LABEL else Permission.READ
    return leader.rights.verdict(caller, reads, _workflow_of(request.thing) or TENANT).answer == "yes"


def _before(leader: Coordinator, request: Request) -> bytes:
    """The rules, or the live definition, that a call would replace. Of what was urgent the one before its own."""
    state, tenant = leader.state, request.caller.tenant
    if request.operation in CHANGES_RULES:
        row = state.rights.texts.get(tenant if request.operation == "putRules" else ALL)
        return row.text.encode() if row is not None else b""
    thing = _workflow_of(request.thing) if request.operation in _CHANGES_WORKFLOW else None
    workflow = state.workflows.get(key_of(tenant, thing.name)) if thing is not None else None
    if workflow is None:
        return b""
    version = (
        workflow.numbered(_live_before(workflow, request)) if request.was_carried_out else workflow.current
    )
    return state.definitions[version.plan].payload if version is not None else b""


def _live_before(workflow: Workflow, request: Request) -> int:
    """When this was asked for. 0: it was not there."""
    if workflow.labels is not None and request.version:
        moves = [each for each in moves_since(workflow, request) if each.label == LIVE]
        return moves[0].old if moves else workflow.current.version
    newest = request.version.partition(" ")[0]
    return int(newest) if newest.isdecimal() else 0
