"""Finds a `Decimal` that would receive one of the `rounded_numbers` of a request or message.

Those numbers are identified by their value, because a trigger's templates can move them to any input.
"""

from __future__ import annotations

from node.language.declared_types import SEND_A_STRING, DeclaredTypes, steps_max
from node.language.definition import ValidationIssue
from node.language.inputs import type_problems
from node.language.values import Value


def rounded_decimal(
    types: DeclaredTypes, signal: str | None, value: Value, rounded: frozenset[float], steps: int = steps_max
) -> ValidationIssue | None:
    """Find a `Decimal` with one of the `rounded_numbers` in the payload of `signal`, or else in the inputs."""
    found: list[ValidationIssue] = []
    if signal is None:
        found = type_problems(types, value, steps, rounded=rounded) if type(value) is dict else []
    elif (schema := types.of_signal(signal)) and (mismatch := types.mismatch(schema, value, steps, rounded)):
        found = [ValidationIssue(f"payload{mismatch.path}", f"payload{mismatch.path} {mismatch.text}")]
    return next((each for each in found if SEND_A_STRING in each.message), None)
