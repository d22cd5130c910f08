"""What is known on the way to an origin."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from node.coordinator.replay.jobs import Reading
from node.coordinator.replay.origins.lines import Kind
from node.coordinator.replay.sight import Place, Sight
from node.coordinator.replay.timeline import Result
from node.errors import NotRecorded, TooLarge
from workflow import codec
from workflow.level2.operators import equal, plain
from workflow.level2.traces import UNKNOWN, Key, Path, Trace, has
from workflow.values import Value

VISITS_MAX: Final = 50_000
"""Parts of an evaluation that are looked through for what one line has read."""
EXECUTIONS_MAX: Final = 12
"""That one answer looks into: each is computed from its first move on."""
OF_THE_MOMENT: Final = frozenset({"now()", "link()", "secrets"})
"""What is read, and not recorded."""
_NAME: Final = re.compile(r"[A-Za-z_$][A-Za-z0-9_$]*")


class Read(NamedTuple):
    """At a place this was read, and had that value."""

    sight: Sight
    place: Place
    path: Path
    value: Value


class Part(NamedTuple):
    """It is this part of a step's result."""

    sight: Sight
    result: Result
    keys: Path
    value: Value


Below = Callable[[], Iterator["Clue | None"]]
"""What something comes from; None: there is more than can be told."""


@dataclass(frozen=True, slots=True)
class Found:
    """Here it was made: a line. `is_folded`: what is below it is shown only to who asks for this very line."""

    execution: str
    name: str
    value: Value
    step: str | None
    path: tuple[int, ...]
    event: int
    kind: Kind = "unknown"
    text: str = ""
    below: Below | None = None
    came: int | None = None
    is_folded: bool = False

    def being(self, kind: Kind, text: str, *below: Clue) -> Found:
        return replace(self, kind=kind, text=text, below=(lambda: iter(below)) if below else None)


Clue = Read | Part | Found


class Sights:
    """The executions that one job looks into."""

    def __init__(self, reading: Reading, first: Sight) -> None:
        self.reading = reading
        self._known = {id_of(first): first}

    def of(self, id: str) -> Sight:
        """Raises what `Reading.timeline` does, NotRecorded and TooLarge."""
        if id not in self._known:
            if len(self._known) >= EXECUTIONS_MAX:
                raise TooLarge(f"one answer looks into {EXECUTIONS_MAX} executions; ask for this line")
            self._known[id] = Sight(self.reading, id)
        if not self._known[id].timeline.last:
            raise NotRecorded("it has no recording")
        return self._known[id]


def id_of(sight: Sight) -> str:
    return sight.timeline.record.id


def of_part(part: Part) -> Found:
    """The line of a result, which has yet to say what made it."""
    result = part.result
    name = name_of(("node", result.step, *part.keys))
    return Found(id_of(part.sight), name, part.value, result.step, result.path, result.seq)


def of_read(read: Read) -> Found:
    """The same of what is known only where it was read."""
    place = read.place
    return Found(id_of(read.sight), name_of(read.path), read.value, place.step, place.path, place.seq)


def reads_of(sight: Sight, place: Place, trace: Trace) -> Below:
    """What went into a trace that was made at a place."""
    return lambda: (
        None if each is None else Read(sight, place, each.path or (), each.value)
        for each in trace.made_of(VISITS_MAX)
    )


def is_passed_on(trace: Trace, value: Value) -> bool:
    """Whether the value is what stands somewhere else, and nothing has chosen it."""
    return (
        trace.path is not None
        and trace.path[0] not in OF_THE_MOMENT
        and not trace.because
        and same(trace.value, value)
    )


def name_of(path: Iterable[Key]) -> str:
    """As an expression."""
    root, *keys = path
    return str(root) + "".join(
        f".{key}" if type(key) is str and _NAME.fullmatch(key) else f"[{json.dumps(key, ensure_ascii=False)}]"
        for key in keys
    )


def part_of(value: Value, keys: Iterable[Key]) -> Value:
    """UNKNOWN where it has no such part."""
    for key in keys:
        value = value if isinstance(value, list | dict) else plain(value)
        if not has(value, key):
            return UNKNOWN
        value = value[key]
    return value


def same(left: Value, right: Value) -> bool:
    """As `==` of the language, but NaN is NaN, and what is not known is nothing else."""
    if left is UNKNOWN or right is UNKNOWN:
        return False
    if left is right or equal(left, right):
        return True
    try:
        return codec.encode(plain(left)) == codec.encode(plain(right))
    except codec.CodecError:
        return False
