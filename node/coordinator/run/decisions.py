"""Which steps take a signal, and who may decide an approval. Pure.

The leader asks here before it proposes a signal, and `apply` whether a step may still come to wait for it. What steps
wait for is read from their definition; what is computed there is known when a step begins to wait, and kept with it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from node.caller import Known
from node.coordinator.state.asked import HANDED_ON, Asked
from node.coordinator.state.program import Program
from node.coordinator.state.state import PHASE_MASK, Attempt, Execution, Phase, Scope, Stage, scopes_of
from node.values.references import fields_of, object_of
from workflow import codec
from workflow.level2.decisions import CLAIMED, signal_name
from workflow.level2.questions import Asks, asks_of
from workflow.level2.shapes import has_template
from workflow.messages import Deciders

APPROVAL: Final = "approval"
_TYPES: Final = frozenset({APPROVAL, "wait_signal"})
LOGINS: Final = frozenset({"local", "token", "jwt", "cert", "group"})
"""What an entry of `approvers` may begin with, to mean one kind of login."""
names_shown_max: Final = 20
_NIL: Final = codec.encode(None)
_texts: Final = msgspec.msgpack.Decoder(list[str]).decode
_BY: Final = codec.encode("by")
_CLAIMED: Final = codec.encode(CLAIMED)


class Awaited(NamedTuple):
    """What a definition says of a step that waits for a signal."""

    segment: int
    step: str
    type: str
    name: str | None  # None: it is computed
    begins: str  # what a computed name begins and ends with
    ends: str
    approvers: tuple[str, ...] | None  # None: they are computed; (): whoever may send signals
    deciders: Deciders | None = None  # of an approval that asks for more than one decision (counting.py)
    asks: Asks | None = None  # of an approval that has more to it than yes or no

    def may_be(self, name: str) -> bool:
        """Could it wait for a signal of this name?"""
        if self.name is not None:
            return name == self.name
        enough = len(name) >= len(self.begins) + len(self.ends)
        return enough and name.startswith(self.begins) and name.endswith(self.ends)

    def shown(self) -> str:
        """Its signal, for people."""
        return self.name if self.name is not None else f"{self.begins}…{self.ends}"


class _Node(msgspec.Struct):
    id: str
    data: dict[str, Any] | None = None


class _Payload(msgspec.Struct):
    nodes: list[_Node] = []


_decode_payload: Final = msgspec.json.Decoder(_Payload).decode


def awaited_in(program: Program, payload: bytes) -> tuple[Awaited, ...] | None:
    """Of all steps that wait for signals, in their order. None: the definition cannot be read."""
    plan = program.plan
    try:
        data = {node.id: node.data or {} for node in _decode_payload(payload).nodes}
    except msgspec.MsgspecError:
        return None
    found = []
    for segment in plan.segments:
        step = segment.steps[0]  # what waits outside begins its segment
        id, type = plan.step_ids[step], plan.step_types[step]
        if type in _TYPES:
            if id not in data:
                return None
            asked = _awaited(segment.index, id, type, data[id])
            found.append(asked._replace(deciders=plan.deciders.get(step)))
    return tuple(found)


def _awaited(segment: int, step: str, type: str, data: Mapping[str, Any]) -> Awaited:
    name = str(signal_name(step, type, data))
    approvers: tuple[str, ...] | None = ()
    if type == APPROVAL and data.get("approvers"):
        approvers = None if has_template(data["approvers"]) else tuple(map(str, data["approvers"]))
    asks = asks_of(data) if type == APPROVAL else None
    if not has_template(name):
        return Awaited(segment, step, type, name, "", "", approvers, asks=asks)
    begins, ends = name.partition("{{")[0], name.rpartition("}}")[2]
    return Awaited(segment, step, type, None, begins, ends, approvers, asks=asks)


# ---- who may decide --------------------------------------------------------------------------------------------


def names_of(caller: Known | None) -> frozenset[str]:
    """What a login is called among approvers: by its subject, by the name in it, by its groups. No name that somebody
    chose can be taken for a login of another kind."""
    if caller is None or not caller.role:  # the node itself; somebody who has an address, and no login
        return frozenset()
    return names_of_login(caller.subject).union(f"group:{group}" for group in caller.groups)


def names_of_login(subject: str) -> frozenset[str]:
    """The same without groups: two logins that share a name are one person."""
    found = {subject}
    kind, _, name = subject.partition(":")
    if kind == "token":  # token:ID (NAME)
        id, _, given = name.partition(" (")
        found.add(f"token:{id}")
        name = given[:-1]
    if name and name.partition(":")[0] not in LOGINS:
        found.add(name)
    return frozenset(found)


def login_of(subject: str) -> str:
    """The one of these names that nobody else has: of a token its id."""
    return subject.partition(" (")[0] if subject.startswith("token:") else subject


def may_decide(approvers: Iterable[str], caller: Known | None) -> bool:
    """Without approvers whoever may send a signal may."""
    approvers = list(approvers)
    return not approvers or not names_of(caller).isdisjoint(approvers)


def asked_in(
    each: Awaited | None, kept: bytes | None, asked: Asked | None, *, named: bool = False
) -> list[str]:
    """Who may decide a step by now; sealed for some tenants. Nobody in particular: whoever may send signals.

    `kept`: `Attempt.approvers`; computed ones are not known of what has waited since feature level 1. `named`: only
    those whom the workflow names."""
    approvers = _texts(kept) if kept is not None else list((each.approvers if each else None) or ())
    if approvers and asked is not None:
        approvers += [*asked.deputies, *(() if named else asked.handed_to)]
    return approvers


def has_handed_on(asked: Asked | None, login: str) -> bool:
    """Has this person handed a question on, and not got it back?"""
    names, has = names_of_login(login), False
    for talk in asked.talk if asked is not None else ():
        if talk.kind == HANDED_ON:
            has = talk.to not in names and (has or not names.isdisjoint(names_of_login(talk.by)))
    return has


def signed(value: bytes, by: str) -> bytes:
    """An encoded decision, or result of an approval, with the login that it is of. What stood there is a claim. Raises
    ReferenceInvalid."""
    fields = fields_of(value)
    if fields is None:
        return value
    said = dict(fields)
    claimed, login = said.pop(_BY, None), codec.encode(by)
    said.pop(_CLAIMED, None)
    said[_BY] = login
    if claimed not in (None, login, _NIL):
        said[_CLAIMED] = claimed
    return object_of(list(said.items()))


def listed(names: Sequence[str]) -> str:
    """Signals or approvers, for people."""
    more = len(names) - names_shown_max
    return ", ".join(names[:names_shown_max]) + (f" and {more} more" if more > 0 else "")


# ---- what waits ------------------------------------------------------------------------------------------------


Place = tuple[int, tuple[int, ...], int]
"""Segment, loop path and number of an attempt: the number grows when it begins to wait."""


def waiting_for(x: Execution, name: str) -> Iterator[tuple[Scope, Attempt]]:
    """Steps that wait for this signal now, in the order in which they get it."""
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            if attempt.stage == Stage.SIGNAL and attempt.name == name:
                yield scope, attempt


def place_of(scope: Scope, attempt: Attempt) -> Place:
    """Names an attempt while it waits."""
    return attempt.segment, scope.path, attempt.number


def awaited_now(x: Execution) -> set[str]:
    """Names of the signals that steps of an execution wait for now."""
    return {
        attempt.name or ""
        for scope in scopes_of(x)
        for attempt in scope.attempts.values()
        if attempt.stage == Stage.SIGNAL
    }


def has_ended_round(x: Execution, program: Program, segment: int, name: str | None = None) -> bool:
    """Return whether a round of this approval step has ended, by a decision, a timeout or a failure.

    A round is one wait of the step: for one iteration of a loop, or again after a retry. With `name`, only rounds that
    waited for that signal count. The result is False for any other type of step.
    """
    signals = {asked.signal for asked in x.closed or () if asked.segment == segment}
    if signals:
        return name is None or name in signals
    return program.plan.step_ids[program.segments[segment].steps[0]] in (x.evicted_approvals or ())


def holds(program: Program, outer: int, segment: int) -> bool:
    """Is a segment inside the loop that this outer one is, however deep?"""
    body = program.scope_of[segment]
    while body:
        loop = program.loop_of[body]
        if loop == outer:
            return True
        body = program.scope_of[loop]
    return False


def may_come(x: Execution, program: Program, segment: int, *, is_repeated: bool = False) -> bool:
    """May a segment yet come to wait: one that does not wait now, and has not waited? `is_repeated`: one that waited
    may do so again, as the rounds of a `while_loop`."""
    if x.ending:
        return False
    body = program.scope_of[segment]
    for scope in scopes_of(x):
        if scope.body == body and may_come_in(scope, program, segment, is_repeated=is_repeated):
            return True
    if not body:
        return False
    loop = program.loop_of[body]
    step = program.segments[loop].steps[0]
    return may_come(x, program, loop, is_repeated=program.plan.step_types[step] == "while_loop")


def may_come_in(scope: Scope, program: Program, segment: int, *, is_repeated: bool = False) -> bool:
    """The same for one of the scopes that it runs in."""
    if scope.failed is not None:
        return False
    phase = scope.phases[program.local[segment]] & PHASE_MASK
    if phase == Phase.OPEN:
        return _may_wait_again(scope.attempts[segment], is_repeated)
    return phase == Phase.UNRESOLVED


def _may_wait_again(attempt: Attempt, is_repeated: bool) -> bool:
    if attempt.loop is not None:
        return is_repeated or attempt.loop.started < len(attempt.loop.items)
    if attempt.stage == Stage.SIGNAL:
        return False
    return is_repeated or attempt.resume is None
