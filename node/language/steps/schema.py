"""The step type `schema_validator`. `schema_walk.py` does the work, and is imported by the first such step: its library
would be a quarter of the time that a runner takes to start."""

from __future__ import annotations

from collections.abc import Sequence

from node.language.steps.base import Field, RunState, Services, Step, StepType
from node.language.values import Value


def run_schema_validator(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Whether the first input is valid and, if not, why."""
    from node.language.steps.schema_validation import validate_step_input

    return validate_step_input(step, inputs, 1)


def run_schema_validator_level2(
    step: Step, inputs: Sequence[Value], state: RunState, services: Services
) -> Value:
    """The same with the dates of level 2."""
    from node.language.steps.schema_validation import validate_step_input

    return validate_step_input(step, inputs, 2)


STEP_TYPES = (
    StepType(
        "schema_validator",
        (Field("schema", "any", required=True), Field("strict", "bool")),
        "pure",
        run_schema_validator,
        "SchemaValidatorData",
    ),
)
