"""Marks the inputs of an execution whose Python caller gets the result in its exact form (ADR 0069).

That form includes the fields that a model excludes, so a sender must not be able to request it. The mark is therefore
a `StringPtr`, which neither JSON nor an expression can produce. Any other value of the reserved input has no effect.
"""

from __future__ import annotations

from collections.abc import Mapping

from node.language.values import StringPtr, Value
from thaiyyal.workflows.declarations import EXACT_RESULT


def exact_result_of(inputs: Mapping[str, Value]) -> str:
    """Return the mark of the inputs: `required`, `preferred` (see `stored_result`), or "" if they have none."""
    mark = inputs.get(EXACT_RESULT)
    return mark.value or "" if type(mark) is StringPtr else ""


def with_exact_result(inputs: Value, mark: str) -> Value:
    """Return the inputs with this mark, or without the reserved input if it is ""."""
    if type(inputs) is not dict or not (mark or EXACT_RESULT in inputs):
        return inputs
    others = {name: each for name, each in inputs.items() if name != EXACT_RESULT}
    return others | {EXACT_RESULT: StringPtr(mark)} if mark else others


def without_marks(inputs: Mapping[str, Value]) -> Value:
    """Return the inputs as the function sees them. The batch of a child is a copy of its inputs."""
    visible = with_exact_result(dict(inputs), "")
    if EXACT_RESULT in inputs and type(visible.get("batch")) is list:
        visible["batch"] = [with_exact_result(each, "") for each in visible["batch"]]
    return visible
