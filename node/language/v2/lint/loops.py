"""Finds a `while_loop` that never runs, because it starts with the null that also ends it."""

from __future__ import annotations

from collections.abc import Iterator

from node.language.definition import ValidationIssue
from node.language.plan import Plan
from node.language.v2.expressions.tokens import tokenize


def check_null_cursors(plan: Plan) -> Iterator[ValidationIssue]:
    """Report the condition `input.x != null` after a `set` step that sets `x` to null, as for a first page."""
    steps = {step.id: step for step in plan.steps}
    for loop in plan.steps:
        start = steps.get(loop.sources[0][0]) if len(loop.sources) == 1 else None
        if loop.type != "while_loop" or start is None or start.type != "set":
            continue
        values = (start.step.data or {}).get("values")
        match [token.value for token in tokenize(str((loop.step.data or {}).get("condition")))[:-1]]:
            case ["input" | "item", ".", name, "!=", "null"] | [name, "!=", "null"]:
                if isinstance(values, dict) and name in values and values[name] is None:
                    text = (
                        f"the loop would never run, because {start.id!r} sets {name!r} to null; start with another "
                        f"value, or write index == 0 || input.{name} != null"
                    )
                    yield ValidationIssue(f"nodes[{loop.step.index}].data.condition", text)
