"""`context` and `variables` as a whole are values: what is set later is not in them."""

from __future__ import annotations

from typing import Any

import pytest

from tests.marked import flow, step
from workflow.level2.evaluate import scope_of
from workflow.level2.types import LEVEL2
from workflow.payload import load
from workflow.steps.base import RunState, Services


@pytest.mark.parametrize(
    ("whole", "kind", "data"),
    [
        ("context", "context_variable", {"context_name": "a", "context_value": "{{ context }}"}),
        ("context", "context_constant", {"context_values": [{"name": "a", "value": "{{ [context] }}"}]}),
        ("variables", "variable", {"var_op": "set", "var_name": "a"}),
    ],
)
def test_the_state_may_be_kept_in_itself(whole: str, kind: str, data: dict[str, Any]) -> None:
    (setter,) = load(flow(step("set", kind, **data))).steps
    state, services = RunState(), Services()
    before = scope_of([], state, services).names[whole]
    LEVEL2[kind].run(setter, [before], state, services)
    assert (before, list(getattr(state, whole))) == ({}, ["a"])
    assert state.encode()
