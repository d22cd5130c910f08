"""Generates random workflows and their expected results.

The workflows have sums, branches that rejoin, fan-outs, sub-workflows, and retries. A graph is a list of stages, and
`result_of` computes the value of each without the engine. All values are integers far below 2^53.
"""

from __future__ import annotations

import random
from typing import Any, Final, NamedTuple

CHILD_ID: Final = "lab_child"
CHILD: Final[dict[str, Any]] = {
    "language": 2,
    "nodes": [
        {
            "id": "double",
            "type": "expression",
            "data": {"expression": "2 * inputs.n"},
            "policy": {"effect": "read"},
        },
        {"id": "more", "type": "expression", "data": {"expression": "input + 1"}},
    ],
    "edges": [{"source": "double", "target": "more"}],
}
KINDS: Final = ("sum", "sum", "sum", "branch", "fan-out", "child", "retry")
FAILURES: Final = 2
WIDTH: Final = 4


class Stage(NamedTuple):
    """One stage of a graph. It sums `adds`, the input `n`, and its sources, then transforms that total by
    its `kind`.
    """

    kind: str
    adds: int
    sources: list[int]


def random_graph(rng: random.Random) -> list[Stage]:
    """Return 3 to 9 stages. The last one sums all stages that no other uses."""
    graph: list[Stage] = []
    for index in range(rng.randint(2, 8)):
        sources = sorted(rng.sample(range(index), rng.randint(0, min(index, 3))))
        graph.append(Stage(rng.choice(KINDS), rng.randrange(100), sources))
    used = {source for stage in graph for source in stage.sources}
    graph.append(Stage("sum", 0, [index for index in range(len(graph)) if index not in used]))
    return graph


def result_of(graph: list[Stage], n: int) -> int:
    """Return the expected value of the last stage."""
    values: list[int] = []
    for kind, adds, sources in graph:
        total = adds + n + sum(values[source] for source in sources)
        match kind:
            case "branch":
                total = total // 2 if total % 2 == 0 else 3 * total + 1
            case "fan-out":
                total = sum(total + item for item in range(WIDTH))
            case "child":
                total = 2 * total + 1
        values.append(total)
    return values[-1]


def workflow_of(graph: list[Stage]) -> dict[str, Any]:
    """Build the workflow in language version 2. Stage 3 starts with step t3 (its total) and ends with s3
    (its value).
    """
    nodes: list[dict[str, Any]] = []
    edges: list[dict[str, str]] = []

    def step(id: str, type: str, data: dict[str, Any], *sources: str) -> None:
        """Add a step. A source may be `source:port`. Each expression is a separate task, and about a third
        are writes.
        """
        policy: dict[str, Any] = {
            "retry": {"max_attempts": 20, "initial_interval_s": 0.05, "max_interval_s": 1}
        }
        if type == "expression":
            policy["effect"] = "read" if len(nodes) % 3 else "write"
        nodes.append(
            {"id": id, "type": type, "data": data} | ({"policy": policy} if type in RETRIED_TYPES else {})
        )
        for source in sources:
            name, _, port = source.partition(":")
            edges.append({"source": name, "target": id} | ({"sourceHandle": port} if port else {}))

    for place, (kind, adds, sources) in enumerate(graph):
        before = [f"s{source}" for source in sources]
        total, end = f"t{place}", f"s{place}"
        terms = " + ".join([str(adds), "inputs.n", *(f"node.{name}" for name in before)])
        step(end if kind == "sum" else total, "expression", {"expression": terms}, *before)
        match kind:
            case "branch":
                step(f"q{place}", "condition", {"condition": "input % 2 == 0"}, total)
                step(f"y{place}", "expression", {"expression": f"node.{total} / 2"}, f"q{place}:true")
                step(f"n{place}", "expression", {"expression": f"3 * node.{total} + 1"}, f"q{place}:false")
                either = f"node.y{place} ?? node.n{place}"
                step(end, "expression", {"expression": either}, f"y{place}", f"n{place}")
            case "fan-out":
                step(f"e{place}", "for_each", {"items": f"{{{{ range(0, {WIDTH}) }}}}"}, total)
                step(f"b{place}", "expression", {"expression": f"item + node.{total}"}, f"e{place}:item")
                step(end, "expression", {"expression": "sum(input.results)"}, f"e{place}:done")
            case "child":
                data = {"workflow_id": CHILD_ID, "inputs": {"n": "{{ input }}"}}
                step(f"c{place}", "sub_workflow", data, total)
                step(end, "expression", {"expression": "input.value"}, f"c{place}")
            case "retry":
                step(end, "lab_flaky", {"value": "{{ input }}", "failures": FAILURES}, total)
    return {"language": 2, "nodes": nodes, "edges": edges}


RETRIED_TYPES: Final = frozenset({"expression", "lab_flaky"})
