"""Tests that a reader whose startup is cancelled is not given to the next query half started."""

from __future__ import annotations

import asyncio

from node.features.analytics.process.messages import READER
from node.features.analytics.process.supervisor import AnalyticsProcess


async def test_a_startup_that_is_cancelled_at_any_point_leaves_no_process(tmp_path):
    for turns in range(1, 12):
        child = AnalyticsProcess(READER, tmp_path)
        starting = asyncio.create_task(child.prepare())
        for _ in range(turns):
            await asyncio.sleep(0)
        starting.cancel()
        await asyncio.wait([starting])
        left = child.pid
        await child.stop()
        assert left is None, f"after {turns} turns of the loop"
