"""Measures the CPU and disk cost of data classification in W1, and compares `find` with `get`.

    python -m benchmarks.features.data_classes [--rounds 10] [--executions 3000]
    python -m benchmarks.features.data_classes --find 1000000

Three nodes get the same load at the same time. One encrypts nothing, one encrypts all values with the tenant's key, and
one has a classified input. Each execution has a different data subject, and its client waits for the classified result.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import random
import sqlite3
import tempfile
from collections.abc import Iterable
from contextlib import AsyncExitStack, closing
from dataclasses import replace
from pathlib import Path
from statistics import median
from time import perf_counter
from typing import Any, Final

import uvloop

from benchmarks.harness.engine_run import WAIT_S, register
from benchmarks.harness.load_client import (
    Connection,
    UnexpectedResponse,
    get,
    post,
    send_request,
    with_credentials,
)
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.report import machine, print_table, process_use
from benchmarks.harness.workloads import Workload, one_task
from node.identity.master_keys import new_key_text

VARIANTS: Final = {"plain": (), "sealed": ("--encrypt-payloads",), "marked": ()}
IN_FLIGHT: Final = 32
BATCH: Final = 200
LOOKUPS: Final = 500
FLUSHED_S: Final = 3.0


def workload(*, is_marked: bool) -> Workload:
    """Return a variant of W1 that computes its number from an email address."""
    w1 = one_task(2)
    first = {"id": "n", "type": "expression", "data": {"expression": "min(length(inputs.email), 1)"}}
    payload = {
        **w1.payload,
        "inputs": {"email": {"type": "string"}},
        "nodes": [first, w1.payload["nodes"][1]],
    }
    return replace(w1, payload=payload | ({"subject": "inputs.email"} if is_marked else {}))


def _start(person: int) -> dict[str, Any]:
    """Return a start body. Names vary in length, because equal rows would all waste the same share of a page."""
    return {"workflow_id": "w1", "inputs": {"email": f"{'c' * (1 + person * 7 % 41)}{person}@example.org"}}


def _post(path: str, **body: Any) -> bytes:
    return post(path, json.dumps(body).encode())


async def _send(node: Node, requests: Iterable[bytes], in_flight: int) -> list[str]:
    """Send starts that wait for their results, and return one execution id per request. Raises
    `UnexpectedResponse`.
    """
    left, host, ids = iter(requests), b"Host: bench\r\n", []
    login = with_credentials(node.host, node.port, host)

    async def one_after_the_other() -> None:
        answers: asyncio.Queue[bytes] = asyncio.Queue()
        _, connection = await asyncio.get_running_loop().create_connection(
            lambda: Connection(lambda _, status, body: answers.put_nowait(body)), node.host, node.port
        )
        with closing(connection):
            for request in left:
                connection.send(request.replace(host, login, 1))
                body = await answers.get()
                if body.count(b'"final_output":2') != request.count(b"workflow_id"):
                    raise UnexpectedResponse(body[:500].decode(errors="replace"))
                ids.append(body.partition(b'"id":"')[2][:26].decode())

    await asyncio.gather(*[one_after_the_other() for _ in range(in_flight)])
    return ids


async def _round(node: Node, people: range) -> list[float]:
    """Return the CPU microseconds per execution, for the node and for its runners."""

    def used() -> list[float]:
        return [sum(process_use(pid).cpu_s for pid in node.groups()[part]) for part in ("node", "runners")]

    before = used()
    await _send(node, (_post("/v1/executions", **_start(each), wait_s=WAIT_S) for each in people), IN_FLIGHT)
    return [(now - then) / len(people) * 1e6 for now, then in zip(used(), before, strict=True)]


def _stored_bytes(directory: Path) -> int:
    """Return the size of the used pages in both stores. The Raft log is excluded, because it has its own limit."""
    total = 0
    for file in [*directory.rglob("live.db"), *directory.rglob("history.db")]:
        with closing(sqlite3.connect(f"file:{file}?mode=ro", uri=True)) as store:
            pages, free, size = (
                store.execute(f"PRAGMA {name}").fetchone()[0]
                for name in ("page_count", "freelist_count", "page_size")
            )
        total += (pages - free) * size
    return total


async def costs(rounds: int, executions: int) -> list[tuple[str, Any]]:
    """Return the median costs over all rounds."""
    async with AsyncExitStack() as stack:
        places = {way: Path(stack.enter_context(tempfile.TemporaryDirectory())) for way in VARIANTS}
        nodes: dict[str, Node] = {}
        for way, options in VARIANTS.items():
            running = running_nodes(nodes=1, data_parent=places[way], slots="1", options=options)
            nodes[way] = await stack.enter_async_context(running)
            await register(nodes[way], workload(is_marked=way == "marked"))
        found = []
        for number in range(rounds + 1):  # the first one warms up
            people = range(number * executions, (number + 1) * executions)
            found.append(
                dict(
                    zip(
                        VARIANTS,
                        await asyncio.gather(*[_round(nodes[way], people) for way in VARIANTS]),
                        strict=True,
                    )
                )
            )
        await asyncio.sleep(FLUSHED_S)
        stored = {way: _stored_bytes(places[way]) // (len(found) * executions) for way in VARIANTS}
    rows: list[tuple[str, Any]] = []
    for way in VARIANTS:
        node, runners = (median(each[way][part] for each in found[1:]) for part in (0, 1))
        rows.append((way, f"node {node:.0f} µs, runners {runners:.0f} µs, {stored[way]} bytes"))
    for way in ("plain", "sealed"):
        more = median(each["marked"][0] / each[way][0] for each in found[1:]) - 1
        rows.append((f"marked against {way}", f"node {more:+.1%}, {stored['marked'] - stored[way]:+} bytes"))
    return rows


async def measure_lookups(executions: int) -> list[tuple[str, Any]]:
    """Time alternating lookups of random data subjects and executions."""
    async with running_nodes(nodes=1, data_parent=None, slots="1") as node:
        await register(node, workload(is_marked=True))
        batches = (list(map(_start, range(at, at + BATCH))) for at in range(0, executions, BATCH))
        ids = await _send(
            node, (_post("/v1/executions:batch", executions=each, wait_s=WAIT_S) for each in batches), 3
        )
        await asyncio.sleep(FLUSHED_S)
        took: dict[str, list[float]] = {"get, masked": [], "get, opened": [], "find": []}
        for place in random.Random(1).choices(range(len(ids)), k=LOOKUPS):
            one = get(f"/v1/executions/{ids[place]}")
            masked = one.replace(b"\r\n", b"\r\nX-Thaiyyal-Masks: all\r\n", 1)
            find = _post("/v1/data/find", subject=_start(place * BATCH)["inputs"]["email"])
            for times, request in zip(took.values(), (masked, one, find), strict=True):
                began = perf_counter()
                _, body = await send_request(node.host, node.port, request)
                times.append(perf_counter() - began)
                if b'"w1"' not in body:
                    raise UnexpectedResponse(body[:500].decode(errors="replace"))
    ratio = median(took["find"]) / median(took["get, masked"])
    return [
        *[(name, f"{median(times) * 1e3:.2f} ms") for name, times in took.items()],
        ("ratio", f"{ratio:.2f}"),
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--executions", type=int, default=3000, help="on each node in each round")
    parser.add_argument(
        "--find", type=int, metavar="N", help="time `find` and `get` among so many executions"
    )
    arguments = parser.parse_args()
    os.environ["THAIYYAL_MASTER_KEY"] = new_key_text(os.urandom(32))
    rows = uvloop.run(
        measure_lookups(arguments.find) if arguments.find else costs(arguments.rounds, arguments.executions)
    )
    print_table("Classes of data", [("machine", machine()), *rows])


if __name__ == "__main__":
    main()
