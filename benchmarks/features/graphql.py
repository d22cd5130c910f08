"""Measures the cost of GraphQL on a node.

    python -m benchmarks.features.graphql [feed] [queries] [subscribers] [loop] [executor]

- feed: CPU time of W1 without subscribers, compared with the last release that has no change feed
- queries: CPU time of a query (node plus GraphQL process), compared with the equivalent HTTP requests
- subscribers: cost of the first subscriber at 200 starts per second, and of each of 50 identical ones
- loop: the node's longest event loop iteration under queries, subscribers, and the equivalent HTTP requests
- executor: our executor compared with graphql-core's, on the same response

Comparisons are ratios of neighbouring bursts in one run, as in `benchmarks/cost.py`. Event loop iterations are measured
in CPU time of the loop's thread.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import os
import signal
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from statistics import median
from typing import Any, Final

import aiohttp
import uvloop
from graphql import build_schema, execute_sync, parse

from benchmarks.cost import Variant, cpu_us, take_turns
from benchmarks.harness.node_source import ROOT, release_checkout
from benchmarks.harness.node_under_test import Node, running_nodes
from benchmarks.harness.report import children_of, machine, print_table, process_use
from benchmarks.harness.workloads import one_task
from node.features.graphql.resolver.jobs import run_job
from node.features.graphql.resolver.messages import GraphqlJob, OperationReply
from node.features.graphql.resolver.pagination import REQUEST_PAGE_SIZE
from node.features.graphql.resolver.plan import DocumentCache
from node.features.graphql.resolver.schema import schema_of
from thaiyyal._transport.credentials import find_local_access

Rows = list[tuple[str, str]]

WITHOUT_FEED: Final = "9a72d22"
STARTS_PER_S: Final = 200
EXTRA_SUBSCRIBERS: Final = 50
TEN_FIELDS: Final = (
    "id workflowId status createdAt startedAt finishedAt "
    "errorMessage stepsTotal stepsDone tags { name value }"
)
FIVE_STEPS: Final = {
    "language": 2,
    "nodes": [
        *[{"id": f"s{at}", "type": "expression", "data": {"expression": f"{at} + 1"}} for at in range(3)],
        {"id": "s3", "type": "log", "data": {"message": "the sum is {{ input }}"}},
        {"id": "s4", "type": "expression", "data": {"expression": "inputs.none.more"}},
    ],
    "edges": [{"source": f"s{at}", "target": f"s{at + 1}"} for at in range(4)],
}
PAGE: Final = """{ changesCursor executions(first: 20, status: FAILED) { edges { node {
    id workflow { id } error { code message } steps(status: FAILED) { id attempt logs(last: 5) { text } } } } } }"""
SUBSCRIPTION: Final = "subscription { changes { cursor missed executions { id status stepsDone } } }"


class NodeClient:
    """An HTTP client for one node."""

    def __init__(self, node: Node, http: aiohttp.ClientSession) -> None:
        self.node, self.http = node, http

    async def get(self, path: str) -> Any:
        async with self.http.get(path) as response:
            return await response.json()

    async def post(self, path: str, body: object) -> Any:
        async with self.http.post(path, json=body) as response:
            return await response.json()

    async def query(self, text: str, **variables: object) -> Any:
        answer = await self.post("/v1/graphql", {"query": text, "variables": variables})
        assert "errors" not in answer, answer
        return answer["data"]

    def resolver(self) -> int:
        """Return the pid of the GraphQL process."""
        children = children_of(self.node.pids[0])
        return next(
            pid
            for pid in children
            if b"node.features.graphql.resolver" in Path(f"/proc/{pid}/cmdline").read_bytes()
        )

    async def cpu_us_of(self, work: Callable[[], Awaitable[object]], times: int = 1) -> float:
        """Return the CPU time per call of `work`, for the node and the GraphQL process together."""
        pids = self.node.pids[0], self.resolver()
        before = sum(map(cpu_us, pids))
        for _ in range(times):
            await work()
        return (sum(map(cpu_us, pids)) - before) / times

    async def cases(
        self,
    ) -> dict[str, tuple[Callable[[], Awaitable[object]], Callable[[], Awaitable[object]], int]]:
        """Return (query, equivalent HTTP requests, repetitions per burst) for each case."""
        [first] = (await self.get("/v1/executions?limit=1"))["executions"]
        one = "query($id: ID!) { execution(id: $id) { id status finalOutput error { code } } }"

        async def each(limit: int, *paths: str) -> None:
            for line in (await self.get(f"/v1/executions?status=failed&limit={limit}"))["executions"]:
                for path in paths:
                    await self.get(path.format(**line))

        steps = "/v1/executions/{id}?steps=1"
        many = "{ executions(first: 500, status: FAILED) { nodes { %s } } }"
        return {
            "one execution": (
                lambda: self.query(one, id=first["id"]),
                lambda: self.get(f"/v1/executions/{first['id']}"),
                50,
            ),
            "20 with steps, logs and workflows": (
                lambda: self.query(PAGE),
                lambda: each(20, steps, "/v1/executions/{id}/logs", "/v1/workflows/{workflow_id}"),
                3,
            ),
            "500 of ten fields": (lambda: self.query(many % TEN_FIELDS), lambda: each(500), 3),
            "500 with five steps each": (
                lambda: self.query(many % f"{TEN_FIELDS} steps {{ id type status attempt }}"),
                lambda: each(500, steps),
                1,
            ),
        }

    async def start_steadily(self, seconds: float) -> None:
        """Start `STARTS_PER_S` executions per second, in batches of ten."""
        began = time.monotonic()
        for at in range(int(seconds * STARTS_PER_S / 10)):
            await asyncio.sleep(began + at * 10 / STARTS_PER_S - time.monotonic())
            await self.post("/v1/executions:batch", {"executions": [{"workflow_id": "w1"}] * 10})

    @contextlib.asynccontextmanager
    async def subscribers(self, count: int) -> AsyncIterator[None]:
        """Open subscriptions, wait for the first message of each, and keep reading them."""

        async def read(is_there: asyncio.Event) -> None:
            accept = {"Accept": "text/event-stream"}
            async with self.http.post(
                "/v1/graphql", json={"query": SUBSCRIPTION}, headers=accept
            ) as response:
                async for part in response.content.iter_any():
                    if b"event: next" in part:
                        is_there.set()
            raise AssertionError("a subscription has ended")

        async with asyncio.TaskGroup() as tasks:
            there = [asyncio.Event() for _ in range(count)]
            readers = [tasks.create_task(read(each)) for each in there]
            for each in there:
                await each.wait()
            yield
            for reader in readers:
                reader.cancel()


@contextlib.asynccontextmanager
async def seeded_node() -> AsyncIterator[NodeClient]:
    """A node with 500 failed executions of five steps in its history."""
    async with running_nodes(nodes=1, data_parent=None, slots="1") as node:
        address = f"http://{node.host}:{node.port}"
        access = find_local_access(address)
        assert access is not None
        login, connector = {"Authorization": f"Bearer {access.token}"}, aiohttp.TCPConnector(limit=0)
        async with aiohttp.ClientSession(address, headers=login, connector=connector) as http:
            client = NodeClient(node, http)
            for id, workflow in (("five", FIVE_STEPS), ("w1", one_task(2).payload)):
                await client.post("/v1/workflows", {"id": id, "workflow": workflow})
            for _ in range(10):
                await client.post(
                    "/v1/executions:batch", {"executions": [{"workflow_id": "five"}] * 50, "wait_s": 30}
                )
            await asyncio.sleep(2)  # wait for the write to history.db
            yield client


async def feed(rounds: int) -> Rows:
    with release_checkout(WITHOUT_FEED) as before:
        here, there = Variant(ROOT), Variant(before)
        for order in ([here, there], [there, here]) * 4:  # identical processes differ by a few percent
            some = [Variant(each.tree) for each in order]
            await take_turns(some, one_task(2), nodes=1, rounds=3 * rounds, executions=256, uses_load=True)
            for variant, measured in zip(order, some, strict=True):
                variant.costs += measured.costs
    return [(f"W1, {WITHOUT_FEED}", str(there)), ("W1 with the feed", here.ratio_to(there))]


async def queries(rounds: int) -> Rows:
    async with seeded_node() as client:
        began = time.monotonic()
        await client.query("{ __typename }")
        memory = process_use(client.resolver()).rss_bytes / 1e6
        rows = [("the first request", f"{time.monotonic() - began:.2f} s; the process has {memory:.0f} MB")]
        for name, (query, requests, times) in (await client.cases()).items():
            ours, theirs = Variant(ROOT), Variant(ROOT)
            await query()
            for _ in range(rounds):
                ours.costs.append([await client.cpu_us_of(query, times)])
                theirs.costs.append([await client.cpu_us_of(requests, times)])
            took_ms = median(each[0] for each in ours.costs) / 1000
            rows.append((name, f"{took_ms:.2f} ms; against HTTP {ours.ratio_to(theirs)}"))
    return rows


async def subscribers(rounds: int) -> Rows:
    costs: dict[int, list[float]] = {0: [], 1: [], 1 + EXTRA_SUBSCRIBERS: []}
    async with seeded_node() as client:
        await client.query("{ __typename }")
        for _ in range(max(rounds // 4, 3)):
            for count, found in costs.items():
                async with client.subscribers(count):
                    found.append(await client.cpu_us_of(lambda: client.start_steadily(2.0)) / 2000)
    none, one, many = map(median, costs.values())
    more = (many - one) / EXTRA_SUBSCRIBERS
    return [
        (f"{STARTS_PER_S} starts a second", f"{none:.1f} ms a second"),
        ("the first subscriber", f"{one - none:.1f} ms a second"),
        ("one more that is equal", f"{more:.2f} ms a second: {more / (one - none):.3f} of the first"),
    ]


async def loop(rounds: int) -> Rows:
    with tempfile.TemporaryDirectory() as folder:
        file, before = Path(folder) / "turns.json", dict(os.environ)
        os.environ.update(
            THAIYYAL_BENCH_TURNS=str(file), PYTHONPATH=f"{ROOT / 'benchmarks' / 'loop_probe'}:{ROOT}"
        )
        try:
            async with seeded_node() as client:
                return await _turns_under(client, file, rounds)
        finally:
            os.environ.clear()
            os.environ.update(before)


async def _turns_under(asking: NodeClient, file: Path, rounds: int) -> Rows:
    async def turns() -> str:
        file.unlink(missing_ok=True)
        os.kill(asking.node.pids[0], signal.SIGUSR2)
        while not file.exists():
            await asyncio.sleep(0.01)
        found = sorted(json.loads(file.read_text()))
        return f"{max(found, default=0.001) * 1000:.1f} ms, {sum(each > 0.005 for each in found)} over 5"

    cases = await asking.cases()
    await turns()
    await asking.query("{ __typename }")
    rows = [("longest turn: the first request", await turns())]
    for name, (query, requests, times) in cases.items():
        found = []
        for work in (query, requests):
            await asking.cpu_us_of(work, times * max(rounds // 4, 1))
            found.append(await turns())
        rows.append((f"longest turn: {name}", f"{found[0]} (HTTP: {found[1]})"))
    found = []
    for count in (1 + EXTRA_SUBSCRIBERS, 0):
        async with asking.subscribers(count):
            await turns()
            await asking.start_steadily(rounds / 4)
            found.append(await turns())
    return [
        *rows,
        (f"longest turn: {1 + EXTRA_SUBSCRIBERS} subscribers", f"{found[0]} (the starts alone: {found[1]})"),
    ]


async def executor(rounds: int) -> Rows:
    """Compare the executors in graphql-core's best case, where all values are available up front."""
    async with seeded_node() as client:
        documents = DocumentCache(schema_of(await client.get("/v1/openapi.json")))
        page = await client.get(f"/v1/executions?limit={REQUEST_PAGE_SIZE}")
        text = f"{{ executions(first: {REQUEST_PAGE_SIZE}) {{ nodes {{ {TEN_FIELDS} }} }} }}"
        answer = await client.query(text)
    plain, tree = (
        build_schema((ROOT / "node/features/graphql/resolver/schema.graphql").read_text()),
        parse(text),
    )
    reply, answer_json = OperationReply(200, json.dumps(page).encode()), json.dumps(answer)

    def by_ours() -> None:
        talk = run_job(documents, GraphqlJob(text=text), time.monotonic)
        next(talk)
        with contextlib.suppress(StopIteration):
            talk.send([reply])

    def by_theirs() -> None:
        assert execute_sync(plain, tree, json.loads(answer_json)).data == answer

    ours, theirs = Variant(ROOT), Variant(ROOT)
    for _ in range(5 * rounds):
        for variant, work in ((ours, by_ours), (theirs, by_theirs)):
            began = time.thread_time()
            work()
            variant.costs.append([time.thread_time() - began])
    return [
        (f"{REQUEST_PAGE_SIZE} of ten fields: graphql-core's executor against ours", theirs.ratio_to(ours))
    ]


PARTS: Final = {each.__name__: each for each in (feed, queries, subscribers, loop, executor)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", help="all of them without")
    parser.add_argument("--rounds", type=int, default=20)
    arguments = parser.parse_args()
    if unknown := set(arguments.parts) - PARTS.keys():
        parser.error(f"no part {', '.join(sorted(unknown))}; there are {', '.join(PARTS)}")
    rows = [row for name in arguments.parts or PARTS for row in uvloop.run(PARTS[name](arguments.rounds))]
    print_table("GraphQL", [*rows, ("machine", machine())])


if __name__ == "__main__":
    main()
