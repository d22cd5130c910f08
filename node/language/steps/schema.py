"""The `schema_validator` step type.

The implementation in `schema_validation.py` is imported on first use, because its library would account for a quarter
of a runner's startup time.
"""

from __future__ import annotations

from collections.abc import Sequence

from node.language.steps.base import Field, RunState, Services, Step, StepType
from node.language.values import Value


def run_schema_validator(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Validate the first input against the schema, and report any errors."""
    from node.language.steps.schema_validation import validate_step_input

    return validate_step_input(step, inputs, 1)


def run_schema_validator_v2(
    step: Step, inputs: Sequence[Value], state: RunState, services: Services
) -> Value:
    """Validate like `run_schema_validator`, with the date formats of language version 2."""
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
