"""Tests signed links and signed webhooks in a cluster with encrypted payloads.

Any node accepts them, even after the loss of the leader or of the node that created the link.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from node.identity.master_keys import new_key_text
from tests.process.single_node.test_signed_links import JSON, send
from tests.support.nodes.cluster_process import Cluster
from tests.waiting import eventually
from thaiyyal.client import SyncClient

pytestmark = pytest.mark.timeout(240)

ORDER = {
    "language": 2,
    "nodes": [
        {
            "id": "made",
            "type": "set",
            "data": {"values": {"paid": "{{ link('paid') }}"}},
            "policy": {"queue": "far"},
        },
        {"id": "payment", "type": "wait_signal", "data": {"name": "paid"}},
        {"id": "end", "type": "expression", "data": {"expression": "input.payload.amount * 2"}},
    ],
    "edges": [{"source": "made", "target": "payment"}, {"source": "payment", "target": "end"}],
}


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Yield three voters and one worker, which has no replica and serves the queue `far`."""
    keys = {"THAIYYAL_MASTER_KEY": new_key_text(os.urandom(32))}
    formed = Cluster(tmp_path, options=("--slots", "1", "--encrypt-payloads"), env=keys)
    try:
        for name in ("v0", "v1", "v2"):
            formed.add(name, options=("--queues", "default"))
        formed.add("w0", options=("--queues", "far"))
        formed.wait_formed(voters=3, up=4)
        yield formed
    finally:
        formed.close()


def test_a_signed_link_delivers_its_signal_after_a_failover(cluster: Cluster) -> None:
    def made(id: str) -> str:
        found = client.get(id)
        return str(found.node_results["made"]["paid"]) if found.status == "waiting" else ""

    with cluster.client() as client:
        ids = [client.start(workflow=ORDER).id for _ in range(4)]
        addresses = [eventually(partial(made, id), what="it waits") for id in ids]
    worker = cluster.nodes["w0"]
    assert all(address.startswith(f"{worker.address}/v1/links/") for address in addresses)
    cluster.leader().kill()
    asked = [*cluster.alive(), worker]
    for number, (address, node) in enumerate(zip(addresses, asked, strict=True)):
        path = address.removeprefix(worker.address)
        assert send(node, path, b'{"amount": %d}' % number, **JSON).status == 200
        assert send(node, path[:-1] + "x", b"{}").status == 404
    worker.kill()
    with SyncClient([node.address for node in cluster.alive()]) as client:
        ended = [client.get(id, wait_s=30) for id in ids]
    assert [(each.status, each.final_output) for each in ended] == [("completed", 2 * n) for n in range(4)]


def test_a_rotated_webhook_secret_takes_effect_on_a_node_without_a_replica(cluster: Cluster) -> None:
    voter, worker = cluster.nodes["v0"], cluster.nodes["w0"]
    voter.request("POST", "/v1/workflows", {"id": "order", "workflow": ORDER})
    hook = {"workflow": "order", "when": {"hook": True, "signed": {"header": "X-Token"}}}

    def replace_secret(text: str) -> None:
        voter.request("PUT", "/v1/secrets/hook_order", {"value": text})

    def sent_with(secret: str) -> int:
        return send(worker, address, b"{}", **{"X-Token": secret}).status

    replace_secret("the first")
    address = voter.request("PUT", "/v1/schedules/order", hook)["address"]
    assert sent_with("the first") == 202
    replace_secret("the second")
    assert sent_with("the second") == 202
    assert sent_with("the first") == 401
