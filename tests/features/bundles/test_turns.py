"""Exports take turns at one process, and need their feature level."""

from __future__ import annotations

import asyncio

import pytest

from node.coordinator.replay.process import limits
from node.errors import Conflict, Overloaded
from node.features.debugging.bundles.queries import GetBundle
from tests.decisions_rig import ask, deciding
from tests.features.bundles.jobs import Bulk
from tests.features.moments.probes import Probe
from tests.level2_rig import level2
from tests.marks_rig import step
from tests.transcripts import transcribed
from tests.waiting import until

ADA = "ada admins"
SUM = {"nodes": [step("a", "expression", expression="1 + 2")]}


async def test_exports_leave_a_process_to_moments_also_when_who_asked_for_one_has_gone(monkeypatch, tmp_path):
    async with level2() as bench:
        replays, (a, b) = bench.engine.replays, [(await bench.run(SUM)).id for _ in range(2)]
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
    async with level2(level=16) as bench:
        with pytest.raises(Conflict, match="17"):
            await GetBundle((await bench.run(SUM)).id, ("*",), False).execute(bench.engine)
        assert bench.engine.replays.figures()["processes"] == 0


async def test_the_route_says_so_without_asking_a_leader_that_may_not_know_the_question(tmp_path):
    async with deciding(tmp_path, level=16) as node:
        _, started = await ask(node, ADA, "POST", "/v1/executions", {"workflow": SUM | {"language": 2}})
        status, problem = await ask(node, ADA, "GET", f"/v1/executions/{started['id']}/bundle")
        assert (status, problem["detail"]) == (409, transcribed("17"))
        assert (await ask(node, ADA, "GET", f"/v1/executions/{'0' * 26}/bundle"))[0] == 404
