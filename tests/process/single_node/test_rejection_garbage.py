"""Tests that rejected requests create no reference cycles, which would cause garbage collection pauses
under overload.
"""

from __future__ import annotations

import gc
import json

import pytest

from benchmarks.harness.load_client import Load, get, post
from node.coordinator.engine import StartRequest
from node.errors import Overloaded, ThaiyyalError
from node.process.peer import Peer
from node.process.settings import NodeSettings

TIMES = 200
ONE = {"language": 2, "nodes": [{"id": "n", "type": "number", "data": {"value": 1}}], "edges": []}


def start(**body) -> bytes:
    return post("/v1/executions", json.dumps(body).encode())


REFUSED = [
    (429, start(workflow=ONE, wait_s=1)),
    (404, start(workflow_id="nobodys")),
    (404, start(workflow_id="nobodys", wait_s=1)),
    (422, start(workflow={"language": 2, "nodes": [{"id": "n"}], "edges": []}, wait_s=1)),
    (400, post("/v1/executions", b"{")),
    (404, get("/v1/executions/" + "0" * 26)),
]


def refuse(*_):
    raise Overloaded("clients wait", limit="clients_waiting_min")


async def count_cyclic_garbage(work) -> int:
    """Await `work`, and return the number of objects that only the garbage collector could free."""
    gc.collect()
    gc.disable()
    try:
        await work
        return gc.collect()
    finally:
        gc.enable()


@pytest.fixture
async def peer(tmp_path, monkeypatch):
    peer = Peer(NodeSettings.from_options(data_dir=tmp_path, api_port=0, cluster_port=0, slots=1))
    await peer.start()
    try:
        known = Load(start(workflow=ONE, wait_s=30), statuses=(200,), must_hold=b'"completed"')
        await known.run(*peer.address, in_flight=1, requests=1)
        monkeypatch.setattr(peer._running.node.voter.coordinator.leader.waiting_clients, "admit", refuse)
        yield peer
    finally:
        await peer.stop()


async def test_rejected_requests_leave_no_cyclic_garbage(peer):
    for status, request in REFUSED:
        load = Load(request, statuses=(status,), must_hold=b'"title":')
        assert await count_cyclic_garbage(load.run(*peer.address, in_flight=1, requests=TIMES)) < TIMES, (
            request
        )


async def test_rejected_forwarded_starts_leave_no_cyclic_garbage(peer):
    async def refused(**fields):
        [answer] = await peer._running.node.voter.coordinator.starts.start(
            [StartRequest(execution_id="0" * 26, **fields)], wait_s=1
        )
        assert isinstance(answer, ThaiyyalError)

    async def many():
        for _ in range(TIMES):
            await refused(workflow=json.dumps(ONE).encode())
            await refused(workflow_id="nobodys")

    assert await count_cyclic_garbage(many()) < TIMES
