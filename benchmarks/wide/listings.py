"""Measures the CPU time of creating 2,000 resources of each kind, and of listing them through each interface.

The baseline of a write is a key-value write to the empty node. Most lists return one page, so they should not grow.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from functools import partial
from itertools import batched
from typing import Any, Final

from benchmarks.wide.measured_node import MeasuredNode, cpu_s, measured_node
from benchmarks.wide.row import Row
from benchmarks.wide.shapes import ADD, Step, chain, items, loop, sums
from thaiyyal import Client

COUNT: Final = 2_000

type _Create = Callable[[Client, int], Awaitable[object]]

_APPROVAL: Final[Step] = ("approval", {"title": "Refund?"})
_FAILING: Final = chain(("expression", {"expression": "1 / inputs.zero"}))
_FAILING["nodes"][0]["policy"] = {"on_exhausted": "dead_letter"}
_WORKFLOWS: Final = {
    "plain": sums(2),
    "refund": chain(_APPROVAL),
    "failing": _FAILING,
}


def _start(workflow: str) -> _Create:
    return lambda client, n: client.start(workflow_id=workflow, inputs={"zero": 0}, tags={"order": f"o-{n}"})


def _register(id: str) -> _Create:
    return lambda client, n: client.register_workflow(
        chain(("number", {"value": n}), *[ADD] * 4), workflow_id=id.format(n)
    )


def _page(field: str, fields: str = "id", arguments: str = "") -> tuple[str, str, str]:
    return "List", "GraphQL", f"{{ {field}(first: 100 {arguments}) {{ nodes {{ {fields} }} }} }}"


# Each kind has a function that creates one resource, the path of a page, and further reads.
_KINDS: Final[dict[str, tuple[_Create, str, list[tuple[str, str, Any]]]]] = {
    "keys": (
        lambda client, n: client.kv.put(f"flags/{n}", {"on": True}),
        "/v1/kv?limit=100",
        [_page("values", "key value"), ("List", "CLI", "kv list")],
    ),
    "executions": (
        _start("plain"),
        "/v1/executions?limit=100",
        [
            ("List", "Client", lambda client: client.list(limit=100)),
            _page("executions", "id status workflow { name } steps { id status }"),
            ("Text search", "HTTP", "/v1/executions?text=o-17"),
            ("Tag search", "HTTP", "/v1/executions?tag=order:o-17"),
        ],
    ),
    "approvals": (
        _start("refund"),
        "/v1/approvals?limit=100",
        [
            ("Whole list", "Client", lambda client: client.approvals.list()),
            ("Whole list", "CLI", "approvals list"),
        ],
    ),
    "dead letters": (
        _start("failing"),
        "/v1/dead-letters?limit=100",
        [_page("deadLetters"), ("Groups", "Client", lambda client: client.dead_letters.groups())],
    ),
    "schedules": (
        lambda client, n: client.schedules.put(
            f"yearly-{n}",
            {"workflow": "plain", "when": {"cron": f"{n % 60} 2 1 1 *", "zone": "Europe/Berlin"}},
        ),
        "/v1/schedules?limit=100",
        [_page("schedules", "name"), ("List", "CLI", "schedules list")],
    ),
    "workflows": (
        _register("order-{}"),
        "/v1/workflows?limit=100",
        [_page("workflows", "id version"), ("List", "CLI", "workflows list")],
    ),
    "versions": (
        _register("edited"),
        "/v1/workflows/edited/versions?limit=100",
        [("Newest", "HTTP", "/v1/workflows/edited"), ("Start", "Client", partial(_start("edited"), n=0))],
    ),
}


async def _create_s(node: MeasuredNode, create: _Create, numbers: range) -> float:
    async def work() -> None:
        for batch in batched(numbers, 20, strict=False):
            await asyncio.gather(*(create(node.client, number) for number in batch))

    return await cpu_s(work, 1)


async def _decisions_s(node: MeasuredNode, count: int) -> float:
    """Return the time of deciding approvals that all wait in one loop."""
    workflow = loop(_APPROVAL, items="{{ inputs.items }}", max_concurrency=count)
    id = (await node.client.start(workflow, inputs=items(count))).id
    while len((await node.client.approvals.list())[1]) < count:
        await asyncio.sleep(0.2)
    return await _create_s(
        node,
        lambda client, n: client.signal(id, "approval:s1", {"approved": True}, step="s1", path=[n]),
        range(count),
    )


async def rows() -> AsyncIterator[Row]:
    async with measured_node() as node:
        for id, workflow in _WORKFLOWS.items():
            await node.client.register_workflow(workflow, workflow_id=id)
        await node.run("plain")
        write_s = await _create_s(node, lambda client, n: client.kv.put("key", n), range(COUNT))
        tenth_s, seconds = [await _decisions_s(node, count) for count in (COUNT // 10, COUNT)]
        yield Row(
            "Deciding 2,000 approvals of one loop",
            "Client",
            seconds,
            "Key-value writes",
            write_s,
            None,
            tenth_s,
        )
        for kind, (create, path, others) in _KINDS.items():
            reads, times, created_s = [("List", "HTTP", path), *others], [], []
            for numbers in (range(COUNT // 10), range(COUNT // 10, COUNT)):
                created_s.append(await _create_s(node, create, numbers))
                times.append([await node.read_s(interface, request) for _, interface, request in reads])
            row = Row(
                f"Creating 2,000 {kind}",
                "Client",
                sum(created_s),
                "Key-value writes",
                write_s,
                None,
                created_s[0],
            )
            # The guide to versions explains why registration slows down.
            yield replace(row, growth_max=25) if kind == "versions" else row
            page = json.loads(await node.get(path))
            for (case, interface, _), tenth_s, seconds in zip(reads, *times, strict=True):
                data = [page] * (COUNT // 100 if case == "Whole list" else 1)
                yield await node.read_row(f"{case}, 2,000 {kind}", interface, seconds, tenth_s, data)
