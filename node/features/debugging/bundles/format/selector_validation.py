"""Checks that an execution contains the values that the user selected. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from difflib import get_close_matches
from itertools import islice
from typing import Final

from node.errors import RequestInvalid
from node.features.debugging.bundles.format.value_selectors import Path, format_selector, parse_selector
from node.features.debugging.bundles.format.visitor import FieldContent, RecordingVisitor
from node.features.debugging.recordings.source import RecordingSource
from node.language import codec
from node.language.values import MapSlice, SliceMap, StringSlice, Value
from node.language.versions.fingerprint import parse_definition_json

_COMPARED_MAX: Final = 2000
_SUGGESTIONS_MAX: Final = 5
_SUGGESTION_CHARS_MAX: Final = 100


def check_selectors(source: RecordingSource, names: Sequence[str]) -> None:
    """Raise `RequestInvalid` if a selector matches nothing in the decrypted source. In a loop, any round may match."""
    found = _ValueCollector()
    found.source(source)
    for name in names:
        root, *path = parse_selector(name)
        if root == "inputs":
            declared = parse_definition_json(source.payload).get("inputs") if source.payload else None
            defaults = {
                field: each["default"]
                for field, each in (declared.items() if isinstance(declared, dict) else ())
                if isinstance(each, dict) and "default" in each
            }
            _follow(name, (root,), [*map(codec.decode, found.inputs), defaults], path)
        elif path and path[0] in found.results:
            _follow(name, (root, path[0]), [*map(codec.decode, found.results[str(path[0])])], path[1:])
        elif path and path[0] in found.steps:
            raise RequestInvalid(
                f"values: {name} matches nothing: step {path[0]} has no result in this execution"
            )
        elif path:
            raise _no_match_error(name, (root,), path[0], list(found.results))


class _ValueCollector(RecordingVisitor):
    def __init__(self) -> None:
        self.inputs: set[bytes] = set()
        self.results: dict[str, set[bytes]] = defaultdict(set)
        self.steps: set[str] = set()

    def source(self, source: RecordingSource) -> RecordingSource:
        walked = super().source(source)
        self.steps.update(self.plan.step_ids)
        return walked

    def value(self, content: FieldContent, encoded: bytes) -> bytes:
        if content is FieldContent.INPUTS:
            self.inputs.add(encoded)
        return encoded

    def result(self, step: str, encoded: bytes) -> bytes:
        self.results[step].add(encoded)
        return encoded


def _follow(name: str, at: Path, values: list[Value], path: Sequence[str | int]) -> None:
    for part in path:
        containers = [
            each.items if isinstance(each, MapSlice | SliceMap | StringSlice) else each for each in values
        ]
        if isinstance(part, int):
            values = [each[part] for each in containers if isinstance(each, list) and part < len(each)]
        else:
            values = [each[part] for each in containers if isinstance(each, dict) and part in each]
        if not values:
            fields = (field for each in containers if isinstance(each, dict) for field in each)
            length = max([len(each) for each in containers if isinstance(each, list)], default=0)
            raise _no_match_error(name, at, part, list(dict.fromkeys(islice(fields, _COMPARED_MAX))), length)
        at = (*at, part)


def _no_match_error(
    name: str, at: Path, part: str | int, fields: list[str], length: int = 0
) -> RequestInvalid:
    fields = [
        each
        for each in fields[:_COMPARED_MAX]
        if type(each) is str and 0 < len(each) <= _SUGGESTION_CHARS_MAX
    ]
    suggestions = get_close_matches(str(part), fields, _SUGGESTIONS_MAX)
    if suggestions:
        hint = f"did you mean {' or '.join(format_selector((*at, each)) for each in suggestions)}?"
    elif fields:
        more = ", …" if len(fields) > _SUGGESTIONS_MAX else ""
        hint = f"available: {', '.join(format_selector((*at, each)) for each in fields[:_SUGGESTIONS_MAX])}{more}"
    elif length:
        hint = f"{format_selector(at)} is a list whose last element is {format_selector((*at, length - 1))}"
    else:
        hint = f"{format_selector(at)} has no fields or elements, or is masked for you"
    return RequestInvalid(f"values: {name} matches nothing; {hint}")
