"""The intermediate states of a lineage search, called clues, and helpers for them."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from node.errors import NotRecorded, TooLarge
from node.features.debugging.recordings.inspector import ExecutionInspector, ExecutionPosition
from node.features.debugging.recordings.jobs import RecordingReader
from node.features.debugging.recordings.lineage.lines import LineageKind
from node.features.debugging.recordings.timeline import TimelineResult
from node.language import codec
from node.language.v2.expressions.operators import equal, to_plain_value
from node.language.v2.lineage.traces import UNKNOWN, PathKey, ValuePath, ValueTrace, has_part
from node.language.values import Value

VISITS_MAX: Final = 50_000
"""The most trace nodes visited to find the values that one line read."""
EXECUTIONS_MAX: Final = 12
"""The most executions that one response inspects. Each is played back from its first move."""
UNRECORDED_NAMES: Final = frozenset({"now()", "link()", "secrets"})
"""Names that expressions can read, but whose values are not recorded."""
_NAME: Final = re.compile(r"[A-Za-z_$][A-Za-z0-9_$]*")


class ReadClue(NamedTuple):
    """A value that was read by the name `path` at a position."""

    inspector: ExecutionInspector
    position: ExecutionPosition
    path: ValuePath
    value: Value


class ResultClue(NamedTuple):
    """A value that is the part `keys` of a step's result."""

    inspector: ExecutionInspector
    result: TimelineResult
    keys: ValuePath
    value: Value


ClueSources = Callable[[], Iterator["Clue | None"]]
"""A function that yields the sources of a value. It yields None if there are too many to list."""


@dataclass(frozen=True, slots=True)
class ResolvedClue:
    """The point where a value was produced. It becomes one line of the response.

    If `is_folded` is set, its sources are shown only when the lineage of this line itself is requested.
    """

    execution: str
    name: str
    value: Value
    step: str | None
    path: tuple[int, ...]
    event: int
    kind: LineageKind = "unknown"
    text: str = ""
    below: ClueSources | None = None
    came: int | None = None
    is_folded: bool = False

    def described_as(self, kind: LineageKind, text: str, *below: Clue) -> ResolvedClue:
        return replace(self, kind=kind, text=text, below=(lambda: iter(below)) if below else None)


Clue = ReadClue | ResultClue | ResolvedClue


class InspectorCache:
    """Holds an inspector for each execution that one job reads."""

    def __init__(self, reader: RecordingReader, first: ExecutionInspector) -> None:
        self.reader = reader
        self._known = {id_of(first): first}

    def of(self, id: str) -> ExecutionInspector:
        """Return the execution's inspector. Raises `NotRecorded`, `TooLarge`, `NotFound` or `Forbidden`."""
        if id not in self._known:
            if len(self._known) >= EXECUTIONS_MAX:
                raise TooLarge(
                    f"one request can trace at most {EXECUTIONS_MAX} executions; request the lineage of "
                    "this line separately"
                )
            self._known[id] = ExecutionInspector(self.reader, id)
        if not self._known[id].timeline.last:
            raise NotRecorded("it has no recording")
        return self._known[id]


def id_of(inspector: ExecutionInspector) -> str:
    return inspector.timeline.record.id


def line_for_result(part: ResultClue) -> ResolvedClue:
    """Return the line for a result. The caller still has to set its kind and text."""
    result = part.result
    name = name_of(("node", result.step, *part.keys))
    return ResolvedClue(id_of(part.inspector), name, part.value, result.step, result.path, result.seq)


def line_for_read(read: ReadClue) -> ResolvedClue:
    """Return the line for a value that is known only where it was read. The caller sets its kind and text."""
    position = read.position
    return ResolvedClue(
        id_of(read.inspector), name_of(read.path), read.value, position.step, position.path, position.seq
    )


def reads_of(inspector: ExecutionInspector, position: ExecutionPosition, trace: ValueTrace) -> ClueSources:
    """Return the sources of a trace that was evaluated at the position."""
    return lambda: (
        None if each is None else ReadClue(inspector, position, each.path or (), each.value)
        for each in trace.iter_sources(VISITS_MAX)
    )


def is_passed_on(trace: ValueTrace, value: Value) -> bool:
    """Return whether the value was copied unchanged from elsewhere, without a condition selecting it."""
    return (
        trace.path is not None
        and trace.path[0] not in UNRECORDED_NAMES
        and not trace.selectors
        and is_same_value(trace.value, value)
    )


def name_of(path: Iterable[PathKey]) -> str:
    """Format a path as an expression."""
    root, *keys = path
    return str(root) + "".join(
        f".{key}" if type(key) is str and _NAME.fullmatch(key) else f"[{json.dumps(key, ensure_ascii=False)}]"
        for key in keys
    )


def part_of(value: Value, keys: Iterable[PathKey]) -> Value:
    """Return the part of the value at `keys`, or `UNKNOWN` if there is none."""
    for key in keys:
        value = value if isinstance(value, list | dict) else to_plain_value(value)
        if not has_part(value, key):
            return UNKNOWN
        value = value[key]
    return value


def is_same_value(left: Value, right: Value) -> bool:
    """Compare like the language's `==`, except that NaN equals NaN and `UNKNOWN` equals nothing."""
    if left is UNKNOWN or right is UNKNOWN:
        return False
    if left is right or equal(left, right):
        return True
    try:
        return codec.encode(to_plain_value(left)) == codec.encode(to_plain_value(right))
    except codec.CodecError:
        return False
