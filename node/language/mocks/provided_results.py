"""What the engine knows of trials: step types that only their definitions have, and values beside the inputs.

A value that a step is given travels as an input of the execution under a name that begins with PREFIX: so it is
sealed and kept as inputs are, and stands in no definition. Steps do not see those among `inputs`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Final

from node.language.mocks.sample_steps import SAMPLED_TYPES
from node.language.steps.base import RunState, Services, Step, StepFailed, StepType
from node.language.v2.steps.control import caught_error, wait_for_each
from node.language.values import Value

TEST_RUN_KEY: Final = "_trial"
"""The key of a definition that makes it a trial's: `{"step", "workflow"}`, the latter as it was drawn."""
ON_SAMPLE: Final = "on_sample"
"""Beside these, of a trial on a sample (`sampling.py`)."""
PREFIX: Final = "$given:"
GIVEN: Final = "$given"
"""Gives a value that was pinned, or computed before the trial began."""
REUSED: Final = "$kept"
"""Gives the result that the step had in an execution."""
PICK: Final = "$pick"
"""In the place of a loop around the step: gives an array of the one item. That is given, or picked as by the data of
a `for_each`."""
STATE: Final = "$state"
"""Among the given values: the shared state at the beginning."""
INDEXES: Final = "$indexes"
"""Among the given values: which items the loops around the step stand at, outermost first."""

_STATE_FIELDS: Final = ("variables", "accumulator", "counter", "context_vars")


def extract_provided_values(state: RunState, inputs: Mapping[str, Value] | None) -> dict[str, Value]:
    """The inputs without the given values, which `state` gets."""
    inputs = inputs or {}
    state.given = {name[len(PREFIX) :]: value for name, value in inputs.items() if name.startswith(PREFIX)}
    return {name: value for name, value in inputs.items() if not name.startswith(PREFIX)}


def snapshot_shared_state(state: RunState) -> dict[str, Value]:
    """What steps have made of the shared state, to be given as STATE."""
    inputs = state.inputs
    constants = {
        name: value
        for name, value in state.context_consts.items()
        if name not in inputs or inputs[name] is not value
    }
    cache = {key: list(entry) for key, entry in state.cache.items()}
    return {name: getattr(state, name) for name in _STATE_FIELDS} | {"constants": constants, "cache": cache}


def apply_provided_state(state: RunState, *, is_fresh: bool) -> None:
    """Before the steps of a task run. `is_fresh`: no step before has handed on the shared state."""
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
    """With `fails`, a value that is the step's failure fails it again: so its error port and its guards take that."""
    if step.id not in state.given:
        raise StepFailed(f"the trial has no value for {step.id!r}", code="values_missing", retryable=False)
    value = state.given[step.id]
    error = caught_error(value)
    if error is None or value["failed_step"] != step.id or not (step.data or {}).get("fails"):
        return value
    code, kind = str(error.get("code") or "failed"), str(error.get("type") or "")
    raise StepFailed(str(error.get("message") or code), code=code, retryable=False, type=kind)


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
    """Of a loop with so many items."""
    return f"the loop has no item {index}: " + (
        f"they count from 0 to {count - 1}" if count else "it has none"
    )


TEST_RUN_TYPES: Final[Mapping[str, StepType]] = MappingProxyType(
    {
        name: StepType(name, (), "pure", run, needs_data=False)
        for name, run in ((GIVEN, _run_given), (REUSED, _run_given), (PICK, _run_pick))
    }
    | dict(SAMPLED_TYPES)
)
