"""Measures the CPU time of whole executions: long and wide graphs, large values, and loops around each kind of work.

The time includes the client, the node and its step processes. It also includes the loopback server of the `http` rows.
"""

from __future__ import annotations

import sqlite3
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from functools import partial
from itertools import count
from typing import Any, Final

from aiohttp import ClientSession, web
from aiohttp.test_utils import RawTestServer

from benchmarks.wide.graphs_app import make_rows, make_text, rotate
from benchmarks.wide.measured_node import MeasuredNode, Work, cpu_s, json_copy, measured_node
from benchmarks.wide.row import Row
from benchmarks.wide.shapes import ADD, ONE, Definition, Step, chain, fan, items, loop, sums
from tests.packages.wheel_folders import wheels_of

_ROWS: Final[Step] = ("graphs.rows", {"count": "{{ inputs.count }}"})
_TEXT: Final[Step] = ("graphs.text", {"count": "{{ inputs.count }}"})
_ROTATE: Final[Step] = ("graphs.rotate", {})
_LENGTH: Final[Step] = ("graphs.length", {"value": "{{ input }}"})
_NUMBERS: Final = count()
_LOOKUP: Final = "select * from orders where id = %(id)s"
_INSERT: Final = "insert into copies values (%(id)s)"
_QUERY: Final = "select * from orders limit %(id)s"

type _Sized[T] = Callable[[int], T]
type _Case = tuple[str, int, Definition | _Sized[Definition] | str, str, _Sized[Work]]
"""A name, the full size, the workflow, the name of the baseline, and the baseline's work for a size."""


def _copies(make: Callable[..., Any], steps: int, size: int) -> Work:
    value = make(count=size)
    return lambda: [len(rotate(json_copy(value))) for _ in range(steps)]


def _value_cases() -> list[_Case]:
    rows, text = partial(partial, _copies, make_rows), partial(partial, _copies, make_text)
    template = ("set", {"values": {"text": "Rows: {{ input }}", "rows": "{{ input }}"}})
    schema = {"items": {"required": ["id"], "properties": {"total": {"type": "number", "minimum": 0}}}}
    validate = ("schema_validator", {"schema": schema})
    cases = [
        ("List of 5 MB through five Python steps", 50_000, chain(_ROWS, *[_ROTATE] * 5, _LENGTH), rows(6)),
        ("Text of 10 MB through five Python steps", 100_000, chain(_TEXT, *[_ROTATE] * 5, _LENGTH), text(6)),
        ("Template with a list of 2 MB", 20_000, chain(_ROWS, template, _LENGTH), rows(3)),
        ("`schema_validator`, 20,000 rows", 20_000, chain(_ROWS, validate, _LENGTH), rows(2)),
        ("20 calls with an argument of 100 KB", 1_000, "large-arguments", rows(20)),
    ]
    return [(case, size, workflow, "JSON copies", plain) for case, size, workflow, plain in cases]


def _shape_cases(node: MeasuredNode) -> list[_Case]:
    """Return cases whose baseline is a loop with one expression for each step or item."""
    write: Step = ("graphs.length", {"value": "a"})
    cache: Step = ("cache", {"cache_op": "set", "cache_key": "k{{ item }}", "ttl": "1m"})
    group: Step = ("for_each", {"items": "{{ [input] }}"})
    each: Step = ("for_each", {"items": "{{ item }}"})
    identify: Step = ("expression", {"expression": "item.id + length(loop.outer.item)"})
    store: Step = ("variable", {"var_name": "rows", "var_op": "set"})
    each_stored: Step = ("for_each", {"items": "{{ variables.rows }}"})
    look_up: Step = ("expression", {"expression": "variables.rows[index].id"})
    cases: list[tuple[str, int, Definition | _Sized[Definition]]] = [
        ("Chain of 100 pure Python steps", 100, lambda n: chain(ONE, *[("graphs.add_one", {})] * n)),
        ("Chain of 1,000 Python steps", 1_000, lambda n: chain(*[write] * n)),
        ("Chain of 2,000 expressions", 2_000, sums),
        ("2,000 parallel expressions", 2_000, partial(fan, ADD)),
        ("1,000 parallel Python steps", 1_000, partial(fan, write)),
        ("Inner loop over a group of 4,000 rows", 4_000, chain(_ROWS, group, each, identify)),
        ("Loop that reads a variable with 4,000 rows", 4_000, chain(_ROWS, store, each_stored, look_up)),
        ("1,000 sub-workflows", 1_000, loop(("sub_workflow", {"workflow_id": "child"}))),
        ("2,000 `delay` steps", 2_000, loop(("delay", {"duration": "1ms"}))),
        ("2,000 `log` steps", 2_000, loop(("log", {"message": "item {{ item }}"}))),
        ("2,000 `cache` writes", 2_000, loop(cache)),
        (
            "`while_loop` with 1,000 iterations",
            1_000,
            loop(
                ("expression", {"expression": "index + 1"}),
                "while_loop",
                condition="index < inputs.count",
                max_iterations=1_000,
            ),
        ),
    ]
    return [(*case, "Loop of expressions", lambda n: partial(node.run, "loop", items(n))) for case in cases]


