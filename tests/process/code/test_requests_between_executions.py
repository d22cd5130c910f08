"""Checks that the requests of functions to other executions take effect once while leaders are killed."""

from __future__ import annotations

import pytest

from tests.support.code_packages import deploy
from tests.support.nodes.cluster_load import check_logs
from tests.support.nodes.cluster_process import running_cluster
from tests.waiting import eventually

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

SENDERS, ROUNDS = 12, 12
SHOP = """
    from thaiyyal import workflow

    @workflow(policy={"key": "inputs.name"})
    async def counter(ctx, name: str, seen: list[str] | None = None):
        seen = seen or []
        while text := await ctx.signal("add", str):
            seen.append(text)
            if len(seen) % 25 == 0:
                ctx.restart(seen=seen)
        return seen

    @workflow(policy={"key": "inputs.name"})
    async def tickets(ctx, name: str, last: int = 0):
        first = last

        @ctx.update("take")
        def take() -> int:
            nonlocal last
            last += 1
            return last

        await ctx.wait_until(lambda: last >= first + 25)
        ctx.restart(last=last)

    @workflow
    async def idle(ctx):
        await ctx.signal("never")

    @workflow
    async def sender(ctx, number: int, id: str, rounds: int):
        by_id, by_key, children, taken = ctx.execution(id), ctx.execution("counter/main"), [], []
        for round in range(rounds):
            await (by_key if round % 2 else by_id).signal("add", f"{number}/{round}")
            children.append(await ctx.start(idle))
            await ctx.execution(children[-1]).cancel()
            taken.append(await ctx.execution("tickets/main").update("take"))
        return children, taken
"""


def test_starts_and_requests_take_effect_once_across_leader_kills(tmp_path):
    with running_cluster(tmp_path, voters=3) as cluster:

        def get(path):
            return cluster.leader().request("GET", path)

        def listed(workflow):
            return get(f"/v1/executions?workflow={workflow}&limit=200")["executions"]

        def result(id):
            view = eventually(
                lambda: (found := get(f"/v1/executions/{id}?wait_s=5"))["finished_at"] and found,
                timeout_s=60,
            )
            assert view["status"] == "completed", view["error"]
            return result(view["restarted_as"]) if view.get("restarted_as") else view["final_output"]

        with cluster.leader().client() as client:
            deploy(client, SHOP)
            counter = client.start(workflow_id="counter", inputs={"name": "main"}).id
            client.start(workflow_id="tickets", inputs={"name": "main"})
            inputs = {"id": counter, "rounds": ROUNDS}
            senders = [
                client.start(workflow_id="sender", inputs=inputs | {"number": n}).id for n in range(SENDERS)
            ]
        for started in (SENDERS, 5 * SENDERS):
            eventually(lambda started=started: len(listed("idle")) >= started, timeout_s=60)
            assert len(listed("idle")) < SENDERS * ROUNDS, "the kill must interrupt the senders"
            leader = cluster.leader()
            leader.kill()
            cluster.leader()
            leader.start()

        results = [result(id) for id in senders]
        children = [child for started, _ in results for child in started]
        assert sorted(each for _, taken in results for each in taken) == list(range(1, SENDERS * ROUNDS + 1))
        cluster.leader().request("POST", "/v1/executions/counter%2Fmain/signals/add", {"payload": ""})
        assert sorted(result(counter)) == sorted(
            f"{n}/{round}" for n in range(SENDERS) for round in range(ROUNDS)
        )
        assert sorted(each["id"] for each in listed("idle")) == sorted(children)
        eventually(lambda: {each["status"] for each in listed("idle")} == {"cancelled"})
        check_logs(cluster)
