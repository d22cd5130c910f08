"""Checks that readers at other nodes miss and repeat no emitted value when the leader is killed."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.code_packages import deploy
from tests.support.nodes.cluster_process import running_cluster
from tests.waiting import eventually
from thaiyyal.client import SyncClient

pytestmark = pytest.mark.timeout(400)

SHOP = """
    import asyncio, itertools, os
    from thaiyyal import step_type, workflow

    @step_type("count", effect="read")
    async def count(*, until: str, ctx) -> int:
        for number in itertools.count():
            if os.path.exists(until):
                return number
            ctx.emit(number)
            await asyncio.sleep(0.02)

    async def tick(ctx, counting):
        for number in itertools.count():
            if counting.done():
                return number
            ctx.emit(number)
            await ctx.sleep(0.05)

    @workflow
    async def counters(ctx, until: str):
        calls = asyncio.gather(*[ctx.call(count, until=until) for _ in range(6)])
        return [await tick(ctx, calls), *await calls]
"""


def test_readers_get_every_value_once_when_the_leader_is_killed(tmp_path):
    with running_cluster(tmp_path / "cluster", voters=3, workers=1) as cluster, ThreadPoolExecutor(3) as pool:
        leader = cluster.leader()
        follower = next(node for name, node in cluster.nodes.items() if node is not leader and name != "w0")
        with cluster.client() as client:
            deploy(client, SHOP)
            id = client.start(workflow_id="counters", inputs={"until": str(tmp_path / "stop")}).id

        def follow(events, *nodes, offset=None):
            with SyncClient([node.address for node in nodes]) as client:
                for event in client.stream(id, offset=offset):
                    events.append(event)
            return events

        def ticks():
            return sum(event.step == "counters" for event in seen[0])

        seen, routes = ([], [], []), ([follower], [cluster.nodes["w0"]], [leader, follower])
        readers = [pool.submit(follow, events, *nodes) for events, nodes in zip(seen, routes, strict=True)]
        try:
            eventually(lambda: len({event.path for event in seen[2]}) == 7, timeout_s=120, what="all calls")
            leader.kill()
            before, position = ticks(), len(seen[0])
            eventually(lambda: ticks() > before + 20, timeout_s=120, what="values from the new leader")
        finally:
            (tmp_path / "stop").touch()
        events, *others = [reader.result(120) for reader in readers]
        assert others == [events, events]
        assert follow([], follower, offset=events[position - 1].offset) == events[position:]

        by_path = {}
        for event in events:
            assert event.kind != "gap"
            by_path[event.path] = [] if event.kind == "reset" else [*by_path.get(event.path, ()), event.value]
        with SyncClient(follower.address) as client:
            totals = client.get(id).final_output
        assert [by_path[path] for path in sorted(by_path)] == [list(range(total)) for total in totals]
