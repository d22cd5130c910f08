"""Compares the shape of a step result in sample data with the shape of the real result."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

_FREE = ("headers", "metadata")  # objects whose keys are data


def values_of(entry: Any, depth: int) -> Iterator[Any]:
    """Yield the results in a sample entry for a step inside `depth` loops, skipping failures."""
    directives = entry if isinstance(entry, dict) else {}
    if depth and entry is not None:
        for each in [directives["$each"]] if directives else entry:
            yield from values_of(each, depth - 1)
    elif "$attempts" in directives:
        for each in directives["$attempts"]:
            yield from values_of(each, 0)
    elif entry is not None and not directives.keys() & {"$error", "$timeout"}:
        yield directives.get("$value", entry)


def difference(sampled: Any, real: Any, place: str = "result") -> str:
    """Describe the first difference in types or object keys, or return an empty string. Null matches every type."""
    if sampled is None or real is None:
        return ""
    if _kind(sampled) != _kind(real):
        return f"{place} is {_kind(real)}, and in the sample {_kind(sampled)}"
    found: list[str] = []
    if _kind(real) == "an object" and not place.endswith(_FREE):
        if sampled.keys() != real.keys():
            return f"{place} has {sorted(real)}, and in the sample {sorted(sampled)}"
        found = [difference(sampled[key], real[key], f"{place}.{key}") for key in real]
    if _kind(real) == "an array" and sampled:
        if not real:
            return f"{place} is empty, and so does not show what its elements are"
        found = [min((difference(one, each, f"{place}[]") for each in real), key=len) for one in sampled]
    return next(filter(None, found), "")


def _kind(value: Any) -> str:
    if isinstance(value, bytes) or (isinstance(value, dict) and value.keys() & {"$text", "$bytes"}):
        return "a file"
    kinds = ((bool, "a boolean"), (int | float, "a number"), (str, "a text"), (dict, "an object"))
    return next((name for kind, name in kinds if isinstance(value, kind)), "an array")
