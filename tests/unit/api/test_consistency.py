"""Tests the freshness headers of stale reads, and the status and readiness of a node that is not the leader."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from node.coordinator.engine import LeaderStats, ReplicaFreshness
from node.errors import Unavailable
from tests.support.nodes.api_server import Served

NUMBER = {"workflow": {"nodes": [{"id": "a", "type": "number", "data": {"value": 5}}]}}


async def started(served: Served) -> str:
    async with served.http.post("/v1/executions", json=NUMBER) as response:
        execution_id: str = (await response.json())["id"]
        return execution_id


async def test_a_stale_read_reports_the_applied_index_and_age_of_the_replica(served: Served) -> None:
    served.engine.freshness = lambda: ReplicaFreshness(applied_index=7, age_s=0.25)
    execution_id = await started(served)
    for path in (f"/v1/executions/{execution_id}", "/v1/executions"):
        async with served.http.get(path, params={"consistency": "stale"}) as response:
            assert response.status == 200
            assert response.headers["X-Applied-Index"] == "7"
            assert response.headers["X-Age-Seconds"] == "0.250"
    assert served.engine.stale_reads == 2


async def test_a_linearizable_read_has_no_freshness_headers(served: Served) -> None:
    execution_id = await started(served)
    for params in ({}, {"consistency": "linearizable"}):
        async with served.http.get(f"/v1/executions/{execution_id}", params=params) as response:
            assert response.status == 200
            assert "X-Applied-Index" not in response.headers
    assert served.engine.stale_reads == 0


async def test_a_node_without_a_replica_serves_fresh_data_for_a_stale_read(served: Served) -> None:
    served.engine.freshness = lambda: None
    async with served.http.get("/v1/executions", params={"consistency": "stale"}) as response:
        assert response.status == 200
        assert "X-Applied-Index" not in response.headers


async def test_an_unknown_consistency_is_refused(served: Served) -> None:
    async with served.http.get("/v1/executions", params={"consistency": "eventual"}) as response:
        assert response.status == 400
        assert (await response.json())["problems"][0]["path"] == "?consistency"


async def test_the_status_describes_both_this_node_and_the_leader(served: Served) -> None:
    served.engine.leader_stats = AsyncMock(
        return_value=LeaderStats(leader_id="n2", term=4, stats={"executions_live": 12})
    )
    async with served.http.get("/v1/status") as response:
        document = await response.json()
    assert document["node_id"] == served.tenant.node.parts.links.node_id
    assert document["engine"].keys() == served.tenant.node.call(served.engine.stats).keys()
    assert document["leader"] == {"id": "n2", "term": 4, "engine": {"executions_live": 12}}


@pytest.mark.parametrize("leader_id", [None, "n2"])
async def test_a_node_is_not_ready_while_no_leader_answers_it(served: Served, leader_id: str | None) -> None:
    async with served.http.get("/readyz") as response:
        assert response.status == 200
    problem = Unavailable("no link").message
    served.engine.leader_stats = AsyncMock(
        return_value=LeaderStats(leader_id=leader_id, term=4, stats=None, problem=problem)
    )
    async with served.http.get("/readyz") as response:
        assert response.status == 503
        assert problem in (await response.json())["reason"]
    async with served.http.get("/v1/status") as response:
        assert (await response.json())["leader"]["problem"] == problem
