"""A value passes unchanged from JSON through a template and a step back to JSON."""

from __future__ import annotations

import json
from typing import Any

from hypothesis import example, given
from hypothesis import strategies as st
from msgspec import json as msgspec_json

from node.api.responses.render import value_json
from node.language import codec
from node.language.loading.loader import load
from node.language.values import Bytes, from_json, to_json
from tests.support.step_driver import run_local

PASSES = load(
    {
        "language": 2,
        "nodes": [
            {"id": "a", "type": "set", "data": {"values": {"value": ["{{ inputs.value }}"]}}},
            {"id": "b", "type": "expression", "data": {"expression": "input.value[0]"}},
        ],
        "edges": [{"source": "a", "target": "b"}],
    }
)

texts = st.text(st.characters(exclude_categories=("Cs",)))
numbers = st.integers(-(10**999), 10**999) | st.integers() | st.floats(allow_nan=False, allow_infinity=False)
json_values = st.recursive(
    st.none() | st.booleans() | numbers | texts,
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(texts, inner, max_size=4),
    max_leaves=20,
)


def nested(depth: int) -> Any:
    value: Any = 1
    for _ in range(depth):
        value = {"": [value]}
    return value


def round_trip(value: Any) -> Any:
    """Send the value through the workflow, and return it as a client would receive it."""
    given = codec.decode(codec.encode(from_json(msgspec_json.decode(json.dumps(value).encode()))))
    result = run_local(PASSES, {"value": given})
    assert result.error is None
    return json.loads(value_json(codec.encode(result.final_output)))


@given(value=json_values)
@example(value=nested(45))
@example(value=3544790567247868102)
@example(value=[2**53 - 1, 2**53, 2**53 + 1, 2**63, 2**64, -(2**63) - 1])
def test_any_json_value_passes(value: Any) -> None:
    assert round_trip(value) == value


@given(data=st.binary(max_size=5000), kind=st.none() | texts, name=st.none() | texts)
def test_any_file_passes(data: bytes, kind: str | None, name: str | None) -> None:
    value = to_json(Bytes(data, kind, name))
    assert round_trip(value) == value
