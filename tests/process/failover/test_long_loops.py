"""Kills a node during a long loop, retries until the loop completes, and checks that each write took effect once.

The loop has a few hundred items. With `THAIYYAL_ENDURANCE=1` it has 100,000, which exceeds the history limit.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.nodes.cluster_load import kill, restart
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.servers.ledger import Ledger, ledger
from tests.waiting import eventually

ENDURANCE = bool(os.environ.get("THAIYYAL_ENDURANCE"))
ITEMS = 100_000 if ENDURANCE else 400
OPTIONS = ("--slots", "1", "--allow-http", "--allow-localhost")
pytestmark = [pytest.mark.also_in("endurance-cluster"), pytest.mark.timeout(3000 if ENDURANCE else 180)]


@pytest.fixture
def sink() -> Iterator[Ledger]:
    with ledger() as opened:
        yield opened


@pytest.fixture
def cluster(tmp_path: Any) -> Iterator[Cluster]:
    with running_cluster(tmp_path, voters=3, options=OPTIONS) as formed:
        yield formed


def payment_loop(sink: Ledger) -> dict[str, Any]:
    """Return a workflow that sends a payment and then a notification for each item."""

    def post(name: str) -> dict[str, Any]:
        return {"method": "POST", "url": sink.url(name), "body": {"n": "{{ item }}"}}

    return {
        "language": 2,
        "nodes": [
            {"id": "each", "type": "for_each", "data": {"items": f"{{{{ range(0, {ITEMS}) }}}}"}},
            {"id": "pay", "type": "http", "data": post("pay")},
            {"id": "tell", "type": "http", "data": post("tell")},
            {"id": "done", "type": "expression", "data": {"expression": "input.results.length()"}},
        ],
        "edges": [
            {"source": "each", "sourceHandle": "item", "target": "pay"},
            {"source": "pay", "target": "tell"},
            {"source": "each", "target": "done"},
        ],
    }


def test_a_node_dies_in_the_middle_and_each_write_is_done_once(cluster: Cluster, sink: Ledger) -> None:
    with cluster.client() as client:
        id = client.start(payment_loop(sink)).id
        victim = next(name for name, node in cluster.nodes.items() if node is not cluster.leader())
        eventually(
            lambda: len(sink.of("pay")) > ITEMS // 2 or client.get(id).status == "failed",
            timeout_s=1500,
            what="half of the payments",
        )
        assert len(sink.of("pay")) > ITEMS // 2, client.get(id).error
        kill(cluster, victim)
        retries = 0

        def is_through() -> bool:
            nonlocal retries
            status = client.get(id).status
            if status == "failed":
                client.retry(id, reason="a machine died", resend_unknown=True)
                retries += 1
            return status == "completed"

        eventually(is_through, timeout_s=2000, every_s=0.5, what="the loop is through")
        assert retries, "a write was on its way at the node that died"
        assert client.get(id).final_output == ITEMS
        restart(cluster, victim)
    for name in ("pay", "tell"):
        assert sink.effects(name) == Counter(range(ITEMS))
        assert len(sink.of(name)) < ITEMS + 40, "only what was in doubt was sent again"
