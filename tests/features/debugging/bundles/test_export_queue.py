"""Tests that debug bundle exports queue for one process, and that they need their feature level."""

from __future__ import annotations

import asyncio

import pytest

from node.errors import Conflict, Overloaded
from node.features.debugging.bundles.queries import GetBundle
from node.features.debugging.recordings.process import limits
from node.features.debugging.recordings.process.pool import RecordingJobPool
from tests.features.debugging.bundles.jobs import Bulk
from tests.features.debugging.time_travel.probes import Probe
from tests.support.rigs.approvals_rig import approvals_node, request_as
from tests.support.rigs.classification_rig import step
from tests.support.rigs.language_v2_rig import v2
from tests.transcripts import transcribed
from tests.waiting import until

ADA = "ada admins"
SUM = {"nodes": [step("a", "expression", expression="1 + 2")]}


async def test_exports_leave_a_process_free_for_time_travel_even_if_a_requester_disconnects(
    monkeypatch, tmp_path
):
    async with v2() as bench:
        replays, (a, b) = (
            bench.engine.singleton(RecordingJobPool),
            [(await bench.run(SUM)).id for _ in range(2)],
        )
        began, ends = tmp_path / "began", tmp_path / "ends"
        monkeypatch.setattr(limits, "job_s_max", 100.0)
        monkeypatch.setattr(limits, "turn_s_max", 100.0)
        monkeypatch.setattr(limits, "waiting_max", 3)
        first, *others = [
            asyncio.create_task(replays.run_job(Bulk(a, str(began), str(ends)))) for _ in range(4)
        ]
        await until(began.exists)
        with pytest.raises(Overloaded, check=transcribed()):
            await replays.run_job(Bulk(a, str(began), str(ends)))
        first.cancel()
        await asyncio.wait([first])
        moment = await replays.run_job(Probe(b))
        assert not any(each.done() for each in others)
        ends.touch()
        assert len({*await asyncio.gather(*others), moment.pid}) == 2


async def test_below_its_feature_level_nothing_is_exported_and_no_process_starts():
    async with v2(level=16) as bench:
        with pytest.raises(Conflict, match="17"):
            await GetBundle((await bench.run(SUM)).id, ("*",), False).execute(bench.engine)
        assert bench.engine.singleton(RecordingJobPool).figures()["processes"] == 0


async def test_the_route_checks_the_feature_level_without_querying_an_older_leader(tmp_path):
    async with approvals_node(tmp_path, level=16) as node:
        _, started = await request_as(
            node, ADA, "POST", "/v1/executions", {"workflow": SUM | {"language": 2}}
        )
        status, problem = await request_as(node, ADA, "GET", f"/v1/executions/{started['id']}/bundle")
        assert (status, problem["detail"]) == (409, transcribed("17"))
        assert (await request_as(node, ADA, "GET", f"/v1/executions/{'0' * 26}/bundle"))[0] == 404
