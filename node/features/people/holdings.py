"""Every value that an execution holds, with its place. Values stay as they are stored: sealed, marked, cut out.

Errors and other texts are made values too, so that nothing is opened before somebody has decided whose it is.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Any, Final, Protocol, cast

from msgspec import Struct
from msgspec import json as msgspec_json

from node.coordinator.state.asked import Asked
from node.coordinator.state.deadletters import DeadLetter, letter_id
from node.coordinator.state.journal import Kind, operation_of
from node.coordinator.state.state import Attempt, Execution, Kept, Loop, Scope, State, scopes_of, spawned
from node.values.fields import Plain
from node.values.references import array_of, fields_of, object_of, text_element, text_of_element
from workflow.messages import ControlPlan, StepError

PLACES: Final = {
    "input": "input",
    "tag": "tag",
    "result": "result of step",
    "item": "item of loop",
    "state": "state",
    "signal": "signal",
    "question": "question of step",
    "answer": "answer to step",
    "error": "error of step",
    "note": "note",
    "dead_letter": "dead letter",
    "log": "log of step",
    "kept": "kept value",
    "call": "body of call",
}
"""Each with how people call it, before its name."""
_ITEMS_OF_PIECE: Final = 100


class Piece(Struct, frozen=True, array_like=True, gc=False):
    """One value. `name`: of the input, step or signal; `path`: its place in the loops around."""

    place: str
    name: str
    value: Plain
    path: tuple[int, ...] = ()
    at: float = 0.0


class Holding(Struct, frozen=True, array_like=True):
    """An execution with its values, or with some of them: those of a big one come in several. No `status`: it is gone,
    or hidden from the caller. `has_unnamed`: its items are to name people, and none has yet."""

    id: str
    is_hidden: bool = False
    number: int = 0
    workflow: str = ""
    status: str = ""
    finished_at: float = 0.0
    pieces: list[Piece] = []
    has_unnamed: bool = False


class KeptValue(Protocol):
    """What is read here of a value of /v1/kv."""

    value: bytes
    changed_at: float


class KeptValues(Protocol):
    """The same of their table."""

    def get(self, name: tuple[str, str], /) -> KeptValue | None:
        """By tenant and key."""
        ...

    def page(self, tenant: str, *, prefix: str, after: str | None, limit: int) -> list[tuple[str, KeptValue]]:
        """In the order of keys."""
        ...


def kept_values(state: State) -> KeptValues:
    """The table of /v1/kv."""
    return cast(KeptValues, state.more["kv"])


@lru_cache(maxsize=32)
def has_item_subjects(definition: bytes) -> bool:
    """Does a loop of this canonical definition say whom its items are about?"""
    steps: list[dict[str, Any]] = msgspec_json.decode(definition).get("nodes") or []
    return any(
        step.get("type") == "for_each" and (step.get("subject") or (step.get("data") or {}).get("subject"))
        for step in steps
    )


def place_text(place: str, name: str) -> str:
    """For people: `result of step "note"`."""
    return f'{PLACES[place]} "{name}"' if name else PLACES[place].partition(" of ")[0]


def pieces_of(x: Execution, plan: ControlPlan, letters: Iterable[DeadLetter]) -> Iterator[Piece]:
    """In an order that stays while the execution does not change."""
    if x.context is not None:
        fields = fields_of(x.context)
        for key, value in [(text_element(""), x.context)] if fields is None else fields:
            yield Piece("input", text_of_element(key) or "", value)
    for name, text in x.tags.items():
        yield Piece("tag", name, text_element(text))
    for scope in scopes_of(x):
        yield from _of_scope(scope, plan)
    if x.shared is not None:
        yield Piece("state", "", x.shared)
    for name, queue in (x.signals or {}).items():
        yield from (Piece("signal", name, value) for value in queue)
    for asked in x.closed or ():
        yield from _of_question(asked, _step_of(plan, asked.segment))
    yield from _of_journal(x)
    for letter in letters:
        yield Piece("dead_letter", letter_id(letter.number), _error(letter.error), letter.path, letter.at)


def _step_of(plan: ControlPlan, segment: int) -> str:
    return plan.step_ids[plan.segments[segment].steps[-1]]


def _of_scope(scope: Scope, plan: ControlPlan) -> Iterator[Piece]:
    for step, value in sorted(scope.outputs.items()):
        yield Piece("result", plan.step_ids[step], value, scope.path)
    if scope.item:
        yield Piece("item", "", scope.item, scope.path)
    for attempt in scope.attempts.values():
        yield from _of_attempt(attempt, plan, scope.path)
    for segment, kept in (scope.kept or {}).items():
        yield from _of_loop(kept, plan, _step_of(plan, segment), scope.path)
        for value in filter(None, (kept.outcome, *spawned(kept))):
            yield Piece("state", _step_of(plan, segment), value, scope.path)
    for segment, brought in (scope.brought or {}).items():
        for value in filter(None, (brought.resume, brought.edited)):
            yield Piece("state", _step_of(plan, segment), value, scope.path)


def _of_attempt(attempt: Attempt, plan: ControlPlan, path: tuple[int, ...]) -> Iterator[Piece]:
    step, loop = _step_of(plan, attempt.segment), attempt.loop
    given = attempt.stop.values() if attempt.stop is not None else ()
    for value in (attempt.resume, attempt.heartbeat, attempt.edited, *given, loop.carry if loop else None):
        if value:
            yield Piece("state", step, value, path)
    if attempt.asked is not None:
        yield from _of_question(attempt.asked, step)
    for decided in attempt.decided or ():
        yield Piece("answer", step, decided.value, path)
    if loop is not None:
        yield from _in_arrays("item", step, loop.items[loop.started :], path)
        yield from _of_loop(loop, plan, step, path)


def _of_loop(loop: Loop | Kept, plan: ControlPlan, step: str, path: tuple[int, ...]) -> Iterator[Piece]:
    yield from _in_arrays("result", step, loop.results, path)
    for body in (loop.begun or {}).values():
        yield from _of_scope(body, plan)


def _in_arrays(place: str, step: str, values: Sequence[bytes], path: tuple[int, ...]) -> Iterator[Piece]:
    for at in range(0, len(values), _ITEMS_OF_PIECE):
        if some := list(filter(None, values[at : at + _ITEMS_OF_PIECE])):
            yield Piece(place, step, array_of(some), path)


def _of_question(asked: Asked, step: str) -> Iterator[Piece]:
    if (ask := asked.ask) is not None:
        shown = object_of(list(zip(map(text_element, ask.names), ask.values[1:], strict=False)))
        said = {"title": ask.title, "text": next(iter(ask.values), None), "shows": shown}
        value = object_of([(text_element(name), each) for name, each in said.items() if each])
        yield Piece("question", step, value, asked.path, asked.since)
    for talk in asked.talk:
        if talk.text:
            yield Piece("question", step, talk.text, asked.path, talk.at)
    if asked.outcome:
        yield Piece("answer", step, asked.outcome, asked.path, asked.closed_at)


def _of_journal(x: Execution) -> Iterator[Piece]:
    last = None
    for entry in x.journal:
        if entry.error is not None and (entry.kind != Kind.FINISHED or entry.error != last):
            last = entry.error
            yield Piece("error", last.node or "", _error(last), entry.path, entry.at)
        elif entry.kind == Kind.CANCELLING and entry.text:
            yield Piece("note", "", text_element(entry.text), at=entry.at)
        elif entry.kind == Kind.OPERATION and (reason := operation_of(entry).get("reason")):
            yield Piece("note", "", text_element(str(reason)), entry.path, entry.at)


def _error(error: StepError) -> bytes:
    said = {"code": error.code, "message": error.message, "item": error.item}
    return object_of([(text_element(name), text_element(text)) for name, text in said.items() if text])
