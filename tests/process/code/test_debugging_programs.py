"""Every program can be inspected and forked at each of its events, and replays with its own code."""

from __future__ import annotations

import asyncio
import json

import pytest

from tests.process.code.driver import run_programs
from tests.process.code.handler_scenarios import HANDLER_SCENARIOS
from tests.process.code.peers import PROGRAMS
from tests.process.code.scenarios import SCENARIOS
from tests.process.code.service import running_service
from tests.process.code.thaiyyal_engine import thaiyyal
from tests.support.nodes.embedded_node import run_cli
from thaiyyal import ApiError

pytestmark = pytest.mark.shard("code-debugging")

INSPECTED = SCENARIOS | {name: each for name, each in HANDLER_SCENARIOS.items() if "patched" not in name}
"""The patched programs are left out, because they end on other code."""


async def problems_of(client, id):
    """Yield the failures of the debugger, and the refusals of forks that the reference does not explain."""
    events = await client.history(id)
    for event in events:
        await client.at(id, event.seq)
        stack = await client.stack(id, event.seq)
        if stack.problem:
            yield event.seq, stack.problem
    starts = [{"at": event.seq} for event in events]
    starts += [{"from_step": call.step, "path": [call.number]} for call in await client.calls(id)]
    for start in starts:
        try:
            await client.fork(id, dry_run=True, **start)
        except ApiError as error:
            if "cleanup" not in error.detail and "compensation" not in error.detail:
                yield start, error.detail


async def test_the_programs_can_be_inspected_forked_and_replayed(tmp_path, monkeypatch):
    problems = {}
    async with running_service(INSPECTED) as service, thaiyyal(tmp_path) as engine:
        await run_programs(engine, service, timeout_s=40)
        for name, id in engine.ids.items():
            problems[name] = [each async for each in problems_of(engine.client, id)]
            (tmp_path / f"{name}.tnx").write_bytes(await engine.client.debug_bundle(id, values=["*"]))
            (tmp_path / f"{name}-redacted.tnx").write_bytes(await engine.client.debug_bundle(id))
    assert {name: found for name, found in problems.items() if found} == {}
    monkeypatch.chdir(PROGRAMS)
    real = [str(tmp_path / f"{name}.tnx") for name in INSPECTED]
    for arguments in ([*real, "--load", "on_thaiyyal"], map(str, tmp_path.glob("*.tnx"))):
        done = await asyncio.to_thread(run_cli, "debug", "replay", "--json", *arguments)
        verdicts = json.loads(done.stdout)["executions"]
        assert len(verdicts) >= len(INSPECTED)
        assert not [json.dumps(each) for each in verdicts if each["outcome"] != "same"]
