"""The fingerprint that identifies a workflow version. It ignores the editor layout and most key order.

The hash is stored with each version, so its input is a persistent format. The order of steps and edges is significant,
and that of edges determines the order of a step's inputs. So is the order of keys that may become table columns or XML
elements.
"""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Callable
from typing import Any, Final

from node.language.loading.go_json import NumberText, fold_key, object_from_pairs, pairs_of

STEP_LAYOUT_KEYS: Final = frozenset(
    {"position", "positionAbsolute", "width", "height", "selected", "measured", "dragging"}
)
CANVAS_LAYOUT_KEYS: Final = STEP_LAYOUT_KEYS | {"viewport", "_notes"}
EDGE_FLOW_KEYS: Final = frozenset({"source", "target", "sourcehandle", "condition"})
"""The case-folded keys that the engine reads from an edge."""


def parse_definition_json(payload: bytes | str) -> Any:
    """Parse JSON, with numbers as `NumberText`. Raises `ValueError` or `RecursionError`."""
    return json.loads(
        payload, object_pairs_hook=object_from_pairs, parse_int=NumberText, parse_float=NumberText
    )


def definition_fingerprint(payload: bytes | str) -> bytes:
    """Return a hash that is equal for payloads of the same version. Raises `ValueError` or `RecursionError`."""
    tree = strip_layout(parse_definition_json(payload))
    in_order = [
        _canonical_text(value, sort=False) for _, value in sorted(order_sensitive_values(tree).items())
    ]
    return hashlib.sha256("".join([_canonical_text(tree), *in_order]).encode()).digest()


def order_sensitive_values(tree: Any) -> dict[tuple[str, str], Any]:
    """Return the values whose key order is significant, by (step id, field).

    If the output of any `format` step depends on key order, these are all step data and the inputs with their defaults.
    The inputs have an empty step id.
    """
    if not isinstance(tree, dict) or str(tree.get("language")) != "2" or type(tree.get("nodes")) is not list:
        return {}
    steps = [step for step in tree["nodes"] if isinstance(step, dict) and isinstance(step.get("data"), dict)]
    if not any(step.get("type") == "format" and _depends_on_key_order(step["data"]) for step in steps):
        return {}
    found = {
        (str(step.get("id")), f"data.{field}"): value
        for step in steps
        for field, value in step["data"].items()
    }
    if isinstance(inputs := tree.get("inputs"), dict):
        found["", "inputs"] = {
            name: {"default": spec.get("default")} for name, spec in inputs.items() if isinstance(spec, dict)
        }
    return found


def _depends_on_key_order(data: dict[str, Any]) -> bool:
    kind = str(data.get("output_type")).upper()
    if kind in ("CSV", "TSV", "EXCEL"):
        return data.get("columns") is None
    return kind not in ("JSON", "JSONL", "YAML")


def strip_layout(tree: Any) -> Any:
    """Return a parsed definition without positions, sizes, notes and edge styling."""
    if not isinstance(tree, dict):
        return tree
    bare: dict[str, Callable[[Any], Any]] = {"nodes": _bare_step, "edges": _bare_edge}
    return object_from_pairs(
        [
            (key, list(map(bare[key], value)) if key in bare and type(value) is list else value)
            for key, value in pairs_of(tree)
            if key not in CANVAS_LAYOUT_KEYS
        ]
    )


def _bare_step(step: Any) -> Any:
    if not isinstance(step, dict):
        return step
    return object_from_pairs([pair for pair in pairs_of(step) if pair[0] not in STEP_LAYOUT_KEYS])


def _bare_edge(edge: Any) -> Any:
    if not isinstance(edge, dict):
        return edge
    pairs = [pair for pair in pairs_of(edge) if fold_key(pair[0]) in EDGE_FLOW_KEYS]
    # a null may then override an earlier value
    is_repeated = len({fold_key(key) for key, _ in pairs}) < len(pairs)
    return object_from_pairs([pair for pair in pairs if is_repeated or pair[1] is not None])


def _canonical_text(value: Any, *, sort: bool = True) -> str:
    if type(value) is NumberText:
        return normalize_number_text(value)
    if type(value) is list:
        return f"[{','.join([_canonical_text(each, sort=sort) for each in value])}]"
    if not isinstance(value, dict):
        return json.dumps(value)
    # In language version 1, keys are case-insensitive and the last one wins, so such duplicates retain their order.
    pairs = sorted(pairs_of(value), key=lambda pair: fold_key(pair[0])) if sort else pairs_of(value)
    return (
        "{" + ",".join([f"{json.dumps(key)}:{_canonical_text(each, sort=sort)}" for key, each in pairs]) + "}"
    )


def normalize_number_text(number: str) -> str:
    """Return a number in its stored form, so that a file can be compared with a stored definition.

    Integers retain all their digits, and `1.50` becomes `1.5`.
    """
    if number.removeprefix("-").isdigit() or math.isinf(float(number)):
        return number
    return repr(float(number))
