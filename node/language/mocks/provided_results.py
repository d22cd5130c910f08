"""The engine's support for test runs: synthetic step types, and step results provided with the inputs.

A provided value is passed as an execution input whose name starts with `PREFIX`. It is therefore encrypted and stored
like any input, and never appears in a definition. Steps do not see these values in `inputs`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Final

from node.language.mocks.sample_steps import SAMPLED_TYPES
from node.language.steps.base import RunState, Services, Step, StepFailed, StepType
from node.language.v2.steps.control import caught_error, response_of, wait_for_each
from node.language.values import Value

TEST_RUN_KEY: Final = "_trial"
"""The definition key that identifies a test run. It holds `{"step", "workflow"}`, with the original workflow."""
ON_SAMPLE: Final = "on_sample"
"""An extra key in that object, which identifies a test run on a sample
(node/features/editor/test_runs/planning/sample_definition.py).
"""
PREFIX: Final = "$given:"
GIVEN: Final = "$given"
"""The step type that returns a value which was pinned, or computed before the test run started."""
REUSED: Final = "$kept"
"""The step type that returns the step's result from an earlier execution."""
PICK: Final = "$pick"
"""The step type that replaces an enclosing loop and returns an array with the selected item.

The item is either provided, or selected by evaluating the data of a `for_each`.
"""
STATE: Final = "$state"
"""The name of the provided value that holds the initial shared state."""
INDEXES: Final = "$indexes"
"""The name of the provided value that holds the item index of each enclosing loop, outermost first."""

_STATE_FIELDS: Final = ("variables", "accumulator", "counter", "context_vars")


def extract_provided_values(state: RunState, inputs: Mapping[str, Value] | None) -> dict[str, Value]:
    """Move the provided values into `state`, and return the remaining inputs."""
    inputs = inputs or {}
    state.given = {name[len(PREFIX) :]: value for name, value in inputs.items() if name.startswith(PREFIX)}
    return {name: value for name, value in inputs.items() if not name.startswith(PREFIX)}


def snapshot_shared_state(state: RunState) -> dict[str, Value]:
    """Return the changes that steps made to the shared state, in the form that `STATE` holds."""
    inputs = state.inputs
    constants = {
        name: value
        for name, value in state.context_consts.items()
        if name not in inputs or inputs[name] is not value
    }
    cache = {key: list(entry) for key, entry in state.cache.items()}
    return {name: getattr(state, name) for name in _STATE_FIELDS} | {"constants": constants, "cache": cache}


def apply_provided_state(state: RunState, *, is_fresh: bool) -> None:
    """Apply the provided shared state and loop indexes before the steps of a task run.

    `is_fresh` means that no earlier step has passed on the shared state.
    """
    shared = state.given.get(STATE)
    if is_fresh and shared is not None:
        for name in _STATE_FIELDS:
            setattr(state, name, shared[name])
        state.cache = {key: (value, expiry) for key, (value, expiry) in shared["cache"].items()}
        state.context_consts |= shared["constants"]
        state.context = {**state.context_consts, **state.context_vars}
    loops = []
    loop = state.loop
    while loop is not None:
        loops.append(loop)
        loop = loop.get("outer")
    for loop, index in zip(reversed(loops), state.given.get(INDEXES, ()), strict=False):
        loop["index"] = index


def _run_given(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Return the step's provided value.

    If `fails` is set and the value is this step's own failure, raise it again, so that the step's error port and guards
    handle it.
    """
    if step.id not in state.given:
        raise StepFailed(f"the test run has no value for {step.id!r}", code="values_missing", retryable=False)
    value = state.given[step.id]
    error = caught_error(value)
    if error is None or value["failed_step"] != step.id or not (step.data or {}).get("fails"):
        return value
    code, kind = str(error.get("code") or "failed"), str(error.get("type") or "")
    raise StepFailed(
        str(error.get("message") or code), code=code, retryable=False, type=kind, response=response_of(error)
    )


def _run_pick(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    if step.id in state.given:
        return state.given[step.id]
    loop = Step(step.id, "for_each", step.data, step.raw)
    spawn = wait_for_each(loop, inputs, state, services)
    items = spawn.data["items"] if spawn is not None else []
    index = int((step.data or {})["_item"])
    if index >= len(items):
        raise StepFailed(missing_item_message(index, len(items)), code="values_missing", retryable=False)
    return [items[index]]


def missing_item_message(index: int, count: int) -> str:
    """Return the error message for an index that is out of range in a loop with `count` items."""
    return f"the loop has no item {index}: " + (
        f"its items are numbered from 0 to {count - 1}" if count else "it has none"
    )


TEST_RUN_TYPES: Final[Mapping[str, StepType]] = MappingProxyType(
    {
        name: StepType(name, (), "pure", run, needs_data=False)
        for name, run in ((GIVEN, _run_given), (REUSED, _run_given), (PICK, _run_pick))
    }
    | dict(SAMPLED_TYPES)
)
