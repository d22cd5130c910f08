"""Tests that the client adapts its concurrency to an overloaded node."""

from __future__ import annotations

import asyncio

from aiohttp import web

from tests.support.nodes.api_server import Served
from thaiyyal._transport.connection import ConcurrencyWindow
from thaiyyal.client import Client, RetrySettings

PATIENT = RetrySettings(attempts_max=1000, delay_first_s=0.001, delay_max_s=0.005, total_max_s=30.0)


class SmallNode:
    """A fake node that handles a limited number of concurrent starts, 5 ms each, and rejects the rest."""

    def __init__(self, room: int) -> None:
        self.room = room
        self.under_way = 0
        self.taken = 0
        self.refused = 0

    async def start(self, request: web.Request) -> web.Response:
        body = await request.json()
        if self.under_way >= self.room:
            self.refused += 1
            problem = {"code": "overloaded", "status": 429, "detail": "full (limit executions_live_max: 4)"}
            return web.json_response(problem, status=429)
        self.under_way += 1
        await asyncio.sleep(0.005)
        self.under_way -= 1
        self.taken += 1
        view = {
            "id": body["idempotency_key"],
            "workflow_id": "w",
            "workflow_version": None,
            "status": "queued",
            "node_results": {},
            "final_output": None,
            "created_at": "",
            "started_at": None,
            "finished_at": None,
            "priority": 5,
            "tags": {},
            "steps_total": 1,
            "steps_done": 0,
        }
        return web.json_response(view, status=202)


async def serve(node: SmallNode) -> tuple[web.AppRunner, str]:
    app = web.Application()
    app.router.add_post("/v1/executions", node.start)
    runner = web.AppRunner(app)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    host, port = runner.addresses[0][:2]
    return runner, f"http://{host}:{port}"


async def load(node: SmallNode, starts: int) -> float:
    """Send `starts` concurrent starts through one client, and return its final window size."""
    runner, address = await serve(node)
    try:
        async with Client(address, retry=PATIENT) as client:
            found = await asyncio.gather(*[client.start({"nodes": []}) for _ in range(starts)])
            assert len({execution.id for execution in found}) == starts
            return client._connection._window.size
    finally:
        await runner.cleanup()


async def test_a_start_is_queued_and_polled_if_the_node_refuses_to_wait(served: Served) -> None:
    served.engine.refuses_waiting = True
    async with Client(served.address, retry=RetrySettings(attempts_max=1)) as client:
        execution = await client.start(
            {"nodes": [{"id": "a", "type": "number", "data": {"value": 5}}]}, wait_s=60
        )
        assert execution.status == "completed"
        assert len(served.execution_ids()) == 1


async def test_the_window_settles_near_the_node_capacity_and_every_start_is_accepted_once():
    node = SmallNode(room=4)
    size = await load(node, 600)
    assert node.taken == 600
    assert size < 16
    assert node.refused < 600, "with 600 pushing at all times there are many thousands"


async def test_the_client_does_not_throttle_without_rejections():
    node = SmallNode(room=10_000)
    assert await load(node, 300) == 256
    assert node.refused == 0


async def test_a_burst_of_rejections_halves_the_window_once_and_a_successful_round_adds_one():
    window = ConcurrencyWindow(64)
    for _ in range(64):
        await window.__aenter__()
    for _ in range(64):
        await window.__aexit__(None, None, None)
        window.narrow(0)
    assert window.size == 32
    for _ in range(32):
        window.widen()
    assert 32.9 < window.size < 33.1


async def test_a_cancelled_waiter_does_not_occupy_a_slot():
    window = ConcurrencyWindow(1)
    async with window:
        first = asyncio.create_task(window.__aenter__())
        second = asyncio.create_task(window.__aenter__())
        await asyncio.sleep(0)
        first.cancel()
        await asyncio.wait({first})
        assert not second.done()
    assert await second is window
    assert window.under_way == 1
    await window.__aexit__(None, None, None)
    assert window.under_way == 0
