"""Tests that renaming an input updates the expressions that read it, or reports those that it cannot update."""

from __future__ import annotations

from typing import Any

import pytest

from node.language.analysis.renamer import with_inputs_renamed
from tests.transcripts import transcribed


def reading(text: str, *others: Any, language: int = 2) -> dict[str, Any]:
    return {
        "language": language,
        "nodes": [{"id": "a", "type": "expression", "data": {"expression": text}}, *others],
    }


@pytest.mark.parametrize(
    ("text", "new", "wanted"),
    [
        (
            "inputs.n + inputs?.n + inputs['n'] + context.n",
            "m",
            "inputs.m + inputs?.m + inputs['m'] + context.m",
        ),
        ("inputs.n.x + inputs?.n", "a-b", 'inputs["a-b"].x + inputs["a-b"]'),
        ("inputs.no + input.n + x.inputs.n + 'inputs.n' + map(x, inputs => inputs.n)", "m", None),
    ],
)
def test_only_what_reads_the_input_is_changed(text: str, new: str, wanted: str | None) -> None:
    assert with_inputs_renamed(reading(text), {"n": new}) == (reading(wanted or text), [])


def test_the_declaration_the_sample_templates_and_keys_of_limits_follow() -> None:
    def having(name: str) -> dict[str, Any]:
        policy = {"rate": {"key": f"inputs.{name}", "per_second": 1}}
        step = {
            "id": "a",
            "type": "set",
            "data": {"values": {"n": [f"n: {{{{ inputs.{name} }}}}"]}},
            "policy": policy,
        }
        return {
            "language": 2,
            "inputs": {name: {}},
            "_samples": {"inputs": {name: 1}},
            "policy": policy,
            "nodes": [step],
        }

    assert with_inputs_renamed(having("n"), {"n": "m"}) == (having("m"), [])


def test_at_level_1_inputs_are_read_from_the_context() -> None:
    changed = with_inputs_renamed(reading("context.n * context.no + 'context.n'", language=1), {"n": "m"})
    assert changed == (reading("context.m * context.no + 'context.n'", language=1), [])


SETS_N = {"id": "b", "type": "variable", "data": {"var_name": "n", "var_op": "set"}}


@pytest.mark.parametrize(
    "workflow",
    [
        reading("inputs"),
        reading("inputs[input]"),
        reading("inputs.keys()"),
        reading("inputs.n +"),
        reading("variables.n", SETS_N),
        reading("context.n", language=1),
    ],
)
def test_a_reference_that_cannot_be_updated_is_reported_and_unchanged(workflow: dict[str, Any]) -> None:
    changed, (left,) = with_inputs_renamed(workflow, {"n": "a b"})
    assert changed == workflow
    assert left.path == "nodes[0].data.expression"
    assert left.message == transcribed()
