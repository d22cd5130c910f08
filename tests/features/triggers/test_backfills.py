"""Tests backfills that are blocked or whose runs fail."""

from __future__ import annotations

import asyncio
import logging

import pytest
from msgspec.structs import replace

from node.authorization.caller import Caller, acting_as
from node.errors import RequestInvalid
from node.features.triggers.backfills.queries import ChangeBackfill, PlanBackfill, PutBackfill
from node.features.triggers.queries import PauseSchedule
from node.features.triggers.rows import BACKFILLS
from node.features.triggers.run_lifecycle import SCHEDULES
from node.features.triggers.run_requests import render_inputs
from node.language import codec
from tests.features.triggers.rig import scheduled
from tests.transcripts import transcribed
from tests.unit.coordinator.dispatch_rig import stay_running, virtual
from tests.unit.coordinator.plans import failed


@virtual
@pytest.mark.parametrize("why", ["its workflow is gone", "only a newer version can read it"])
async def test_a_blocked_backfill_is_retried_periodically_and_logs_the_reason_once(tmp_path, caplog, why):
    async with scheduled(tmp_path) as c:
        await c.put(when={"cron": "0 2 * * *"})
        leader, key = c.cluster.coordinator, ("default", "s")
        rows = SCHEDULES.of(leader.state)
        schedule = rows[key]
        plan = await c.ask(PlanBackfill("default", "s", 1_698_800_000.0, 1_699_000_000.0, 1, False))
        if why == "its workflow is gone":
            await leader.workflows.delete("work", force=True)
        else:
            rows[key] = replace(schedule, definition=b'{"workflow":"work","when":{"moon":"full"}}')
        with caplog.at_level(logging.WARNING):
            await c.ask(PutBackfill("default", "s", "b", plan.backfill))
            await asyncio.sleep(8.0)
        assert len([each for each in caplog.records if "backfill" in each.message]) == 1
        rows[key] = schedule
        await c.ask(PauseSchedule(*key, True))
        await leader.workflows.register(workflow_id="work", payload=b"work")
        await c.ask(PauseSchedule(*key, False))
        await asyncio.sleep(8.0)
        assert [line.what for line in await c.lines()] == ["started"] * plan.backfill.planned


@virtual
async def test_failed_backfill_runs_do_not_count_as_failures_of_the_schedule(tmp_path):
    async with scheduled(tmp_path, behave=lambda task: failed("the data is gone")) as c:
        await c.put(when={"cron": "0 2 * * *"}, pause_after=2)
        plan = await c.ask(PlanBackfill("default", "s", 1_699_000_000.0, 1_699_600_000.0, 1, False))
        assert plan.backfill.planned > 3
        await c.ask(PutBackfill("default", "s", "b", plan.backfill))
        await asyncio.sleep(10.0)
        assert {line.status for line in await c.lines()} == {"failed"}
        view = await c.view()
        assert (view.failures, view.paused) == (0, None)


@virtual
async def test_the_leader_tracks_only_running_backfills(tmp_path):
    async with scheduled(tmp_path, behave=stay_running) as c:
        await c.put(when={"cron": "0 2 * * *"})
        rows = BACKFILLS.of(c.cluster.coordinator.state)
        plan = await c.ask(PlanBackfill("default", "s", 1_690_000_000.0, 1_699_000_000.0, 1, False))
        for id in ("b1", "b2", "b3"):
            await c.ask(PutBackfill("default", "s", id, plan.backfill))
        await c.ask(ChangeBackfill("default", "s", "b1", "cancelled"))
        await c.ask(ChangeBackfill("default", "s", "b2", "paused"))
        assert list(rows.running) == [("default", "s", "b3")]
        rows.check_invariants()
        await c.ask(ChangeBackfill("default", "s", "b2", "running"))
        await c.delete()
        assert not rows.running


@virtual
async def test_the_requester_of_a_backfill_is_the_initiator_of_its_runs(tmp_path):
    async with scheduled(tmp_path, behave=stay_running) as c:
        await c.put(when={"cron": "0 2 * * *"})
        with acting_as(Caller("local:ann", "default", "operator", "local")):
            plan = await c.ask(PlanBackfill("default", "s", 1_698_800_000.0, 1_699_000_000.0, 1, False))
            await c.ask(PutBackfill("default", "s", "b", plan.backfill))
        await asyncio.sleep(2.0)
        begun = [(x.started_by, x.by_admin) for x in c.cluster.coordinator.state.executions.values()]
        assert set(begun) == {(("local:ann",), True)}, "what she may do is not kept: perhaps everything"


def test_unreadable_inputs_are_rejected_without_crashing_the_node():
    with pytest.raises(RequestInvalid, check=transcribed()):
        render_inputs(codec.encode({"at": "{{ moonrise(schedule.time) }}"}), {})
