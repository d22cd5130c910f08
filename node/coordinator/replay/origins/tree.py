"""Unfolds an origin line by line, the nearest first, within bounds. Nothing here calls itself."""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from dataclasses import replace
from itertools import islice
from typing import Final

from node.coordinator.replay.jobs import Reading
from node.coordinator.replay.origins import names
from node.coordinator.replay.origins.clues import Clue, Found, Part, Read, Sights, name_of, of_part, of_read
from node.coordinator.replay.origins.lines import Line
from node.coordinator.replay.origins.results import Results
from node.coordinator.replay.origins.steps import ROUND, SHARED
from node.coordinator.replay.sight import Sight, is_within
from node.errors import ThaiyyalError
from workflow.codec import CodecError
from workflow.level2.traces import UNKNOWN

LINES_MAX: Final = 300
DEPTH_MAX: Final = 16
"""Lines below each other."""
FIRST_BELOW_MAX: Final = 100
"""Lines right below the first."""
BELOW_MAX: Final = 10
"""Right below any other: who asks for that line gets the rest."""
PASSES_MAX: Final = 20_000
"""Results that one answer goes through, with those that only pass a value on."""
VIA_MAX: Final = 8
TEXT_CHARS_MAX: Final = 400
VALUE_SIZE_MAX: Final = 200
"""Fields, elements and thousands of characters of a value in a line. The first one may have a hundred times as many."""


class Tree:
    """Used once."""

    def __init__(self, reading: Reading, sight: Sight) -> None:
        self._reading = reading
        self._results = Results(Sights(reading, sight))
        self._lines: list[Line] = []
        self._passes = 0

    def lines(self, first: Clue, asked: str) -> list[Line]:
        """From the origin of what was asked on."""
        found, via, more = self._followed(first)
        self._add(-1, found, asked, via, more=more)
        waiting, unfolded = deque([(0, found, 1)]), {_identity(found)}
        while waiting:
            at, found, depth = waiting.popleft()
            line = self._lines[at]
            room = min(BELOW_MAX if at else FIRST_BELOW_MAX, LINES_MAX - len(self._lines))
            if depth > DEPTH_MAX or (at and found.is_folded):
                room = 0
            clues = list(islice(found.below(), room + 1)) if found.below is not None else []
            line.more |= len(clues) > room or None in clues
            here = set()
            for clue in [each for each in clues[:room] if each is not None]:
                below, via, more = self._followed(clue)
                if _identity(below) in here:
                    continue
                here.add(_identity(below))

                added = self._add(at, below, _read_as(clue), via, more=more)
                added.again = below.below is not None and _identity(below) in unfolded
                if not added.again:
                    unfolded.add(_identity(below))
                    waiting.append((len(self._lines) - 1, below, depth + 1))
        return self._lines

    def _followed(self, clue: Clue) -> tuple[Found, tuple[str, ...], bool]:
        """Where it was made, the steps that have passed it on, and whether the way goes on."""
        via: dict[str, None] = {}
        while not isinstance(clue, Found):
            try:
                if isinstance(clue, Read):
                    clue = names.behind(clue, self._results)
                    continue
                self._passes += 1
                if self._passes > PASSES_MAX:
                    return of_part(clue).being("step", "not followed any further"), tuple(via), True
                step, clue = clue.result.step, self._results.behind(clue)
                if not isinstance(clue, Found) and len(via) < VIA_MAX:
                    via[step] = None
            except ThaiyyalError as error:  # a payload is gone, or a definition
                line = of_part(clue) if isinstance(clue, Part) else of_read(clue)  # type: ignore[arg-type]
                clue = replace(line, kind="unknown", text=str(error))
        return clue, tuple(via), False

    def _add(self, parent: int, found: Found, read_as: str, via: tuple[str, ...], *, more: bool) -> Line:
        size_max = VALUE_SIZE_MAX * (100 if parent < 0 else 1)
        value = None
        if found.value is not UNKNOWN and is_within(found.value, size_max):
            with suppress(CodecError):  # nested too deeply
                value = self._reading.sealed(found.value)
        text = " ".join(found.text.split())
        line = Line(
            parent,
            found.name,
            value,
            found.kind,
            text if len(text) <= TEXT_CHARS_MAX else text[: TEXT_CHARS_MAX - 1] + "…",
            found.execution,
            found.step,
            found.path,
            found.event,
            read_as if read_as != found.name else "",
            via,
            found.came,
            more,
        )
        self._lines.append(line)
        return line


def _read_as(clue: Clue) -> str:
    return name_of(clue.path) if isinstance(clue, Read) and clue.path[0] not in (ROUND, SHARED) else ""


def _identity(found: Found) -> tuple[object, ...]:
    return found.execution, found.name, found.step, found.path, found.event
