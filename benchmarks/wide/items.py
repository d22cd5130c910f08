"""The cost of one more loop item or call, beside a large input or an earlier result."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from time import perf_counter
from typing import Any, Final

from benchmarks.harness.node_under_test import running_nodes
from benchmarks.harness.project import apply_project, file_of
from benchmarks.wide.items_app import make_rows
from benchmarks.wide.row import Row
from thaiyyal import Client

ROWS, FEW_ROWS = 10_000, 10  # of 1 KB
FEW_ITEMS: Final = 100
REPEATS: Final = 3


def loop(kind: str, data: dict[str, Any], *, queries: bool = False) -> dict[str, Any]:
    """Return a loop with one step, optionally after a step that returns `inputs.count` rows."""
    each = {"items": "{{ inputs.items }}", "max_concurrency": 50}
    nodes = [{"id": "each", "type": "for_each", "data": each}, {"id": "body", "type": kind, "data": data}]
    edges = [{"source": "each", "sourceHandle": "item", "target": "body"}]
    if queries:
        nodes.append({"id": "query", "type": "wide.make_rows", "data": {"count": "{{ inputs.count }}"}})
        edges.append({"source": "query", "target": "each"})
    return {"language": 2, "nodes": nodes, "edges": edges}


CASES: Final = {
    "Loop item that reads one row of a 10 MB input": loop("expression", {"expression": "inputs.rows[3].id"}),
    "Loop item with a Python step, beside a 10 MB input": loop("wide.double", {"number": "{{ item }}"}),
    "Loop item that reads one field of a 10 MB result": loop(
        "expression", {"expression": "node.query.count"}, queries=True
    ),
    "Call of a function with a 10 MB input": None,
}


async def item_s(client: Client, workflow: dict[str, Any] | None, count: int) -> float:
    """Return the time that a further item adds to an execution with this many rows."""
    is_queried = workflow is not None and workflow["nodes"][-1]["id"] == "query"
    given = {"count": count} if is_queried else {"rows": make_rows(count=count)["rows"]}

    async def shortest_s(items: int) -> float:
        times = []
        for _ in range(REPEATS):
            inputs = given | {"items": list(range(items))}
            id = (
                await client.start(workflow, workflow_id=None if workflow else "wide-calls", inputs=inputs)
            ).id
            started = perf_counter()
            assert (await client.wait(id)).status == "completed"
            times.append(perf_counter() - started)
        return min(times)

    many = 4000 if workflow else 1500
    return (await shortest_s(many) - await shortest_s(FEW_ITEMS)) / (many - FEW_ITEMS)


async def rows() -> AsyncIterator[Row]:
    async with running_nodes(nodes=1, data_parent=None, steps=()) as node:
        address, files = f"{node.host}:{node.port}", [file_of("benchmarks.wide.items_app")]
        await asyncio.to_thread(apply_project, address, steps=(), workflows=files)
        async with Client(address) as client:
            for case, workflow in CASES.items():
                small, large = [await item_s(client, workflow, count) for count in (FEW_ROWS, ROWS)]
                yield Row(case, "Graph" if workflow else "Code", large, "10 KB", small, target=1.3)
