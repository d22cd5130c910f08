"""What a version is: a definition without what only its drawing has, and without the order of keys.

The hash is stored with each version, so what goes into it is a format. Steps and edges keep their order: that of edges
is the order of a step's inputs. So do keys that may become the columns of a table or the elements of XML.
"""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Callable, Iterator
from typing import Any, Final

from workflow.decode import NumberText, fold, object_from_pairs, pairs_of

OF_BOXES: Final = frozenset(
    {"position", "positionAbsolute", "width", "height", "selected", "measured", "dragging"}
)
OF_CANVAS: Final = OF_BOXES | {"viewport", "_notes"}
OF_FLOW: Final = frozenset({"source", "target", "sourcehandle", "condition"})
"""All that the engine reads of an edge, folded."""


def parsed(payload: bytes | str) -> Any:
    """JSON whose numbers are `NumberText`. Raises ValueError, RecursionError."""
    return json.loads(
        payload, object_pairs_hook=object_from_pairs, parse_int=NumberText, parse_float=NumberText
    )


def meaning_of(payload: bytes | str) -> bytes:
    """Equal for two payloads that are one version. Raises as `parsed`."""
    tree = without_drawing(parsed(payload))
    orders = "".join([json.dumps(keys) for _, keys in sorted(key_orders(tree).items())])
    return hashlib.sha256((_sorted_text(tree) + orders).encode()).digest()


def key_orders(tree: Any) -> dict[tuple[str, ...], list[str]]:
    """Where the order of keys counts: (step, *path) -> keys; the step of an input's default is "". These are the
    objects that are written as values, in a workflow that lays values out by their keys."""
    if not isinstance(tree, dict) or str(tree.get("language")) != "2" or type(tree.get("nodes")) is not list:
        return {}
    steps = [step for step in tree["nodes"] if isinstance(step, dict) and isinstance(step.get("data"), dict)]
    if not any(step.get("type") == "format" and _lays_out_by_keys(step["data"]) for step in steps):
        return {}
    found = {
        place: keys
        for place, keys in _objects_in(tree.get("inputs"), "", "inputs")
        if place[3:4] == ("default",)
    }
    for step in steps:
        for field, value in step["data"].items():
            found.update(_objects_in(value, str(step.get("id")), "data", field))
    return found


def _lays_out_by_keys(data: dict[str, Any]) -> bool:
    kind = str(data.get("output_type")).upper()
    if kind in ("CSV", "TSV", "EXCEL"):
        return data.get("columns") is None
    return kind not in ("JSON", "JSONL", "YAML")


def _objects_in(value: Any, *place: str) -> Iterator[tuple[tuple[str, ...], list[str]]]:
    if isinstance(value, dict):
        yield place, list(value)
        for key, each in value.items():
            yield from _objects_in(each, *place, key)
    elif type(value) is list:
        for index, each in enumerate(value):
            yield from _objects_in(each, *place, str(index))


def without_drawing(tree: Any) -> Any:
    """A parsed payload without places, sizes, notes, and the looks of edges."""
    if not isinstance(tree, dict):
        return tree
    bare: dict[str, Callable[[Any], Any]] = {"nodes": _bare_step, "edges": _bare_edge}
    return object_from_pairs(
        [
            (key, list(map(bare[key], value)) if key in bare and type(value) is list else value)
            for key, value in pairs_of(tree)
            if key not in OF_CANVAS
        ]
    )


def _bare_step(step: Any) -> Any:
    if not isinstance(step, dict):
        return step
    return object_from_pairs([pair for pair in pairs_of(step) if pair[0] not in OF_BOXES])


def _bare_edge(edge: Any) -> Any:
    if not isinstance(edge, dict):
        return edge
    pairs = [pair for pair in pairs_of(edge) if fold(pair[0]) in OF_FLOW]
    is_repeated = len({fold(key) for key, _ in pairs}) < len(pairs)  # then a null takes back what was said
    return object_from_pairs([pair for pair in pairs if is_repeated or pair[1] is not None])


def _sorted_text(value: Any) -> str:
    if type(value) is NumberText:
        return as_stored(value)
    if type(value) is list:
        return f"[{','.join(map(_sorted_text, value))}]"
    if not isinstance(value, dict):
        return json.dumps(value)
    # Level 1 reads keys in any letter case, and the last one wins: those keep their order.
    pairs = sorted(pairs_of(value), key=lambda pair: fold(pair[0]))
    return "{" + ",".join([f"{json.dumps(key)}:{_sorted_text(each)}" for key, each in pairs]) + "}"


def as_stored(number: str) -> str:
    """Whole numbers have all their digits; `1.50` is kept as `1.5`, and a file is compared with what is kept."""
    if number.removeprefix("-").isdigit() or math.isinf(float(number)):
        return number
    return repr(float(number))
