"""Lists every value of an execution with its place. Values stay as stored: encrypted, classified or offloaded.

Errors and other texts are wrapped as values too, so that nothing is decrypted before its data subject is known.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Any, Final, Protocol, cast

from msgspec import Struct
from msgspec import json as msgspec_json

from node.coordinator.state.executions.approval_request import ApprovalRequest
from node.coordinator.state.executions.call_history import CallHistory, EventKind
from node.coordinator.state.executions.deadletters import DeadLetter, letter_id
from node.coordinator.state.executions.execution import (
    Attempt,
    Execution,
    LoopState,
    SavedLoopProgress,
    Scope,
)
from node.coordinator.state.executions.journal import EntryKind, operation_of
from node.coordinator.state.executions.scopes import scopes_of, spawn_values
from node.coordinator.state.state import State
from node.language.messages import ControlPlan, StepError
from node.values.fields import Plain
from node.values.references import array_of, fields_of, object_of, text_element, text_of_element

PLACES: Final = {
    "input": "input",
    "tag": "tag",
    "result": "result of step",
    "item": "item of loop",
    "arguments": "arguments of step",
    "state": "state",
    "signal": "signal",
    "question": "approval request of step",
    "answer": "response to step",
    "error": "error of step",
    "note": "note",
    "dead_letter": "dead letter",
    "log": "log of step",
    "stream": "value emitted by step",
    "kept": "key-value entry",
    "call": "body of change request",
}
"""The places where a value can be, each with the label that is shown before its name."""
_ITEMS_PER_VALUE: Final = 100


class LocatedValue(Struct, frozen=True, array_like=True, gc=False):
    """A value and its place. `name` is that of the input, step or signal, and `path` is its loop path."""

    place: str
    name: str
    value: Plain
    path: tuple[int, ...] = ()
    at: float = 0.0


class ExecutionValues(Struct, frozen=True, array_like=True):
    """An execution with its values. The values of a large execution are split over several of these.

    An empty `status` means that the execution is gone or hidden from the caller. `has_unnamed` means that its loop
    items declare data subjects, but none has been recorded yet.
    """

    id: str
    is_hidden: bool = False
    number: int = 0
    workflow: str = ""
    status: str = ""
    finished_at: float = 0.0
    pieces: list[LocatedValue] = []
    has_unnamed: bool = False


class KvEntryLike(Protocol):
    """The fields of a key-value entry that this feature reads."""

    value: bytes
    changed_at: float


class KvTableLike(Protocol):
    """The methods of the key-value table that this feature uses."""

    def get(self, name: tuple[str, str], /) -> KvEntryLike | None:
        """Return the entry for a (tenant, key) pair, or None."""
        ...

    def page(
        self, tenant: str, *, prefix: str, after: str | None, limit: int
    ) -> list[tuple[str, KvEntryLike]]:
        """Return one page of entries, sorted by key."""
        ...


def kv_table(state: State) -> KvTableLike:
    """Return the table of the key-value store."""
    return cast(KvTableLike, state.more["kv"])


@lru_cache(maxsize=32)
def has_item_subjects(definition: bytes) -> bool:
    """Return whether any loop in a canonical definition declares data subjects for its items."""
    steps: list[dict[str, Any]] = msgspec_json.decode(definition).get("nodes") or []
    return any(
        step.get("type") == "for_each" and (step.get("subject") or (step.get("data") or {}).get("subject"))
        for step in steps
    )


def place_text(place: str, name: str) -> str:
    """Return a readable label for a place, such as `result of step "note"`."""
    return f'{PLACES[place]} "{name}"' if name else PLACES[place].partition(" of ")[0]


def located_values_of(
    x: Execution, plan: ControlPlan, dead_letters: Iterable[DeadLetter]
) -> Iterator[LocatedValue]:
    """Yield all values of an execution, in an order that is stable while the execution does not change."""
    if x.context is not None:
        fields = fields_of(x.context)
        for key, value in [(text_element(""), x.context)] if fields is None else fields:
            yield LocatedValue("input", text_of_element(key) or "", value)
    for name, text in x.tags.items():
        yield LocatedValue("tag", name, text_element(text))
    for scope in scopes_of(x):
        yield from _scope_values(scope, plan)
    if x.shared is not None:
        yield LocatedValue("state", "", x.shared)
    for name, queue in (x.signals or {}).items():
        yield from (LocatedValue("signal", name, value) for value in queue)
    for update in x.mailbox.updates.values() if x.mailbox is not None else ():
        fields = fields_of(update.reply) if update.reply else None
        yield from (
            LocatedValue("result", update.name, each)
            for name, each in fields or ()
            if text_of_element(name) == "item"
        )
    for approval in x.closed or ():
        yield from _approval_values(approval, _step_of(plan, approval.segment))
    for entry in x.saga.entries() if x.saga is not None else ():
        yield from (LocatedValue("result", step, value, entry.path) for step, value in entry.values.items())
        if entry.item:
            yield LocatedValue("item", "", entry.item, entry.path)
    for owner, value in x.retry_state.results() if x.retry_state is not None else ():
        yield LocatedValue("result", owner.step, value, owner.path)
    if x.calls is not None:
        yield from _history_values(x.calls)
    yield from _journal_values(x)
    for dead_letter in dead_letters:
        yield LocatedValue(
            "dead_letter",
            letter_id(dead_letter.number),
            _encode_error(dead_letter.error),
            dead_letter.path,
            dead_letter.at,
        )


def _step_of(plan: ControlPlan, segment: int) -> str:
    return plan.step_ids[plan.segments[segment].steps[-1]]


def _scope_values(scope: Scope, plan: ControlPlan) -> Iterator[LocatedValue]:
    for step, value in sorted(scope.outputs.items()):
        yield LocatedValue("result", plan.step_ids[step], value, scope.path)
    if scope.item:
        yield LocatedValue("item", "", scope.item, scope.path)
    for attempt in scope.attempts.values():
        yield from _attempt_values(attempt, plan, scope.path)
    for segment, progress in (scope.kept or {}).items():
        yield from _loop_values(progress, plan, _step_of(plan, segment), scope.path)
        for value in filter(None, (progress.outcome, *spawn_values(progress))):
            yield LocatedValue("state", _step_of(plan, segment), value, scope.path)
    for segment, fork_progress in (scope.inherited or {}).items():
        for value in filter(None, (fork_progress.resume, fork_progress.edited)):
            yield LocatedValue("state", _step_of(plan, segment), value, scope.path)


def _attempt_values(attempt: Attempt, plan: ControlPlan, path: tuple[int, ...]) -> Iterator[LocatedValue]:
    step, loop = _step_of(plan, attempt.segment), attempt.loop
    given = attempt.stop.values() if attempt.stop is not None else ()
    for value in (attempt.resume, attempt.heartbeat, attempt.edited, *given, loop.carry if loop else None):
        if value:
            yield LocatedValue("state", step, value, path)
    if attempt.asked is not None:
        yield from _approval_values(attempt.asked, step)
    for decided in attempt.decided or ():
        yield LocatedValue("answer", step, decided.value, path)
    if loop is not None:
        yield from _in_arrays("item", step, loop.items[loop.started :], path)
        yield from _loop_values(loop, plan, step, path)


def _loop_values(
    loop: LoopState | SavedLoopProgress, plan: ControlPlan, step: str, path: tuple[int, ...]
) -> Iterator[LocatedValue]:
    yield from _in_arrays("result", step, loop.results, path)
    for body in (loop.begun or {}).values():
        yield from _scope_values(body, plan)


def _in_arrays(
    place: str, step: str, values: Sequence[bytes], path: tuple[int, ...]
) -> Iterator[LocatedValue]:
    for at in range(0, len(values), _ITEMS_PER_VALUE):
        if batch := list(filter(None, values[at : at + _ITEMS_PER_VALUE])):
            yield LocatedValue(place, step, array_of(batch), path)


def _history_values(history: CallHistory) -> Iterator[LocatedValue]:
    """Yield the arguments, results and errors of a function's calls, its messages and its generated values."""
    for each in history.generated:
        fields = fields_of(each.item) or ()
        yield from (
            LocatedValue("state", "", value) for name, value in fields if text_of_element(name) == "item"
        )
    for number, call in enumerate(history.calls):
        for name, value in fields_of(call.item) or ():
            if text_of_element(name) == "item":
                yield LocatedValue("arguments", call.step, value, (number,))
    for event in history.events:
        if event.kind in (EventKind.RESULT, EventKind.FAILURE):
            place = "result" if event.kind == EventKind.RESULT else "error"
            yield LocatedValue(place, history.calls[event.call].step, event.value, (event.call,), event.at)
        elif event.message is not None:
            yield LocatedValue("signal", event.message[0], event.value, (), event.at)


