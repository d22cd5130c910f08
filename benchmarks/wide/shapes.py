"""Builds workflow definitions of a few shapes. A step is a pair of its type and its data."""

from __future__ import annotations

from itertools import pairwise
from typing import Any, Final

type Step = tuple[str, dict[str, Any]]
type Definition = dict[str, Any]

ONE: Final[Step] = ("number", {"value": 1})
ADD: Final[Step] = ("expression", {"expression": "input + 1"})
_BODY_PORTS: Final = {"for_each": {"sourceHandle": "item"}, "while_loop": {"sourceHandle": "body"}}


def _definition(steps: list[Step], edges: list[tuple[int, int]]) -> Definition:
    """Return the definition, in which the successor of a loop is its body."""
    return {
        "language": 2,
        "nodes": [{"id": f"s{n}", "type": kind, "data": data} for n, (kind, data) in enumerate(steps)],
        "edges": [
            {"source": f"s{source}", "target": f"s{target}"} | _BODY_PORTS.get(steps[source][0], {})
            for source, target in edges
        ],
    }


def chain(*steps: Step) -> Definition:
    return _definition(list(steps), list(pairwise(range(len(steps)))))


def sums(length: int) -> Definition:
    """Return a chain of expressions after a number."""
    return chain(ONE, *[ADD] * (length - 1))


def fan(step: Step, width: int) -> Definition:
    """Return parallel copies of a step, between a number and a join."""
    edges = [edge for n in range(1, width + 1) for edge in ((0, n), (n, width + 1))]
    return _definition([ONE, *[step] * width, ("join", {})], edges)


def loop(step: Step, kind: str = "for_each", **data: Any) -> Definition:
    """Return a loop around a step, by default over `inputs.items`."""
    return chain((kind, data or {"items": "{{ inputs.items }}", "max_concurrency": 50}), step)


def items(count: int) -> dict[str, Any]:
    return {"items": list(range(count))}
