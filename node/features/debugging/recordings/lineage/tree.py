"""Expands a lineage tree breadth-first, within limits and without recursion."""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from dataclasses import replace
from itertools import islice
from typing import Final

from node.errors import ThaiyyalError
from node.features.debugging.recordings.inspector import ExecutionInspector, is_within_size
from node.features.debugging.recordings.jobs import RecordingReader
from node.features.debugging.recordings.lineage import name_resolution
from node.features.debugging.recordings.lineage.clues import (
    Clue,
    InspectorCache,
    ReadClue,
    ResolvedClue,
    ResultClue,
    line_for_read,
    line_for_result,
    name_of,
)
from node.features.debugging.recordings.lineage.lines import LineageLine
from node.features.debugging.recordings.lineage.result_tracer import ResultTracer
from node.features.debugging.recordings.lineage.step_rules import ROUND, SHARED
from node.language.codec import CodecError
from node.language.v2.lineage.traces import UNKNOWN

LINES_MAX: Final = 300
DEPTH_MAX: Final = 16
"""The maximum depth of the tree."""
ROOT_CHILDREN_MAX: Final = 100
"""The most children of the root line."""
CHILDREN_MAX: Final = 10
"""The most children of any other line. Request that line's own lineage to get the rest."""
PASSES_MAX: Final = 20_000
"""The most results that one response traverses, including those that only pass a value on."""
VIA_MAX: Final = 8
TEXT_CHARS_MAX: Final = 400
VALUE_SIZE_MAX: Final = 200
"""The size limit of a line's value, in fields, elements and thousands of characters. The root gets 100 times more."""


class LineageTreeBuilder:
    """Builds the lines of one response. An instance can be used only once."""

    def __init__(self, reader: RecordingReader, inspector: ExecutionInspector) -> None:
        self._reader = reader
        self._tracer = ResultTracer(InspectorCache(reader, inspector))
        self._lines: list[LineageLine] = []
        self._passes = 0

    def lines(self, first: Clue, expression: str) -> list[LineageLine]:
        """Return all lines, starting with the source of the requested expression."""
        found, via, more = self._follow(first)
        self._add(-1, found, expression, via, more=more)
        waiting, unfolded = deque([(0, found, 1)]), {_identity(found)}
        while waiting:
            at, found, depth = waiting.popleft()
            line = self._lines[at]
            capacity = min(CHILDREN_MAX if at else ROOT_CHILDREN_MAX, LINES_MAX - len(self._lines))
            if depth > DEPTH_MAX or (at and found.is_folded):
                capacity = 0
            clues = list(islice(found.below(), capacity + 1)) if found.below is not None else []
            line.more |= len(clues) > capacity or None in clues
            here = set()
            for clue in [each for each in clues[:capacity] if each is not None]:
                below, via, more = self._follow(clue)
                if _identity(below) in here:
                    continue
                here.add(_identity(below))

                added = self._add(at, below, _read_as(clue), via, more=more)
                added.again = below.below is not None and _identity(below) in unfolded
                if not added.again:
                    unfolded.add(_identity(below))
                    waiting.append((len(self._lines) - 1, below, depth + 1))
        return self._lines

    def _follow(self, clue: Clue) -> tuple[ResolvedClue, tuple[str, ...], bool]:
        """Return where a value was produced, the steps that passed it on, and whether the search stopped early."""
        via: dict[str, None] = {}
        while not isinstance(clue, ResolvedClue):
            try:
                if isinstance(clue, ReadClue):
                    clue = name_resolution.resolve_read(clue, self._tracer)
                    continue
                self._passes += 1
                if self._passes > PASSES_MAX:
                    return (
                        line_for_result(clue).described_as("step", "not traced any further"),
                        tuple(via),
                        True,
                    )
                step, clue = clue.result.step, self._tracer.next_clue(clue)
                if not isinstance(clue, ResolvedClue) and len(via) < VIA_MAX:
                    via[step] = None
            except ThaiyyalError as error:  # a payload or definition is gone
                line = line_for_result(clue) if isinstance(clue, ResultClue) else line_for_read(clue)  # type: ignore[arg-type]
                clue = replace(line, kind="unknown", text=str(error))
        return clue, tuple(via), False

    def _add(
        self, parent: int, found: ResolvedClue, read_as: str, via: tuple[str, ...], *, more: bool
    ) -> LineageLine:
        size_max = VALUE_SIZE_MAX * (100 if parent < 0 else 1)
        value = None
        if found.value is not UNKNOWN and is_within_size(found.value, size_max):
            with suppress(CodecError):  # nested too deeply
                value = self._reader.encrypt(found.value)
        text = " ".join(found.text.split())
        line = LineageLine(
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
    return name_of(clue.path) if isinstance(clue, ReadClue) and clue.path[0] not in (ROUND, SHARED) else ""


def _identity(found: ResolvedClue) -> tuple[object, ...]:
    return found.execution, found.name, found.step, found.path, found.event