def _approval_values(approval: ApprovalRequest, step: str) -> Iterator[LocatedValue]:
    if (prompt := approval.ask) is not None:
        shown = object_of(list(zip(map(text_element, prompt.names), prompt.values[1:], strict=False)))
        fields = {"title": prompt.title, "text": next(iter(prompt.values), None), "shows": shown}
        value = object_of([(text_element(name), each) for name, each in fields.items() if each])
        yield LocatedValue("question", step, value, approval.path, approval.since)
    for talk in approval.talk:
        if talk.text:
            yield LocatedValue("question", step, talk.text, approval.path, talk.at)
    if approval.outcome:
        yield LocatedValue("answer", step, approval.outcome, approval.path, approval.closed_at)


def _journal_values(x: Execution) -> Iterator[LocatedValue]:
    last = None
    for entry in x.journal:
        if entry.error is not None and (entry.kind != EntryKind.FINISHED or entry.error != last):
            last = entry.error
            yield LocatedValue("error", last.node or "", _encode_error(last), entry.path, entry.at)
        elif entry.kind == EntryKind.CANCELLING and entry.text:
            yield LocatedValue("note", "", text_element(entry.text), at=entry.at)
        elif entry.kind == EntryKind.OPERATION and (reason := operation_of(entry).get("reason")):
            yield LocatedValue("note", "", text_element(str(reason)), entry.path, entry.at)


def _encode_error(error: StepError) -> bytes:
    fields = {"code": error.code, "message": error.message, "item": error.item}
    return object_of([(text_element(name), text_element(text)) for name, text in fields.items() if text])
