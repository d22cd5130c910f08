"""Runs programs in the language jq."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from thaiyyal import Code, StepContext, step_type
from thaiyyal_apart import Language

_JQ: Final = Language("jq", Path(__file__).with_name("evaluating.py"))


@step_type("jq.run", effect="pure")
def run(
    _brought: Any = None,
    /,
    *,
    program: Code,
    input: Any = None,
    variables: dict[str, Any] | None = None,
    all: bool = False,
    time_limit: float = 10,
    ctx: StepContext,
) -> Any:
    """Computes a value by a program in jq.

    Args:
        program: Such as `.orders | map(.total) | add`.
        input: What `.` is. Without it: the step's input.
        variables: Values by name, which the program reads as `$name`.
        all: With true the result is always an array of the program's outputs.
        time_limit: Seconds of processor time, up to 300.

    Returns:
        The program's output; null if it has none, an array if it has several.
    """
    given = input if "input" in ctx.data else _brought
    outputs = _JQ.evaluate(time_limit, program=program, input=given, variables=variables or {})
    return outputs if all or len(outputs) > 1 else next(iter(outputs), None)
