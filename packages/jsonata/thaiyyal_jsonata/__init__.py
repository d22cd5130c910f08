"""Evaluates expressions in the language JSONata."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from thaiyyal import Code, StepContext, step_type
from thaiyyal_apart import Language

_JSONATA: Final = Language("JSONata", Path(__file__).with_name("evaluating.py"))


@step_type("jsonata.run", effect="pure")
def run(
    _brought: Any = None,
    /,
    *,
    expression: Code,
    input: Any = None,
    variables: dict[str, Any] | None = None,
    time_limit: float = 10,
    ctx: StepContext,
) -> Any:
    """Transforms JSON with a JSONata expression.

    Args:
        expression: The JSONata expression, such as `$sum(orders.total)`.
        input: The value of `$`. Defaults to the step's input.
        variables: Values by name, which the expression reads as `$name`.
        time_limit: The CPU time limit in seconds, up to 300.

    Returns:
        The value of the expression, or null if it has none.
    """
    given = input if "input" in ctx.data else _brought
    return _JSONATA.evaluate(time_limit, expression=expression, input=given, variables=variables or {})
