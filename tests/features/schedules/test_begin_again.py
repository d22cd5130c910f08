"""Schedules of a cluster that goes on from a backup, or from one voter's log."""

from __future__ import annotations

import asyncio

from node.features.backup.state import ResumeAfterRestore
from node.features.triggers.backfills.queries import ListBackfills, PlanBackfill, PutBackfill
from tests.features.schedules.rig import scheduled
from tests.unit.coordinator.dispatch_rig import stays, virtual


@virtual
async def test_what_was_due_since_the_copy_may_have_run_and_is_missed_and_the_next_one_starts(tmp_path):
    async with scheduled(tmp_path) as c:
        await c.put("nightly", when={"cron": "0 2 * * *"}, tell="told")
        await c.put("often", when={"cron": "* * * * *"}, start_within="7d", concurrency={"on_full": "queue"})
        c.jump(86_400.0)
        await c.cluster.coordinator.propose(ResumeAfterRestore())
        await asyncio.sleep(5.0)
        assert await c.log("nightly") == [("missed", "15 02:00", 1)]
        assert await c.log("often") == [("missed", "14 22:14", 1440)]
        assert [told["what"] for told in c.told()] == ["missed"]
        await c.sleep_until("2023-11-16T02:01Z")
        assert (await c.log("nightly"))[1:] == [("started", "16 02:00", 1)]


@virtual
async def test_one_that_is_not_due_yet_starts_as_if_nothing_had_been(tmp_path):
    async with scheduled(tmp_path) as c:
        await c.put(when={"cron": "0 2 * * *"})
        await c.cluster.coordinator.propose(ResumeAfterRestore())
        c.cluster.depose()
        c.cluster.elect("v1")
        await c.sleep_until("2023-11-15T02:01Z")
        assert await c.log() == [("started", "15 02:00", 1)]


@virtual
async def test_backfills_wait_for_somebody_who_knows_how_far_they_came(tmp_path):
    async with scheduled(tmp_path, behave=stays) as c:
        await c.put(when={"cron": "0 2 * * *"})
        plan = await c.ask(PlanBackfill("default", "s", 1_690_000_000.0, 1_699_000_000.0, 1, False))
        await c.ask(PutBackfill("default", "s", "b", plan.backfill))
        await c.cluster.coordinator.propose(ResumeAfterRestore())
        [view] = await c.ask(ListBackfills("default", "s"))
        assert view.backfill.status == "paused"
