"""Whether an execution has the values that somebody names. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from difflib import get_close_matches
from itertools import islice
from typing import Final

from node.bundles.names import Path, name_of, path_of
from node.bundles.values import Has, Walk
from node.coordinator.replay.source import Source
from node.errors import RequestInvalid
from workflow import codec
from workflow.values import MapSlice, SliceMap, StringSlice, Value
from workflow.versions.meaning import parsed

_COMPARED_MAX: Final = 2000
_NEAR_MAX: Final = 5
_NEAR_CHARS_MAX: Final = 100


def check_names(source: Source, names: Sequence[str]) -> None:
    """Of one whose values are opened. In a loop a name matches if it does in any round. Raises RequestInvalid."""
    found = _Values()
    found.source(source)
    for name in names:
        root, *path = path_of(name)
        if root == "inputs":
            declared = parsed(source.payload).get("inputs") if source.payload else None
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
            raise _nothing(name, (root,), path[0], list(found.results))


class _Values(Walk):
    def __init__(self) -> None:
        self.inputs: set[bytes] = set()
        self.results: dict[str, set[bytes]] = defaultdict(set)
        self.steps: set[str] = set()

    def source(self, source: Source) -> Source:
        walked = super().source(source)
        self.steps.update(self.plan.step_ids)
        return walked

    def value(self, has: Has, encoded: bytes) -> bytes:
        if has is Has.INPUTS:
            self.inputs.add(encoded)
        return encoded

    def result(self, step: str, encoded: bytes) -> bytes:
        self.results[step].add(encoded)
        return encoded


def _follow(name: str, at: Path, values: list[Value], path: Sequence[str | int]) -> None:
    for part in path:
        around = [
            each.items if isinstance(each, MapSlice | SliceMap | StringSlice) else each for each in values
        ]
        if isinstance(part, int):
            values = [each[part] for each in around if isinstance(each, list) and part < len(each)]
        else:
            values = [each[part] for each in around if isinstance(each, dict) and part in each]
        if not values:
            fields = (field for each in around if isinstance(each, dict) for field in each)
            length = max([len(each) for each in around if isinstance(each, list)], default=0)
            raise _nothing(name, at, part, list(dict.fromkeys(islice(fields, _COMPARED_MAX))), length)
        at = (*at, part)


def _nothing(name: str, at: Path, part: str | int, fields: list[str], length: int = 0) -> RequestInvalid:
    fields = [
        each for each in fields[:_COMPARED_MAX] if type(each) is str and 0 < len(each) <= _NEAR_CHARS_MAX
    ]
    near = get_close_matches(str(part), fields, _NEAR_MAX)
    if near:
        hint = f"did you mean {' or '.join(name_of((*at, each)) for each in near)}?"
    elif fields:
        more = ", …" if len(fields) > _NEAR_MAX else ""
        hint = f"there are {', '.join(name_of((*at, each)) for each in fields[:_NEAR_MAX])}{more}"
    elif length:
        hint = f"{name_of(at)} is a list, up to {name_of((*at, length - 1))}"
    else:
        hint = f"{name_of(at)} has no parts, or is masked for you"
    return RequestInvalid(f"values: {name} matches nothing; {hint}")
