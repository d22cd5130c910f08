"""What a scaler reads."""

from __future__ import annotations

from typing import Any

import pytest

from tests.api_server import Served


async def ask(served: Served, query: str) -> tuple[int, dict[str, Any]]:
    async with served.http.get(f"/v1/autoscale?{query}") as response:
        return response.status, await response.json(content_type=None)


async def test_a_scaler_finds_one_number_for_its_queue(served: Served) -> None:
    status, answer = await ask(served, "queue=gpu")
    assert (status, set(answer["queues"])) == (200, {"default", "gpu"})
    assert answer["queues"]["gpu"]["workers_desired"] == 4, "(7 / 0.7 - 2 of the voters) / 2 of each worker"


async def test_a_worker_to_come_may_have_other_slots(served: Served) -> None:
    _, answer = await ask(served, "slots_per_worker=8")
    assert answer["total"]["workers_desired"] == 1


async def test_work_and_nodes_have_their_sizes_by_name(served: Served) -> None:
    async with served.http.get("/v1/autoscale/work") as response:
        answer = await response.json()
    (need,), (node,) = answer["needs"], answer["nodes"]
    assert need["size"] == node["offer"] == {"cpu": 1000, "memory": 2**30, "gpu": 1}


@pytest.mark.parametrize(
    ("query", "place"), [("queue=", "queue"), ("slots_per_worker=0", "slots_per_worker"), ("of=a", "of")]
)
async def test_a_bad_question_is_told_what_is_bad(served: Served, query: str, place: str) -> None:
    status, problem = await ask(served, query)
    assert status == 400
    assert place in str(problem)
