"""Tests the routes that an autoscaler reads."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from node.coordinator.operations import QueueDemand
from node.features.queues.pool_demand import MemberCapacity, PoolDemand, WorkGroup
from node.features.queues.queries import GetPoolDemand, GetQueueDemand
from node.language.messages import ResourceSize
from tests.support.nodes.api_server import Served


def report_load(served: Served) -> None:
    """Make every queue report the figures of a busy cluster."""
    busy = QueueDemand(
        name="",
        backlog=30,
        oldest_age_s=1.5,
        drain_per_s=4.0,
        load=7.0,
        slots=6,
        slots_busy=6.0,
        slots_voters=2,
        workers=2,
    )
    served.engine.responses[GetQueueDemand] = lambda query: [
        replace(busy, name=name) for name in ("", "default", query.queue) if name is not None
    ]


async def ask(served: Served, query: str) -> tuple[int, dict[str, Any]]:
    async with served.http.get(f"/v1/autoscale?{query}") as response:
        return response.status, await response.json(content_type=None)


async def test_a_scaler_finds_one_number_for_its_queue(served: Served) -> None:
    report_load(served)
    status, answer = await ask(served, "queue=gpu")
    assert (status, set(answer["queues"])) == (200, {"default", "gpu"})
    assert answer["queues"]["gpu"]["workers_desired"] == 4, "(7 / 0.7 - 2 of the voters) / 2 of each worker"


async def test_new_workers_can_have_a_different_slot_count(served: Served) -> None:
    report_load(served)
    _, answer = await ask(served, "slots_per_worker=8")
    assert answer["total"]["workers_desired"] == 1


async def test_work_and_nodes_have_their_sizes_by_name(served: Served) -> None:
    size = ResourceSize(1000, 2**30, (("gpu", 1),))
    served.engine.responses[GetPoolDemand] = lambda _: PoolDemand(
        [
            WorkGroup(
                queue="default",
                labels={},
                size=size,
                is_steady=True,
                needs_walls=False,
                running=1,
                waiting=2,
                load=2,
            )
        ],
        [
            MemberCapacity(
                id="n1",
                labels={},
                queues=None,
                slots=2,
                offer=size,
                held=None,
                has_walls=True,
                takes_tasks=True,
            )
        ],
    )
    async with served.http.get("/v1/autoscale/work") as response:
        answer = await response.json()
    (need,), (node,) = answer["needs"], answer["nodes"]
    assert need["size"] == node["offer"] == {"cpu": 1000, "memory": 2**30, "gpu": 1}


@pytest.mark.parametrize(
    ("query", "place"), [("queue=", "queue"), ("slots_per_worker=0", "slots_per_worker"), ("of=a", "of")]
)
async def test_an_invalid_query_names_the_invalid_parameter(served: Served, query: str, place: str) -> None:
    status, problem = await ask(served, query)
    assert status == 400
    assert place in str(problem)
