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
    """Transforms JSON with a jq program.

    Args:
        program: The jq program, such as `.orders | map(.total) | add`.
        input: The value of `.`. Defaults to the step's input.
        variables: Values by name, which the program reads as `$name`.
        all: Always return an array of the program's outputs.
        time_limit: The CPU time limit in seconds, up to 300.

    Returns:
        The program's output; null if it has none, an array if it has several.
    """
    given = input if "input" in ctx.data else _brought
    outputs = _JQ.evaluate(time_limit, program=program, input=given, variables=variables or {})
    return outputs if all or len(outputs) > 1 else next(iter(outputs), None)
