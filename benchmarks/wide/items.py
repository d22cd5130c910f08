"""The cost of one more loop item or call, beside a large input or an earlier result."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from itertools import product
from tempfile import NamedTemporaryFile
from time import perf_counter
from typing import Any, Final

from benchmarks.harness.node_under_test import running_nodes
from benchmarks.harness.project import apply_project, file_of
from benchmarks.wide.items_app import make_rows
from benchmarks.wide.row import Row
from node.identity.master_keys import new_key_text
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


def after_variable(workflow: dict[str, Any]) -> dict[str, Any]:
    """Return the loop after a step that sets `variables.rate`."""
    rate = {"id": "rate", "type": "number", "data": {"value": 2}}
    store = {"id": "store", "type": "variable", "data": {"var_name": "rate", "var_op": "set"}}
    edges = [{"source": "rate", "target": "store"}, {"source": "store", "target": "each"}]
    return workflow | {"nodes": [*workflow["nodes"], rate, store], "edges": workflow["edges"] + edges}


READS_ROW: Final = loop("expression", {"expression": "inputs.rows[3].id"})
GRAPHS: Final = {
    "Loop item that reads one row of a 10 MB input": READS_ROW,
    "Loop item that reads one row of a 10 MB classified input": READS_ROW
    | {"inputs": {"rows": {"class": "personal"}, "items": {}}},
    "Loop item with a Python step, beside a 10 MB input": loop("wide.double", {"number": "{{ item }}"}),
    "Loop item that reads a variable, beside a 10 MB input": after_variable(
        loop("expression", {"expression": "variables.rate * item"})
    ),
    "Loop item that reads one field of a 10 MB result": loop(
        "expression", {"expression": "node.query.count"}, queries=True
    ),
}
FUNCTIONS: Final = {
    "Call of a function with a 10 MB input": "wide-calls",
    "Call for each row of a 10 MB input": "wide-rows",
}


async def item_s(client: Client, workflow: dict[str, Any] | str) -> list[float]:
    """Return the time that a further item adds to an execution with few rows, and to one with many.

    The runs alternate, so that other processes disturb both sizes alike.
    """
    graph, name = (None, workflow) if isinstance(workflow, str) else (workflow, None)
    is_queried = graph is not None and graph["nodes"][-1]["id"] == "query"
    many = 4000 if graph else 1500
    times: dict[tuple[int, int], list[float]] = {}
    for _, items, count in product(range(REPEATS), (FEW_ITEMS, many), (FEW_ROWS, ROWS)):
        given = {"count": count} if is_queried else {"rows": make_rows(count=count)["rows"]}
        id = (await client.start(graph, workflow_id=name, inputs=given | {"items": list(range(items))})).id
        started = perf_counter()
        assert (await client.wait(id)).status == "completed"
        times.setdefault((count, items), []).append(perf_counter() - started)
    return [
        (min(times[count, many]) - min(times[count, FEW_ITEMS])) / (many - FEW_ITEMS)
        for count in (FEW_ROWS, ROWS)
    ]


async def rows() -> AsyncIterator[Row]:
    with NamedTemporaryFile("w") as key:
        print(new_key_text(os.urandom(32)), file=key, flush=True)
        async for row in _rows(["--master-key-file", key.name]):
            yield row


async def _rows(options: list[str]) -> AsyncIterator[Row]:
    async with running_nodes(nodes=1, data_parent=None, steps=(), options=options) as node:
        address, files = f"{node.host}:{node.port}", [file_of("benchmarks.wide.items_app")]
        await asyncio.to_thread(apply_project, address, steps=(), workflows=files)
        async with Client(address) as client:
            for case, workflow in (GRAPHS | FUNCTIONS).items():
                small, large = await item_s(client, workflow)
                yield Row(case, "Graph" if case in GRAPHS else "Code", large, "10 KB", small, target=1.3)
