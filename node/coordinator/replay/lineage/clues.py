"""What is known on the way to an origin."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from node.coordinator.replay.inspector import ExecutionInspector, ExecutionPosition
from node.coordinator.replay.jobs import RecordingReader
from node.coordinator.replay.lineage.lines import LineageKind
from node.coordinator.replay.timeline import TimelineResult
from node.errors import NotRecorded, TooLarge
from node.language import codec
from node.language.v2.expressions.operators import equal, to_plain_value
from node.language.v2.lineage.traces import UNKNOWN, PathKey, ValuePath, ValueTrace, has_part
from node.language.values import Value

VISITS_MAX: Final = 50_000
"""Parts of an evaluation that are looked through for what one line has read."""
EXECUTIONS_MAX: Final = 12
"""That one answer looks into: each is computed from its first move on."""
UNRECORDED_NAMES: Final = frozenset({"now()", "link()", "secrets"})
"""What is read, and not recorded."""
_NAME: Final = re.compile(r"[A-Za-z_$][A-Za-z0-9_$]*")


class ReadClue(NamedTuple):
    """At a place this was read, and had that value."""

    inspector: ExecutionInspector
    position: ExecutionPosition
    path: ValuePath
    value: Value


class ResultClue(NamedTuple):
    """It is this part of a step's result."""

    inspector: ExecutionInspector
    result: TimelineResult
    keys: ValuePath
    value: Value


ClueSources = Callable[[], Iterator["Clue | None"]]
"""What something comes from; None: there is more than can be told."""


@dataclass(frozen=True, slots=True)
class ResolvedClue:
    """Here it was made: a line. `is_folded`: what is below it is shown only to who asks for this very line."""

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
    """The executions that one job looks into."""

    def __init__(self, reader: RecordingReader, first: ExecutionInspector) -> None:
        self.reader = reader
        self._known = {id_of(first): first}

    def of(self, id: str) -> ExecutionInspector:
        """Raises what `Reading.timeline` does, NotRecorded and TooLarge."""
        if id not in self._known:
            if len(self._known) >= EXECUTIONS_MAX:
                raise TooLarge(f"one answer looks into {EXECUTIONS_MAX} executions; ask for this line")
            self._known[id] = ExecutionInspector(self.reader, id)
        if not self._known[id].timeline.last:
            raise NotRecorded("it has no recording")
        return self._known[id]


def id_of(inspector: ExecutionInspector) -> str:
    return inspector.timeline.record.id


def line_for_result(part: ResultClue) -> ResolvedClue:
    """The line of a result, which has yet to say what made it."""
    result = part.result
    name = name_of(("node", result.step, *part.keys))
    return ResolvedClue(id_of(part.inspector), name, part.value, result.step, result.path, result.seq)


def line_for_read(read: ReadClue) -> ResolvedClue:
    """The same of what is known only where it was read."""
    position = read.position
    return ResolvedClue(
        id_of(read.inspector), name_of(read.path), read.value, position.step, position.path, position.seq
    )


def reads_of(inspector: ExecutionInspector, position: ExecutionPosition, trace: ValueTrace) -> ClueSources:
    """What went into a trace that was made at a place."""
    return lambda: (
        None if each is None else ReadClue(inspector, position, each.path or (), each.value)
        for each in trace.iter_sources(VISITS_MAX)
    )


def is_passed_on(trace: ValueTrace, value: Value) -> bool:
    """Whether the value is what stands somewhere else, and nothing has chosen it."""
    return (
        trace.path is not None
        and trace.path[0] not in UNRECORDED_NAMES
        and not trace.selectors
        and is_same_value(trace.value, value)
    )


def name_of(path: Iterable[PathKey]) -> str:
    """As an expression."""
    root, *keys = path
    return str(root) + "".join(
        f".{key}" if type(key) is str and _NAME.fullmatch(key) else f"[{json.dumps(key, ensure_ascii=False)}]"
        for key in keys
    )


def part_of(value: Value, keys: Iterable[PathKey]) -> Value:
    """UNKNOWN where it has no such part."""
    for key in keys:
        value = value if isinstance(value, list | dict) else to_plain_value(value)
        if not has_part(value, key):
            return UNKNOWN
        value = value[key]
    return value


def is_same_value(left: Value, right: Value) -> bool:
    """As `==` of the language, but NaN is NaN, and what is not known is nothing else."""
    if left is UNKNOWN or right is UNKNOWN:
        return False
    if left is right or equal(left, right):
        return True
    try:
        return codec.encode(to_plain_value(left)) == codec.encode(to_plain_value(right))
    except codec.CodecError:
        return False
