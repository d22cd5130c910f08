"""The question of an approval on the side of the leader: as somebody sees it, and what they may say about it.

Part of the coordinator, in a file of its own: it uses the coordinator's parts.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import msgspec
from msgspec import Struct

from node.caller import RECOVERY, Caller, acting_as, current_caller, who_asks
from node.coordinator.leader.rights import workflow_of
from node.coordinator.leader.signals import At, for_callers
from node.coordinator.run import commands as c
from node.coordinator.run.asking import asked_of, closed_max
from node.coordinator.run.counting import decided_value
from node.coordinator.run.decisions import (
    APPROVAL,
    Awaited,
    asked_in,
    awaited_in,
    may_decide,
    names_of,
    names_of_login,
    place_of,
)
from node.coordinator.run.operations import is_repetition
from node.coordinator.run.values import NIL
from node.coordinator.run.votes import votes_of
from node.coordinator.state.asked import ASKED_BACK, ESCALATED, HANDED_ON, REPLIED, Asked
from node.coordinator.state.program import Program
from node.coordinator.state.state import Attempt, Execution, Scope, Stage, scope_at
from node.errors import Conflict, NotFound, Problem, RequestInvalid
from node.rights.permissions import Permission
from node.values.fields import Plain, Value
from node.values.references import find

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class TalkView(Struct, frozen=True, array_like=True):
    """See `asked.Talk`."""

    kind: str
    at: float
    by: str
    to: list[str]
    text: Value


class QuestionView(Struct, frozen=True, array_like=True, kw_only=True):
    """A question that is open, or was. `why_not`: whoever asks may not answer it; "": they may."""

    execution_id: str
    tenant: str
    workflow_id: str
    step: str
    path: tuple[int, ...]
    signal: str
    status: str  # see state/asked.py
    title: Value
    text: Value
    names: tuple[str, ...]  # of `values`, which it shows
    values: list[Value]
    form: Plain  # JSON: the declarations by name
    choices: tuple[str, ...]
    link: bool
    since: float
    until: float  # 0: it has no time limit
    closed_at: float
    approvers: list[str]  # none: whoever may send signals
    needed: int
    outcome: Value  # the decision, which has `decisions` where several decide; or these alone; or null
    talk: list[TalkView]
    why_not: str
    may_reply: bool
    payloads: tuple[str, ...] = ()  # names of those in what it shows, and in its answers
    is_marked: bool = False  # its execution is


class _Found(NamedTuple):
    x: Execution
    each: Awaited
    asked: Asked
    open: tuple[Scope, Attempt] | None


async def question_view(leader: Coordinator, id: str, step: str, path: tuple[int, ...]) -> QuestionView:
    """For who may read its execution, and for those whom it concerns. Raises NotFound for everybody else, too."""
    caller = current_caller()
    with acting_as(None):
        x, plan = await leader.live_or_ended(id)
    unknown = NotFound(f"no execution {id!r} is known")
    if caller is not None and caller.tenant != x.tenant:
        raise unknown
    may_read = (
        caller is None
        or caller.method == RECOVERY
        or leader.rights.verdict(caller, Permission.READ, workflow_of(x.workflow_id)).answer == "yes"
    )
    try:
        program = Program(plan) if x.status else leader.state.definitions[x.plan].program
        found = await _find(leader, x, program, step, path)
    except NotFound:
        if may_read:
            raise
        raise unknown from None
    view = await _view(leader, found, caller)
    if not may_read and not (caller is not None and _concerns(leader, caller, found, view)):
        raise unknown
    return msgspec.structs.replace(view, approvers=for_callers(view.approvers))


async def _find(
    leader: Coordinator, x: Execution, program: Program, step: str, path: tuple[int, ...]
) -> _Found:
    awaited = leader.signalling.awaited(x.plan) or awaited_in(program, await leader.fetch_plan(x.plan)) or ()
    each = next((each for each in awaited if each.step == step and each.type == APPROVAL), None)
    if each is None:
        raise NotFound(f"the workflow of execution {x.id} has no approval {step[:200]!r}")
    scope = None if x.status else scope_at(x, program, each.segment, path)
    attempt = scope.attempts.get(each.segment) if scope is not None else None
    if scope is not None and attempt is not None and attempt.stage == Stage.SIGNAL:
        return _Found(x, each, asked_of(scope, attempt), (scope, attempt))
    for asked in reversed(x.closed or ()):
        if (asked.segment, asked.path) == (each.segment, path):
            return _Found(x, each, asked, None)
    if program.scope_of[each.segment] and not path:
        raise NotFound(f"step {step} is inside a loop: say with `path` for which item it asks")
    at = "".join(f"[{index}]" for index in path)
    raise NotFound(
        f"step {step}{at} of execution {x.id} has not asked yet, or that is not kept: of questions that are over an "
        f"execution keeps the last {closed_max}"
    )


async def _view(leader: Coordinator, found: _Found, caller: Caller | None) -> QuestionView:
    x, each, asked, place = found
    ask, asks, attempt = asked.ask, each.asks, place[1] if place is not None else None
    view = QuestionView(
        execution_id=x.id,
        tenant=x.tenant,
        is_marked=bool(x.key_rows),
        workflow_id=x.workflow_id,
        step=each.step,
        path=asked.path,
        signal=asked.signal,
        status=asked.status,
        title=(ask.title if ask is not None else None) or NIL,
        text=ask.values[0] if ask is not None else NIL,
        names=ask.names if ask is not None else (),
        values=ask.values[1:] if ask is not None else [],
        form=msgspec.json.encode({name: one.declared for name, one in asks.form.items()} if asks else {}),
        choices=asks.choices if asks is not None else (),
        link=asks is not None and asks.link,
        since=asked.since,
        until=asked.until,
        closed_at=asked.closed_at,
        approvers=asked_in(each, attempt.approvers if attempt is not None else asked.approvers, asked),
        needed=each.deciders.needed if each.deciders is not None else 1,
        outcome=decided_value(attempt) if attempt is not None else asked.outcome or NIL,
        talk=[
            TalkView(
                talk.kind,
                talk.at,
                talk.by,
                list(asked.deputies) if talk.kind == ESCALATED else [talk.to] if talk.to else [],
                talk.text or NIL,
            )
            for talk in asked.talk
        ],
        why_not="it is not open any more",
        may_reply=attempt is not None and caller is not None and may_reply(leader, caller, x, asked),
    )
    why_not = view.why_not if attempt is None else await _why_not(leader, caller, x, each, attempt)
    approvers = await leader.signalling.readable(x, view.approvers)
    payloads = tuple(
        one.hash.hex() for value in (view.text, *view.values, view.outcome) for one in find(value)
    )
    return msgspec.structs.replace(view, why_not=why_not, approvers=approvers, payloads=payloads)


async def _why_not(
    leader: Coordinator, caller: Caller | None, x: Execution, each: Awaited, attempt: Attempt
) -> str:
    if caller is not None and not may_ever(leader, caller, Permission.OPERATE, x):
        return f"{caller.subject} may not send signals to this execution ({Permission.OPERATE})"
    try:
        await leader.signalling.check_answerer(x, each, attempt, is_placed=True)
    except (Conflict, RequestInvalid) as error:
        return error.message
    return ""


def may_ever(leader: Coordinator, caller: Caller, permission: Permission, x: Execution) -> bool:
    """May the caller do that to this execution: now, when others agree, or after a fresh login?"""
    verdict = leader.rights.verdict(caller, permission, workflow_of(x.workflow_id))
    return verdict.answer != "no" or verdict.max_age_s is not None


def may_reply(leader: Coordinator, caller: Caller, x: Execution, asked: Asked) -> bool:
    """Of an open question: does it wait for a word of this caller?"""
    return (
        asked.asked_back is not None
        and _has_started(x, caller)
        and may_ever(leader, caller, Permission.START, x)
    )


def _has_started(x: Execution, caller: Caller | None) -> bool:
    return any(not names_of(caller).isdisjoint(names_of_login(login)) for login in x.started_by or ())


def _concerns(leader: Coordinator, caller: Caller, found: _Found, view: QuestionView) -> bool:
    """Whoever may answer it, or could have, and whoever was asked back."""
    if may_decide(view.approvers, caller) and may_ever(leader, caller, Permission.OPERATE, found.x):
        return True
    was_asked_back = any(talk.kind == ASKED_BACK for talk in found.asked.talk)
    return (
        was_asked_back
        and _has_started(found.x, caller)
        and may_ever(leader, caller, Permission.START, found.x)
    )


async def say(
    leader: Coordinator, id: str, at: At, *, kind: str, to: str, text: bytes | None, key: str
) -> None:
    """Hand on, ask back or reply; durable when it returns. Raises NotFound, Conflict, and RequestInvalid for whoever
    may not."""
    step, path = at
    await leader.read_barrier()
    x, plan = await leader.live_or_ended(id)
    if is_repetition(x, key):
        return
    program = Program(plan) if x.status else leader.state.definitions[x.plan].program
    _, each, _, place = await _find(leader, x, program, step, path)
    if place is None:
        raise Conflict(f"the question of step {step} is not open any more")
    waits, by = place_of(*place), who_asks()[0]
    if kind != REPLIED:
        await leader.signalling.check_answerer(x, each, place[1], is_placed=False)
    elif not _has_started(x, current_caller()):
        message = f"{by} has not started execution {id}: whoever has, replies"
        raise RequestInvalid(message, code="not_an_approver", status=403)
    if kind == HANDED_ON:
        await _check_heir(leader, x, each, place[1], to)
    if kind == ASKED_BACK and not x.started_by:
        raise Conflict(
            f"nobody is known to have started execution {id} (a schedule, a hook): nobody can be asked"
        )
    refusal = leader._leader.admission.signal(leader.state)
    if refusal is not None:
        raise refusal
    await leader.propose(
        c.Say(id, step, waits, kind, by, to, text, key), size=len(text or b"") + len(to) + len(by)
    )


async def _check_heir(leader: Coordinator, x: Execution, each: Awaited, attempt: Attempt, to: str) -> None:
    """Raises RequestInvalid where a question could not be answered by `to`, or would get more votes by that."""
    deciders, votes, problem = each.deciders, votes_of(attempt), ""
    has_several = deciders is not None and deciders.needed > 1

    def is_it(login: str) -> bool:
        return not names_of_login(login).isdisjoint(names_of_login(to))

    if is_it(who_asks()[0]):
        problem = "is yourself"
    elif deciders is not None and deciders.not_starter and any(map(is_it, x.started_by or ())):
        problem = "has started the execution, and does not decide"
    elif has_several and to.startswith("group:"):
        problem = "is a group; where several decide, one vote goes to one person"
    elif has_several and (why := votes.why_not_to(who_asks()[0], to)):
        problem = why
    elif has_several and not votes.has_had(to):
        approvers = await leader.signalling.readable(x, leader.signalling.approvers(x, attempt))
        problem = "is asked already, and has one vote" if any(map(is_it, approvers)) else ""
    if problem:
        message = f"it cannot be handed on: {to} {problem}"
        raise RequestInvalid(message, code="invalid_value", status=400, problems=[Problem("to", problem)])