def _sqlite_cases(database: sqlite3.Connection) -> list[_Case]:
    def step(kind: str, sql: str, id: str) -> Step:
        return f"sqlite.{kind}", {"connection": "shop", "sql": sql, "parameters": {"id": f"{{{{ {id} }}}}"}}

    def plain(sql: str, ids: range) -> Work:
        return lambda: [database.execute(sql.replace("%(id)s", "?"), [id]).fetchall() for id in ids]

    query = chain(step("query", _QUERY, "inputs.count"), _LENGTH)
    lookups, inserts = loop(step("query", _LOOKUP, "item")), loop(step("execute", _INSERT, "item"))
    return [
        ("1,000 SQLite lookups", 1_000, lookups, "`sqlite3`", lambda n: plain(_LOOKUP, range(n))),
        ("500 SQLite inserts", 500, inserts, "`sqlite3`", lambda n: plain(_INSERT, range(n))),
        ("SQLite query, 10,000 rows", 10_000, query, "`sqlite3`", lambda n: plain(_QUERY, range(n, n + 1))),
    ]


def _http_cases(session: ClientSession, url: str) -> list[_Case]:
    async def plain(method: str, count: int) -> None:
        for number in range(count):
            async with session.request(method, url, json=number if method == "POST" else None) as response:
                await response.json()

    def case(method: str, **data: Any) -> _Case:
        workflow = loop(("http", {"url": url, "method": method, **data}))
        return f"1,000 `http` {method} requests", 1_000, workflow, "aiohttp", partial(partial, plain, method)

    return [case("GET"), case("POST", body={"id": "{{ item }}"})]


@asynccontextmanager
async def _services(node: MeasuredNode) -> AsyncIterator[list[_Case]]:
    """Provide a database and an HTTP server, and yield the cases that use them."""

    async def respond(request: web.BaseRequest) -> web.Response:
        return web.json_response({"received": len(await request.read())})

    file = node.folder / "shop" / "shop.db"
    file.parent.mkdir()
    with closing(sqlite3.connect(file, autocommit=True)) as database:
        database.executescript(
            "create table copies (id); create table orders (id integer primary key, a, b, c, d)"
        )
        database.execute("begin")
        orders = [tuple(row.values()) for row in make_rows(count=10_000)]
        database.executemany("insert into orders values (?, ?, ?, ?, ?)", orders).execute("commit")
        await node.client.packages.add(sorted(wheels_of("sqlite", node.folder).iterdir()))
        await node.client.connections.set("shop", {"path": str(file)}, type="sqlite")
        await node.client.connections.allow("shop", str(file.parent))
        async with RawTestServer(respond, host="127.0.0.1") as server, ClientSession() as session:
            yield [*_sqlite_cases(database), *_http_cases(session, str(server.make_url("/")))]


async def _run_s(node: MeasuredNode, workflow: Definition | _Sized[Definition] | str, size: int) -> float:
    inputs: dict[str, Any] = {"count": size}
    if not isinstance(workflow, str):
        definition = workflow(size) if callable(workflow) else workflow
        if definition["nodes"][0]["type"] == "for_each":
            inputs = items(size)
        await node.client.register_workflow(definition, workflow_id=(workflow := f"case-{next(_NUMBERS)}"))
    return await cpu_s(partial(node.run, workflow, inputs), 2)


async def rows() -> AsyncIterator[Row]:
    async with measured_node(["benchmarks.wide.graphs_app"]) as node, _services(node) as service_cases:
        await node.client.register_workflow(chain(ONE), workflow_id="child")
        await node.client.register_workflow(loop(ADD), workflow_id="loop")
        for case, size, workflow, baseline, plain in [*_shape_cases(node), *service_cases, *_value_cases()]:
            tenth_s, seconds = [await _run_s(node, workflow, each) for each in (size // 10, size)]
            interface = "Code" if isinstance(workflow, str) else "Graph"
            row = Row(case, interface, seconds, baseline, await cpu_s(plain(size), 2), None, tenth_s)
            yield replace(row, growth_max=25) if "variable" in case else row  # See shared-state.md.
        # An input of this size is still sent with each task.
        bare_s, seconds = [
            await cpu_s(partial(node.run, "loop", items(500) | {"rows": make_rows(count=size)}))
            for size in (0, 250)
        ]
        yield Row("500 loop items beside an input of 25 KB", "Graph", seconds, "No input", bare_s)
