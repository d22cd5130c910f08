"""Running one execution in-process, without a node."""

from __future__ import annotations

import asyncio
import json

import pytest

from node.coordinator import inprocess
from node.coordinator.clock import SystemClock
from node.coordinator.compiler import language_compiler
from node.features import schema
from node.language.messages import SegmentResult, Task
from node.language.steps.registry import V1_STEP_TYPES
from tests.unit.coordinator.plans import failed


async def test_a_hanging_write_delays_the_end_of_a_failed_run_only_briefly(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(inprocess, "WRITES_END_S", 0.05)
    post = {"method": "POST", "url": "http://example.com"}
    steps = [{"id": name, "type": "http", "data": post} for name in ("fails", "hangs")]
    compiled = language_compiler(V1_STEP_TYPES)(json.dumps({"language": 2, "nodes": steps}).encode())

    async def run(task: Task) -> SegmentResult:
        if task.segment == 1:
            await asyncio.Event().wait()
        return failed("fails", retryable=False)

    async with asyncio.timeout(5):
        x = await inprocess.InProcessEngine(schema(), compiled, run, SystemClock()).run("x", None)
    assert (x.status, x.error and x.error.node) == ("failed", "fails")
