"""The `race` and `restart` steps. The coordinator does most of their work, in node/coordinator/run/sagas/."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from node.language.definition import Definition, LoadError
from node.language.exact_results import exact_result_of, with_exact_result
from node.language.inputs import bind_inputs
from node.language.steps.base import RunState, Services, Step, StepFailed, StepType
from node.language.values import Value

RACE: Final = "race"
RESTART: Final = "restart"


def is_built_in(step: Step, type_name: str, language_version: int = 2) -> bool:
    """Return whether the step has this built-in type, and not a custom type with the same name."""
    return step.type == type_name and language_version > 1 and not step.overrides_builtin


def run_race(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Return the ID and the result of the step that arrived first. The coordinator names it in `state.resumed`."""
    winner = state.resumed
    if type(winner) is not str or winner not in state.results:
        raise StepFailed("the race has no winner yet", code="no_input", retryable=False)
    return {"winner": winner, "value": state.results[winner]}


def run_restart(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Return the inputs of the next execution. They default to those of this execution."""
    given = (step.data or {}).get("inputs")
    return dict(state.inputs if given is None else given)


def with_checked_inputs(restart: StepType, definition: Definition) -> StepType:
    """Make a `restart` step fail on invalid inputs, while the execution can still be retried or compensated."""

    def run(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
        given: Value = restart.run(step, inputs, state, services)
        given = with_exact_result(given, exact_result_of(state.inputs))  # The successor has the same parent.
        try:
            return bind_inputs(definition, given, is_stored=given.keys() <= state.inputs.keys())
        except LoadError as error:
            raise StepFailed(f"restart: {error.text}", code=error.code, retryable=False) from None

    return replace(restart, run=run)
