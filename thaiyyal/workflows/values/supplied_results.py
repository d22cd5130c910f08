"""Checks a result that an operator supplies for a step of a workflow function, as in `executions skip` or `resolve`."""

from __future__ import annotations

from typing import Any

from thaiyyal import step_types
from thaiyyal.contract.compensations import RESULT, annotation_of, parameters_of
from thaiyyal.contract.conversion import ConversionError, load
from thaiyyal.workflows.call_sites import call_sites_of
from thaiyyal.workflows.declarations import DeclaredWorkflow


def result_refusal(
    declared: DeclaredWorkflow, step_id: str, is_compensated: bool, value: Any
) -> tuple[str, str] | None:
    """Return the field and the reason if a value does not fit. None stands for no value, which only `undo` can need."""
    site = next((each for each in call_sites_of(declared).all if each.id == step_id), None)
    if site is None or site.method != "call":
        return None
    steps = step_types.registered()
    undo = steps.get(site.policy["undo"]) if is_compensated and site.compensation else None
    hint = Any if value is None else annotation_of(steps.get(site.target), "return")
    if hint is Any and RESULT in parameters_of(undo):
        hint = annotation_of(undo, RESULT)
    try:
        load(value, hint, RESULT)
    except ConversionError as error:
        path, _, reason = str(error).partition(": ")
        return path, reason
    except Exception as error:  # A validator can raise anything.
        return RESULT, f"{type(error).__name__}: {error}"
    return None
