"""A thousand webhook calls to three nodes, while the leader is killed and a tenth of the executions await approval."""

from __future__ import annotations

import http.client
import json
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from pathlib import Path
from urllib.request import Request

import pytest

from tests.support.http_requests import urlopen
from tests.support.nodes.cluster_process import running_cluster
from tests.support.rigs.classified_data import flow, step
from tests.waiting import eventually
from thaiyyal.client import SyncClient

CALLS, KILL_AT = 1000, 400
RECEIPT = {"order": "{{ inputs.request.body.order }}", "execution": "{{ execution.id }}"}
ORDER = flow(
    step("confirm", "respond", status=201, body=RECEIPT),
    step("large", "condition", condition="inputs.request.body.order % 10 == 0"),
    step("manager", "approval", title="Ship it?"),
    edges="confirm>large large.true>manager",
)
pytestmark = pytest.mark.timeout(300)


def statuses(client: SyncClient) -> dict[str, str]:
    found, cursor = {}, None
    while True:
        page = client.list(workflow="order", limit=500, cursor=cursor)
        found |= {each.id: each.status for each in page.executions}
        if not (cursor := page.cursor):
            return found


def test_every_call_starts_one_execution_and_none_waits_for_another(tmp_path: Path) -> None:
    with running_cluster(tmp_path) as cluster, cluster.client(attempts_max=100, total_max_s=60.0) as client:
        client.register_workflow(ORDER, workflow_id="order")
        path = client.webhooks.put("orders", {"workflow": "order", "deduplicate_by": "body.order"}).url
        addresses, leader = [node.address for node in cluster.alive()], cluster.leader()
        repeats = count()

        def deliver(order: int) -> str:
            """Send an order as a provider behind a load balancer does: to any node, until one confirms it."""
            if order == KILL_AT:
                leader.kill()
            for attempt in range(100):
                request = Request(
                    addresses[(order + attempt) % 3] + path, json.dumps({"order": order}).encode()
                )
                try:
                    with urlopen(request, timeout=70) as response:
                        receipt = json.load(response)
                except OSError, http.client.HTTPException:
                    next(repeats)
                    continue
                if response.status == 201:  # 202 means that the step's response did not come in time.
                    assert receipt["order"] == order
                    return receipt["execution"]
            raise AssertionError(f"order {order} was never confirmed")

        with ThreadPoolExecutor(16) as pool:
            ids = list(pool.map(deliver, range(CALLS)))
        assert len(set(ids)) == CALLS
        assert next(repeats) > 0
        expected = {id: "completed" if order % 10 else "waiting" for order, id in enumerate(ids)}
        eventually(lambda: statuses(client) == expected, every_s=0.5)
        assert client.webhooks.get("orders").waiting == 0
        for id in ids[::10]:
            client.signal(id, "approval:manager", {"approved": True})
        eventually(lambda: set(statuses(client).values()) == {"completed"}, every_s=0.5)
        assert len(statuses(client)) == CALLS
