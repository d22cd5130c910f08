"""Maps the lines of a workflow's text to its steps. Pure. Columns count UTF-16 units, as in the protocol."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Iterator
from json import JSONDecoder
from typing import Any, Final, NamedTuple

from node.language.loading.json_positions import TextPosition
from node.language.loading.source import WorkflowSource

_DECODER: Final = JSONDecoder()
_BETWEEN: Final = re.compile(r"[ \t\r\n,:]*")
_ASTRAL: Final = re.compile("[\U00010000-\U0010ffff]")


class _Span(NamedTuple):
    """The offsets of a value and of the key before it."""

    key: str
    key_at: int
    start: int
    end: int


class _Step(NamedTuple):
    id: str
    start: TextPosition
    shown: TextPosition
    last: TextPosition


class StepLines:
    """The step positions in a text from `read_source`.

    A step is shown at the line of its ID, and covers everything from its first character to its last.
    """

    def __init__(self, source: WorkflowSource) -> None:
        text = source.text
        self._starts = [0, *(found.end() for found in re.finditer("\n", text))]
        self._astral = [found.start() for found in _ASTRAL.finditer(text)]
        self.end = TextPosition(self._place(len(text.rstrip())).line, 1)
        """The position of the last line."""
        self._steps: list[_Step] = []
        steps = field_of(source.value, "nodes")
        spans = _json_step_spans(text) if source.positions is None else _yaml_step_spans(text)
        for step, span in zip(steps if isinstance(steps, list) else (), spans, strict=False):
            if isinstance(id := field_of(step, "id"), str):
                start, named = self._place(span.start), self._place(span.key_at)
                shown = start if named.line == start.line else named
                self._steps.append(_Step(id, start, shown, self._place(span.end - 1)))
        self._places = {step.id: step.shown for step in reversed(self._steps)}

    def place_of(self, step: str) -> TextPosition | None:
        """Return the position at which a step is shown."""
        return self._places.get(step)

    def step_at(self, line: int, column: int | None = None) -> str | None:
        """Return the step at a position. If a line has several, the column decides, or else the first that starts
        there.
        """
        found = [step for step in self._steps if step.start.line <= line <= step.last.line]
        if not found:
            return None
        if column is not None:
            return next((step for step in found if (line, column) <= step.last), found[-1]).id
        return min(found, key=lambda step: (step.shown.line != line, step.start.line != line)).id

    def _place(self, offset: int) -> TextPosition:
        line = bisect_right(self._starts, offset)
        start = self._starts[line - 1]
        wide = bisect_right(self._astral, offset - 1) - bisect_right(self._astral, start - 1)
        return TextPosition(line, offset - start + wide + 1)


def field_of(value: Any, name: str) -> Any:
    """Look up a field as the loader does: case-insensitively, and taking the last duplicate."""
    fields = value.items() if isinstance(value, dict) else ()
    return next((each for key, each in reversed(list(fields)) if key.lower() == name), None)


def _json_step_spans(text: str) -> Iterator[_Span]:
    """Yield the span of each step in JSON, with the offset of its ID."""
    nodes = _last(_child_spans(text, _skip_separators(text, 0)), "nodes")
    for step in () if nodes is None else _child_spans(text, nodes.start):
        id = _last(_child_spans(text, step.start), "id")
        yield step._replace(key_at=step.start if id is None else id.key_at)


def _last(spans: Iterator[_Span], name: str) -> _Span | None:
    return {span.key.lower(): span for span in spans}.get(name)


def _child_spans(text: str, offset: int) -> Iterator[_Span]:
    """Yield the spans of the members or elements of the value at `offset`."""
    opening, offset = text[offset], _skip_separators(text, offset + 1)
    while opening in "{[" and text[offset] not in "}]":
        key, start = "", offset
        if opening == "{":
            key, after = _DECODER.raw_decode(text, offset)
            start = _skip_separators(text, after)
        end = _DECODER.raw_decode(text, start)[1]
        yield _Span(key, offset, start, end)
        offset = _skip_separators(text, end)


def _skip_separators(text: str, offset: int) -> int:
    found = _BETWEEN.match(text, offset)
    return found.end() if found else offset


def _yaml_step_spans(text: str) -> Iterator[_Span]:
    """Yield the span of each step in YAML. A block ends with its last value, not at the next token."""
    import yaml

    stack: list[list[Any]] = []  # per open collection: is it a mapping, item count, last key
    start = key_at = end = 0
    for event in yaml.parse(text, Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader)):
        assert event.start_mark is not None
        assert event.end_mark is not None
        at, until = event.start_mark.index, event.end_mark.index
        if until > at:
            end = at + len(text[at:until].rstrip())
        if isinstance(event, yaml.CollectionEndEvent):
            stack.pop()
        elif not isinstance(event, yaml.NodeEvent):
            continue
        elif stack:
            is_mapping, count, _ = stack[-1]
            stack[-1][1] += 1
            if is_mapping and count % 2 == 0:
                stack[-1][2] = getattr(event, "value", "").lower()
                key_at = at if len(stack) == 3 and stack[-1][2] == "id" else key_at
            elif len(stack) == 2:
                start = key_at = at
        if isinstance(event, yaml.CollectionStartEvent):
            stack.append([isinstance(event, yaml.MappingStartEvent), 0, ""])
        elif len(stack) == 2 and stack[0][2] == "nodes" and not stack[1][0]:
            yield _Span("", key_at, start, end)
