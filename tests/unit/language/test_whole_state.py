"""Tests that reading all of `context` or `variables` gives a snapshot that later writes do not change."""

from __future__ import annotations

from typing import Any

import pytest

from node.language.loading.loader import load
from node.language.steps.base import RunState, Services
from node.language.v2.step_types import V2_STEP_TYPES
from node.language.v2.steps.expression_steps import scope_of
from tests.support.rigs.classified_data import flow, step


@pytest.mark.parametrize(
    ("whole", "kind", "data"),
    [
        ("context", "context_variable", {"context_name": "a", "context_value": "{{ context }}"}),
        ("context", "context_constant", {"context_values": [{"name": "a", "value": "{{ [context] }}"}]}),
        ("variables", "variable", {"var_op": "set", "var_name": "a"}),
    ],
)
def test_the_state_can_be_stored_inside_itself(whole: str, kind: str, data: dict[str, Any]) -> None:
    (setter,) = load(flow(step("set", kind, **data))).steps
    state, services = RunState(), Services()
    before = scope_of([], state, services).names[whole]
    V2_STEP_TYPES[kind].run(setter, [before], state, services)
    assert (before, list(getattr(state, whole))) == ({}, ["a"])
    assert state.encode()
