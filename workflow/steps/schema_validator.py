"""`schema_validator`. What it does is in `schema.py`, which is imported by the first such step: with its libraries that
is a quarter of the start of a runner."""

from __future__ import annotations

from collections.abc import Sequence

from workflow.steps.base import Field, RunState, Services, Step, StepType
from workflow.values import Value


def run_schema_validator(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Whether the first input is valid and, if not, why."""
    from workflow.steps.schema import validated
    from workflow.steps.schema_formats import FORMATS

    return validated(step, inputs, FORMATS)


def run_schema_validator_level2(
    step: Step, inputs: Sequence[Value], state: RunState, services: Services
) -> Value:
    """The same with the dates of level 2."""
    from workflow.steps.schema import validated
    from workflow.steps.schema_formats import FORMATS_LEVEL2

    return validated(step, inputs, FORMATS_LEVEL2)


STEP_TYPES = (
    StepType(
        "schema_validator",
        (Field("schema", "any", required=True), Field("strict", "bool")),
        "pure",
        run_schema_validator,
        "SchemaValidatorData",
    ),
)
