"""A start whose check waits for a workflow's code delays no start of another workflow."""

import asyncio
from types import SimpleNamespace

from node.coordinator.engine import StartRequest
from node.features.executions.lifecycle.starts import StartBatcher


def test_a_stuck_workflow_delays_no_other_start():
    async def run():
        released, sizes = asyncio.Event(), []

        async def start(requests):
            sizes.append(len(requests))
            if any(each.workflow_id == "stuck" for each in requests):
                await released.wait()
            return [each.execution_id for each in requests]

        async with asyncio.TaskGroup() as group:
            node = SimpleNamespace(watch=SimpleNamespace(vicinity=None), engine=SimpleNamespace(start=start))
            server, batcher = SimpleNamespace(node=node, run=group.create_task), StartBatcher()
            stuck, *others = (
                batcher.submit(server, StartRequest(execution_id=id, workflow_id=workflow))
                for id, workflow in (("a", "stuck"), ("b", "graph"), ("c", "graph"))
            )
            assert await asyncio.wait_for(asyncio.gather(*others), 30) == ["b", "c"]
            assert (stuck.done(), sizes) == (False, [1, 2])
            released.set()

    asyncio.run(run())
