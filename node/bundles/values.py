"""Every text and all bytes that a recording can hold: what each is, and the one walk over them. Pure.

It is a list of what may stay. A field that is not in it counts as somebody's text or value, and a test names it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from enum import Enum, auto
from functools import cache
from types import UnionType
from typing import Annotated, Any, Final, TypeVar, Union, get_args, get_origin, get_type_hints

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.replay.source import AnyMove, Source, moves_of
from node.coordinator.run import commands as c
from node.coordinator.run import moves as m
from node.coordinator.state.deadletters import letter_id
from node.coordinator.state.journal import Entry, Kind, operation_of, steps_of
from node.coordinator.state.recordings import Part, encode_moves
from node.coordinator.state.state import Execution, decode_control, decode_execution, encode_execution
from node.coordinator.state.usage import decode_usage, encode_usage
from workflow.messages import BREAKPOINT, ControlPlan

T = TypeVar("T")


class Has(Enum):
    """What a field has."""

    OURS = auto()  # made by the engine, or copied from the definition: ids, steps, statuses, times
    KEYS = auto()  # about keys, subjects and what lies elsewhere: it is in no bundle
    VALUE = auto()
    INPUTS = auto()  # the value of all of them
    RESULTS = auto()  # values by the number or the id of their step
    RESULT = auto()  # the value of the step that its struct names
    ITEM = auto()  # `{item, index, outer}`
    STATE = auto()  # what steps share
    DIGEST = auto()  # of values
    TEXT = auto()  # somebody's: a person, a host, a key
    NAME = auto()  # the same, unless the definition has it
    TAGS = auto()  # a TEXT by its NAME
    POLICY_KEYS = auto()  # TEXT values by key expression, which is copied from the definition
    PORT = auto()  # a TEXT, unless it is one
    CODE = auto()  # of an error, or its type
    ERROR = auto()  # its text; a reason
    BEGINNING = auto()  # of an item
    RECORD = auto()  # an encoded execution
    USAGE = auto()  # encoded
    TOLD = auto()  # the text of an entry, by its kind
    ANSWER = auto()  # of `outside`, by what was asked


_SCOPE: Final = {Has.OURS: "phases doubts", Has.RESULTS: "outputs", Has.ITEM: "item"}
_OF_ATTEMPT: Final = {Has.OURS: "id"}
_OF_OPERATOR: Final = {Has.OURS: "id", Has.TEXT: "by key claimed_by", Has.ERROR: "reason"}

FIELDS: Final[dict[str, dict[Has, str]]] = {
    "Execution": {
        **_SCOPE,
        Has.OURS: "phases doubts id plan workflow_id status ending origin",
        Has.KEYS: "payloads key_rows",
        Has.INPUTS: "context",
        Has.STATE: "shared",
        Has.VALUE: "signals",
        Has.TEXT: "signal_ids operations keys trace started_by",
        Has.NAME: "tenant label evicted_approvals",
        Has.TAGS: "tags",
    },
    "Body": {**_SCOPE, Has.POLICY_KEYS: "item_keys"},
    "Attempt": {
        Has.NAME: "name",
        Has.VALUE: "resume heartbeat edited approvers",
        Has.USAGE: "used",
        Has.DIGEST: "digest",
        Has.TEXT: "node",
    },
    "Loop": {Has.ITEM: "items", Has.VALUE: "results carry", Has.DIGEST: "digest", Has.POLICY_KEYS: "keys"},
    "Spawn": {Has.ITEM: "items", Has.VALUE: "carry", Has.DIGEST: "digest", Has.POLICY_KEYS: "keys"},
    "Kept": {Has.VALUE: "results outcome", Has.DIGEST: "digest"},
    "Brought": {Has.VALUE: "resume edited"},
    "StepError": {Has.OURS: "node place", Has.CODE: "code type", Has.ERROR: "message", Has.BEGINNING: "item"},
    "Failure": {Has.CODE: "code", Has.ERROR: "message"},
    "DeadLetter": {
        Has.OURS: "kind execution_id step step_type queue workflow_id",
        Has.NAME: "tenant",
        Has.TEXT: "fingerprint",
    },
    "Decided": {Has.TEXT: "by", Has.VALUE: "value", Has.PORT: "choice"},
    "Asked": {Has.OURS: "status", Has.NAME: "signal", Has.VALUE: "approvers outcome"},
    "Ask": {Has.VALUE: "title values", Has.NAME: "names", Has.TEXT: "deputies"},
    "Talk": {Has.OURS: "kind", Has.TEXT: "by to", Has.VALUE: "text"},
    "Entry": {Has.OURS: "timings steps", Has.TOLD: "text", Has.USAGE: "usage", Has.TEXT: "node"},
    "Ancestor": {Has.OURS: "id steps"},
    "Parent": {Has.OURS: "id on_cancel"},
    "Paused": {Has.TEXT: "by claimed_by", Has.ERROR: "reason"},
    "Starter": {Has.OURS: "table on_full", Has.TEXT: "name key batch by delivery"},
    "RetryState": {Has.OURS: "in_doubt children lost_loops"},
    "InDoubtWrite": {Has.OURS: "step key_suffix"},
    "ChildLink": {Has.OURS: "step execution_id"},
    "LostLoop": {Has.OURS: "step"},
    "Migrated": {Has.OURS: "unkept"},
    "Usage": {Has.NAME: "meters", Has.TEXT: "input_hash"},
    "Occupied": {Has.NAME: "kind"},
    "Size": {Has.NAME: "counts"},
    "SegmentResult": {Has.RESULTS: "outputs", Has.STATE: "state", Has.KEYS: "marked", Has.ERROR: "problems"},
    "Wait": {Has.OURS: "kind", Has.NAME: "name", Has.VALUE: "data", Has.KEYS: "key"},
    "Taken": {Has.ANSWER: "answer"},
    "Done": {Has.STATE: "state", Has.TEXT: "node"},
    "TurnedAway": {Has.ERROR: "why"},
    "ChildEnded": {Has.VALUE: "outcome"},
    "Image": {Has.RECORD: "record"},
    "Before": {Has.RECORD: "record", Has.OURS: "control payload"},
    "Settled": {Has.OURS: "step ports", Has.RESULT: "value"},
    "Spawned": {Has.OURS: "step"},
    "Shared": {Has.STATE: "value", Has.OURS: "steps"},
    "Completed": {**_OF_ATTEMPT, Has.VALUE: "heartbeat", Has.TEXT: "node"},
    "Lost": {**_OF_ATTEMPT, Has.CODE: "code", Has.ERROR: "reason", Has.VALUE: "heartbeat", Has.TEXT: "node"},
    "Withdrawn": _OF_ATTEMPT,
    "Held": _OF_ATTEMPT,
    "TimerFired": _OF_ATTEMPT,
    "Cancel": {Has.OURS: "id", Has.ERROR: "reason"},
    "Signal": {Has.OURS: "id", Has.NAME: "name", Has.VALUE: "payload", Has.TEXT: "key by"},
    "Pause": _OF_OPERATOR,
    "Resume": _OF_OPERATOR,
    "Terminate": _OF_OPERATOR,
    "SkipStep": {**_OF_OPERATOR, Has.RESULT: "value"},
    "Continue": {**_OF_OPERATOR, Has.OURS: "id step", Has.VALUE: "input"},
    "LetGo": {Has.OURS: "breakpoint ended", Has.TEXT: "by"},
    "Stopped": {Has.OURS: "step by", Has.VALUE: "inputs", Has.RESULTS: "results"},
    "RedriveLetters": {Has.VALUE: "edited"},
    "ResolveLetter": {Has.RESULT: "value"},
    "ParkAttempts": {Has.NAME: "breaker", Has.OURS: "attempts"},
    "Say": {Has.OURS: "id step kind", Has.TEXT: "by to key", Has.VALUE: "text"},
}
"""By the name of the struct. The keys of a `dict` of values are names."""

OF_OPERATIONS: Final[dict[str, Has]] = {
    **dict.fromkeys(("event", "step", "steps", "given", "origin", "at", "kept", "generation"), Has.OURS),
    **dict.fromkeys(("items", "done", "failed", "count", "missing", "approved"), Has.OURS),
    **dict.fromkeys(("from_version", "to_version", "_pending", "migration"), Has.OURS),
    **dict.fromkeys(("breakpoint", "ended", "edited", "skipped", "parent"), Has.OURS),
    **dict.fromkeys(("name", "breaker"), Has.NAME),
    "choice": Has.PORT,
    "reason": Has.ERROR,
}
"""The same of what an entry says of an operation. Any other is TEXT."""

_TEXT_OF_ENTRY: Final[dict[int, Has]] = {
    **dict.fromkeys((Kind.ACCEPTED, Kind.FINISHED), Has.OURS),
    **dict.fromkeys((Kind.DEAD, Kind.REDRIVEN, Kind.RESOLVED, Kind.PURGED), Has.OURS),
    Kind.SIGNALLED: Has.NAME,
    Kind.CANCELLING: Has.ERROR,
}
_TEXT_OF_ANSWER: Final[dict[int, Has]] = {
    m.About.CHILD: Has.OURS,
    m.About.BREAKPOINT: Has.OURS,
    m.About.NODE_KIND: Has.NAME,
}
_OF_BYTES: Final = frozenset({Has.VALUE, Has.INPUTS, Has.ITEM, Has.STATE, Has.DIGEST})


class Walk:
    """Gives a source anew, with what `value`, `result`, `text` and `thing` make of its parts. Here they change nothing.

    While it goes, `plan` and `payload` are those of then, and `at` is the time of the move."""

    plan: ControlPlan
    payload: bytes
    at: float

    def value(self, has: Has, encoded: bytes) -> bytes:
        """Never an empty one, which stands for none. Also a DIGEST."""
        return encoded

    def result(self, step: str, encoded: bytes) -> bytes:
        """`step` "": it cannot be told."""
        return self.value(Has.VALUE, encoded)

    def text(self, has: Has, text: str) -> str:
        """Never an empty one."""
        return text

    def thing(self, thing: Any) -> Any:
        """Any struct, after its fields."""
        return thing

    def source(self, source: Source) -> Source:
        """It has one part, with the moves up to its record."""
        record = decode_execution(source.record)
        self.plan, self.payload = decode_control(source.control), source.payload
        self._resolved = {
            entry.text: steps[-1][1]
            for entry in record.journal
            if entry.kind == Kind.RESOLVED and (steps := steps_of(entry, self.plan))
        }
        self.at = record.journal[-1].at if record.journal else record.created_at
        encoded, moves = encode_execution(self.walked(record)), moves_of(source.parts, record.moves)
        for number, move in reversed(list(enumerate(moves))):
            if isinstance(move, m.Before) and move.control:
                self.plan, self.payload = decode_control(move.control), move.payload
            self.at = move.at
            moves[number] = self.walked(move)
        parts = [Part(record.recording, 0, len(moves), encode_moves(moves))] if moves else []
        return Source(encoded, source.control, source.payload, parts)

    def walked(self, thing: T) -> T:
        """A struct."""
        kind: Any = type(thing)
        changed = {}
        for name, mapper in _mappers(kind):
            if (found := getattr(thing, name)) is not None:
                changed[name] = mapper(self, found, thing)
        made: T = self.thing(replace(thing, **changed) if changed else thing)  # type: ignore[type-var]
        return made

    def step_id(self, step: int) -> str:
        """By the definition of then; "" if a runner has made the number up."""
        return self.plan.step_ids[step] if 0 <= step < len(self.plan.step_ids) else ""

    def _leaves(self, has: Has, found: Any) -> Any:
        if isinstance(found, str):
            return found and (found if has is Has.OURS else self.text(_for_text(has), found))
        if isinstance(found, bytes):
            return found and self.value(has if has in _OF_BYTES else Has.VALUE, found)
        if isinstance(found, dict):
            return {self._leaves(has, key): self._leaves(has, each) for key, each in found.items()}
        if isinstance(found, list | tuple):
            return found.__class__([self._leaves(has, each) for each in found])
        return found

    def _results(self, found: dict[int | str, bytes], _: Any) -> dict[int | str, bytes]:
        return {
            step: each and self.result(step if isinstance(step, str) else self.step_id(step), each)
            for step, each in found.items()
        }

    def _result(self, found: bytes, owner: m.Settled | c.SkipStep | c.ResolveLetter) -> bytes:
        if isinstance(owner, c.ResolveLetter):
            step = self._resolved.get(letter_id(owner.number), "")
        else:
            step = owner.step if isinstance(owner, m.Settled) else self.step_id(owner.step)
        return found and self.result(step, found)

    def _tags(self, found: dict[str, str], _: Any) -> dict[str, str]:
        return {self._leaves(Has.NAME, name): self._leaves(Has.TEXT, text) for name, text in found.items()}

    def _policy_keys(self, found: dict[str, Any], _: Any) -> dict[str, Any]:
        return {expression: self._leaves(Has.TEXT, keys) for expression, keys in found.items()}

    def _record(self, found: bytes, _: Any) -> bytes:
        return encode_execution(self.walked(decode_execution(found)))

    def _usage(self, found: bytes, _: Any) -> bytes:
        return encode_usage(self.walked(decode_usage(found)))

    def _told(self, found: str, entry: Entry) -> Any:
        if entry.kind == Kind.WAITING:
            kind, space, name = found.partition(" ")
            return kind + space + self._leaves(Has.OURS if kind in ("child", BREAKPOINT) else Has.NAME, name)
        if entry.kind == Kind.OPERATION:
            about = operation_of(entry).items()
            told = {name: self._leaves(OF_OPERATIONS.get(name, Has.TEXT), each) for name, each in about}
            return msgspec.json.encode(told).decode()
        return self._leaves(_TEXT_OF_ENTRY.get(entry.kind, Has.TEXT), found)

    def _answer(self, found: Any, taken: m.Taken) -> Any:
        if isinstance(found, bytes):
            return self._leaves(Has.VALUE, found)
        match taken.about, found:
            case m.About.BREAKER, [destination, reason]:
                return [self._leaves(Has.TEXT, destination), self._leaves(Has.ERROR, reason)]
            case _, [str(code), str(text), bool(retryable)]:
                return [self._leaves(Has.CODE, code), self._leaves(Has.ERROR, text), retryable]
        return self._leaves(_TEXT_OF_ANSWER.get(taken.about, Has.ERROR), found)

    def _structs(self, found: Any, _: Any = None) -> Any:
        if isinstance(found, Struct):
            return self.walked(found)
        if isinstance(found, dict):
            return {self._leaves(Has.NAME, key): self._structs(each) for key, each in found.items()}
        return found.__class__([self._structs(each) for each in found])


def _for_text(has: Has) -> Has:
    return Has.NAME if has in _OF_BYTES else has


Mapper = Callable[[Walk, Any, Any], Any]
"""(walk, what a field has, its struct) -> what it is to have."""
_SPECIAL: Final[dict[Has, Mapper]] = {
    Has.KEYS: lambda *_: None,
    Has.RESULTS: Walk._results,
    Has.RESULT: Walk._result,
    Has.TAGS: Walk._tags,
    Has.POLICY_KEYS: Walk._policy_keys,
    Has.RECORD: Walk._record,
    Has.USAGE: Walk._usage,
    Has.TOLD: Walk._told,
    Has.ANSWER: Walk._answer,
}


@cache
def _mappers(kind: type[Struct]) -> list[tuple[str, Mapper]]:
    def of_leaves(has: Has) -> Mapper:
        return lambda walk, found, _: walk._leaves(has, found)

    listed = _listed(kind)
    mappers: list[tuple[str, Mapper]] = []
    for name, hint in _hints(kind).items():
        has, parts = listed.get(name), list(_parts(hint))
        if has is None and any(map(_is_struct, parts)):
            mappers.append((name, Walk._structs))
        elif has is not Has.OURS and (has is not None or any(map(_may_tell, parts))):
            has = has or Has.TEXT
            mappers.append((name, _SPECIAL.get(has) or of_leaves(has)))
    return mappers


def fields_of_recordings() -> Iterator[tuple[type[Struct], str, Has | None]]:
    """Each field with texts or bytes, and what the list says of it."""
    waiting, seen = [Execution, *_parts(AnyMove), *_parts(_commands())], set()
    while waiting:
        kind = waiting.pop()
        if kind in seen or not _is_struct(kind):
            continue
        seen.add(kind)
        listed = _listed(kind)
        for name, hint in _hints(kind).items():
            parts = list(_parts(hint))
            if name in listed or any(map(_may_tell, parts)):
                yield kind, name, listed.get(name)
            if listed.get(name) is not Has.KEYS:
                waiting += parts


def _commands() -> Any:
    [commanded] = [each for each in get_args(AnyMove) if get_origin(each) is m.Commanded]
    return get_args(commanded)[0]


def _listed(kind: type[Struct]) -> dict[str, Has]:
    return {name: has for has, names in FIELDS.get(kind.__name__, {}).items() for name in names.split()}


def _hints(kind: type[Struct]) -> dict[str, Any]:
    hints = get_type_hints(kind)
    return {name: hints[name] for name in kind.__struct_fields__}


def _parts(hint: Any) -> Iterator[Any]:
    """The types that one is made of."""
    origin = get_origin(hint)
    if origin is Annotated:
        yield from _parts(get_args(hint)[0])
    elif origin in (Union, UnionType, list, tuple, dict, set, frozenset):
        for each in get_args(hint):
            yield from _parts(each)
    elif isinstance(hint, TypeVar):
        yield from _parts(_commands())
    else:
        yield origin or hint


def _is_struct(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, Struct)


def _may_tell(kind: Any) -> bool:
    return not _is_struct(kind) and kind not in (int, float, bool, type(None), ...)
