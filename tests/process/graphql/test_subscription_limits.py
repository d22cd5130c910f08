"""Long GraphQL tests: a missing leader, a slow subscriber, oversized values and an overflowing change feed."""

from __future__ import annotations

import asyncio
import socket

import aiohttp
import pytest

from tests.features.graphql.raw_client import QUICK, RawGraphQLClient
from tests.process.upgrade.test_rolling_upgrade import LONG_RUN
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import node

pytestmark = LONG_RUN

CHANGES = "subscription($after: String) { changes(after: $after) { missed executions { id %s } } }"


async def test_a_node_without_a_leader_disconnects_subscribers_and_their_cursors_stay_valid(
    tmp_path,
) -> None:
    with running_cluster(tmp_path, options=("--slots", "1")) as cluster:
        alone = next(each for each in cluster.nodes.values() if each is not cluster.leader())
        others = [each for each in cluster.nodes.values() if each is not alone]
        async with aiohttp.ClientSession() as http:
            me = RawGraphQLClient(http, alone)
            await me.register("quick", QUICK)
            async with me.stream(CHANGES % "") as stream, me.socket() as ws:
                await ws.send_json({"type": "subscribe", "id": "1", "payload": {"query": CHANGES % ""}})
                await asyncio.gather(stream.next(), ws.receive_json())
                for each in others:
                    cluster.pause(each)
                asking = asyncio.create_task(
                    me.post({"query": "{ whoAmI { role } executions { nodes { id } } }"})
                )
                await asyncio.gather(stream.rest(), *[asyncio.wait_for(anext(ws, None), 30)])
                assert (stream.ending, ws.close_code) == ("broken", 1013)
            _, answer = await asking
            assert answer["data"] == {"whoAmI": {"role": "ADMIN"}, "executions": None}
            assert answer["errors"][0]["extensions"]["code"] in ("too_slow", "unavailable")
            for each in others:
                cluster.resume(each)
            cluster.wait_formed(voters=3, up=3)
            id = await me.start("quick", 20)
            async with RawGraphQLClient(http, others[0]).stream(CHANGES % "", after=stream.id) as again:
                assert await again.until(bool) == [{"missed": False, "executions": [{"id": id}]}]


def with_small_buffer(address: tuple) -> socket.socket:
    made = socket.socket(*address[:3])
    made.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 128 * 1024)
    return made


async def test_a_slow_subscriber_gets_fewer_larger_messages_and_delays_no_other(tmp_path) -> None:
    big = {
        "language": 2,
        "nodes": [{"id": "a", "type": "text_input", "data": {"text": "x" * 30_000}}],
        "edges": [],
    }
    with node(tmp_path / "data", "--slots", "1") as running:
        narrow = aiohttp.TCPConnector(socket_factory=with_small_buffer)
        async with aiohttp.ClientSession() as http, aiohttp.ClientSession(connector=narrow) as other:
            me, text = RawGraphQLClient(http, running), CHANGES % "finalOutput"
            await me.register("big", big)
            async with me.stream(text) as quick, RawGraphQLClient(other, running).stream(text) as slow:
                await asyncio.gather(quick.next(), slow.next())
                started, rounds = set(), 30
                for _ in range(rounds):
                    batch = {"executions": [{"workflow_id": "big"}] * 20, "wait_s": 20}
                    last = [
                        each["id"]
                        for each in running.request("POST", "/v1/executions:batch", batch)["executions"]
                    ]
                    started.update(last)
                    await quick.until(
                        lambda message, id=last[-1]: id in str([e["id"] for e in message["executions"]])
                    )
                told: list = []
                while {each["id"] for message in told for each in message["executions"]} != started:
                    told += await slow.until(bool)
                assert len(told) < rounds * 2 / 3
                assert not any(each["missed"] for each in told)


async def test_oversized_results_are_rejected_in_a_query_and_split_in_a_subscription(
    tmp_path,
) -> None:
    echo = {
        "language": 2,
        "nodes": [{"id": "a", "type": "expression", "data": {"expression": "inputs.v"}}],
        "edges": [],
    }
    with node(tmp_path / "data", "--slots", "1") as running:
        async with aiohttp.ClientSession() as http:
            me = RawGraphQLClient(http, running)
            await me.register("echo", echo)
            cursor, start = (
                await me.cursor(),
                {"workflow_id": "echo", "inputs": {"v": "x" * 3_000_000}, "wait_s": 20},
            )
            started = {running.request("POST", "/v1/executions", start)["id"] for _ in range(15)}
            _, answer = await me.post({"query": "{ executions { nodes { id nodeResults } } }"})
            assert {each["extensions"]["code"] for each in answer["errors"]} == {"too_large"}
            async with me.stream(CHANGES % "finalOutput", after=cursor) as stream:
                told: list = []
                while {each["id"] for message in told for each in message["executions"]} != started:
                    told += await stream.until(bool)
            assert not any(each["missed"] for each in told)


@pytest.mark.timeout(900)
async def test_a_cursor_older_than_the_ring_buffer_reports_missed_changes(tmp_path) -> None:
    name = "w" * 200  # The ring buffer stores the name with each change.
    with node(tmp_path / "data", "--slots", "1") as running:
        async with aiohttp.ClientSession() as http:
            me = RawGraphQLClient(http, running)
            await me.register(name, QUICK)
            cursor = await me.cursor()
            for _ in range(45):
                running.request(
                    "POST",
                    "/v1/executions:batch",
                    {"executions": [{"workflow_id": name}] * 1000, "wait_s": 60},
                )
            assert 15 << 20 < await me.metric("thaiyyal_feed_bytes") <= 16 << 20
            async with me.stream(CHANGES % "", after=cursor) as stream:
                assert await stream.until(bool) == [{"missed": True, "executions": []}]
                id = await me.start(name)
                assert (await stream.until(bool))[0] == {"missed": False, "executions": [{"id": id}]}
