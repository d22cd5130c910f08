"""Drills from the request to the report, in virtual time (drill_rig.py)."""

from __future__ import annotations

import asyncio
import math
import os
import re

import pytest

from node.errors import Conflict, NotFound, RequestInvalid
from node.features.regions.drills.phases import hold_s_max, prepare_s_max
from node.features.regions.drills.protocol import LEASE_S
from node.features.regions.queries import (
    DrainRegionMutation,
    StartDrillMutation,
    StopDrillMutation,
    region_operations,
)
from node.features.regions.rows import RegionTables
from tests.features.regions.drill_rig import PLANS, SITES, drill_cluster
from tests.transcripts import transcribed
from tests.unit.coordinator.dispatch_rig import virtual
from tests.unit.coordinator.plans import done

pytestmark = pytest.mark.shard("regions")

EU = {"eu1", "eu2", "euw"}


def detail(world) -> str:
    return region_operations(world.coordinator).drills[0].detail


@virtual
async def test_the_leaders_region_falls_silent_and_returns_and_no_write_is_in_doubt(tmp_path):
    async with drill_cluster(tmp_path) as world, world.paying():
        world.election_s = 6.0  # longer than any lease
        await world.drill("eu", 20)
        await world.when(lambda: world.row.took_over)
        assert world.silent == EU
        assert not RegionTables(world.coordinator.state).blocks_writes
        drill = await world.report()
        assert (drill.outcome, drill.took_over_region, drill.not_as_before) == ("completed", "us", ())
        assert drill.pause_s == pytest.approx(6.0, abs=0.3)
        assert drill.returned_at - drill.silent_at == pytest.approx(20, abs=0.3)
        assert (world.leader, world.silent) == ("eu1", set())
        assert re.sub(r"\bus\d", "<node>", detail(world)) == transcribed("us")


@virtual
async def test_a_drill_of_a_follower_region_pauses_nothing_elsewhere_and_repeats_reads(tmp_path):
    async with drill_cluster(tmp_path) as world, world.paying():
        await world.start("read")
        await world.drill("us")
        drill = await world.report()
        assert (drill.outcome, drill.pause_s, drill.took_over, drill.held_at) == ("completed", 0.0, "", 0.0)
        assert (drill.tasks_repeated, world.term) == (1, 1)


@virtual
async def test_a_silent_node_starts_no_prefetched_task(tmp_path):
    async with drill_cluster(tmp_path) as world:
        id = await world.start("read")
        await world.until(lambda: world.where(id))
        pool = world.all()[world.where(id)[0]].pool
        pool.unbegun = set(pool.frames)
        await world.drill("us")
        await world.when(lambda: world.silent == {"us1", "us2"})
        await world.start("read")
        await asyncio.sleep(5)
        assert not world.starts()


@pytest.mark.parametrize(("region", "patience_s"), [("us", prepare_s_max), ("eu", hold_s_max)])
@virtual
async def test_a_write_that_does_not_end_cancels_the_drill_and_is_named(tmp_path, region, patience_s):
    async with drill_cluster(tmp_path) as world:
        id = await world.start("long")
        await world.drill(region)
        await asyncio.sleep(2)
        assert re.sub(r"\bus\d", "<node>", detail(world)) == transcribed("s0", id, "<node>")
        drill = await world.report()
        assert (drill.outcome, drill.silent_at) == ("called_off", None)
        assert re.sub(r"\bus\d", "<node>", drill.reason) == transcribed("s0", id)
        assert drill.ended_at - drill.asked_at == pytest.approx(patience_s, abs=1)
        assert not any(hush.times for hush in world.hushes.values())
        assert (await world.ended(await world.start("eu"))).status == "completed"


@virtual
async def test_a_drill_waits_for_running_writes_and_the_leaders_own_sends(tmp_path):
    async with drill_cluster(tmp_path) as world:
        id, world.sends = await world.start("long"), "the audit stream siem"
        await world.drill("eu")
        await asyncio.sleep(5)
        pool = world.all()[world.where(id)[0]].pool
        pool.finish(next(iter(pool.frames)), done(PLANS["long"], 0))
        await asyncio.sleep(5)
        assert detail(world) == transcribed("siem")
        world.sends = ""
        assert (await world.report()).outcome == "completed"


@pytest.mark.parametrize("region", ["eu", "us"])
@virtual
async def test_a_drill_ends_early_when_a_voter_elsewhere_dies_and_quorum_is_lost(tmp_path, region):
    async with drill_cluster(tmp_path) as world:
        await world.drill(region, 600)
        await world.when(lambda: world.row.tasks_repeated is not None)
        world.kill("ap1")
        await world.when(lambda: not world.silent, within_s=1.0)
        drill = await world.report()
        assert (drill.outcome, drill.reason) == ("ended_early", transcribed("ap1", "ap"))


@virtual
async def test_silent_nodes_resume_automatically_and_for_good_when_the_leader_dies(tmp_path):
    async with drill_cluster(tmp_path) as world:
        await world.drill("us", 600)
        await world.when(lambda: world.row.tasks_repeated is not None)
        world.kill("eu1")
        await world.when(lambda: not world.silent, within_s=LEASE_S + 0.2)
        world.revive("eu1")
        drill = await world.report()
        assert (drill.outcome, drill.not_as_before, world.leader) == ("ended_early", (), "eu1")
        assert [world.hushes[id].times for id in ("us1", "us2")] == [1, 1]


@virtual
async def test_a_late_leader_does_not_report_an_interrupted_drill_as_completed(tmp_path):
    async with drill_cluster(tmp_path) as world:
        await world.drill("us")
        await world.when(lambda: world.row.tasks_repeated is not None)
        world.election_s = math.inf
        world.depose()
        await asyncio.sleep(12)
        world.elect("eu1")
        drill = await world.report()
        assert drill.outcome == "ended_early"
        assert drill.reason == transcribed("us1, us2")


@virtual
async def test_writes_are_not_paused_for_a_former_leader_that_has_not_caught_up(tmp_path):
    async with drill_cluster(tmp_path) as world:
        await world.drill("eu")
        await world.when(lambda: world.row.took_over)
        world.behind = {"eu1"}
        drill = await world.report()
        assert drill.held_at < drill.silent_at
        assert [each.replace(world.leader, "<leader>") for each in drill.not_as_before] == [
            transcribed("<leader>", "eu1")
        ]


@virtual
async def test_a_node_that_restarts_falls_silent_again_and_one_that_stays_down_is_named(tmp_path):
    async with drill_cluster(tmp_path) as world:
        await world.drill("eu", 30)
        await world.when(lambda: world.row.took_over)
        world.kill("eu2")
        world.kill("euw")
        await asyncio.sleep(3)
        world.revive("eu2")
        await world.when(lambda: "eu2" in world.silent, within_s=1.5)
        drill = await world.report()
        assert (drill.outcome, drill.not_as_before, world.leader) == (
            "completed",
            (transcribed("euw"),),
            "eu1",
        )


@virtual
async def test_an_unresponsive_node_cancels_the_drill_or_ends_it_early(tmp_path):
    async with drill_cluster(tmp_path) as world:
        world.hard_of_hearing = {"us2"}
        await world.drill("us")
        assert (await world.report()).reason == transcribed("60 s", "us2")
        world.hard_of_hearing = set()
        await world.drill("us", 600)
        await world.until(lambda: world.row.phase == "silent")
        world.hard_of_hearing = {"us2"}
        await world.when(lambda: world.row.phase == "returning")
        world.hard_of_hearing = set()
        drill = await world.report()
        assert (drill.outcome, drill.reason, world.silent) == (
            "ended_early",
            transcribed("us2"),
            set(),
        )


@virtual
async def test_two_hanging_messages_do_not_end_the_drill(tmp_path):
    async with drill_cluster(tmp_path) as world:
        await world.drill("us", 20)
        await world.when(lambda: world.row.tasks_repeated is not None)
        world.hanging = ["us1", "us1"]
        assert ((await world.report()).outcome, world.hanging) == ("completed", [])


@virtual
async def test_a_drill_can_be_stopped_in_any_phase_and_stopping_is_idempotent(tmp_path):
    async with drill_cluster(tmp_path) as world, world.paying():
        await world.drill("eu", 600)
        await world.when(lambda: world.row.writes == "ending")
        assert (await StopDrillMutation("eu").execute(world.coordinator, False)).phase == "ended"
        assert (await StopDrillMutation("eu").execute(world.coordinator, True)).outcome == "stopped"
        with pytest.raises(NotFound, check=transcribed("eu")):
            await StopDrillMutation("eu").execute(world.coordinator, False)
        await world.drill("eu", 600)
        await world.when(lambda: world.row.took_over)
        await StopDrillMutation("eu").execute(world.coordinator, False)
        drill = await world.report()
        assert (drill.number, drill.outcome, drill.not_as_before, world.leader) == (2, "stopped", (), "eu1")


@virtual
async def test_an_invalid_drill_is_rejected_immediately_with_the_reason(tmp_path):
    async with drill_cluster(tmp_path) as world:
        for for_s in (9.9, 3601, -1, math.nan, math.inf):
            with pytest.raises(RequestInvalid, check=transcribed("10 s", "60 min")):
                await world.drill("eu", for_s)
        with pytest.raises(NotFound, check=transcribed("mars", "ap, eu, us")):
            await world.drill("mars")
        world.kill("us2")
        with pytest.raises(Conflict, check=transcribed("2", "5", "3", "us2")):
            await world.drill("eu")
        first = await StartDrillMutation("ap", 10, "once").execute(world.coordinator, False)
        assert (
            await StartDrillMutation("ap", 10, "once").execute(world.coordinator, True)
        ).number == first.number
        with pytest.raises(Conflict, check=transcribed("ap")):
            await world.drill("us")
        assert (await world.report()).outcome == "completed", "a voter that was missing before is no news"


@virtual
async def test_a_drain_reports_its_progress(tmp_path):
    async with drill_cluster(tmp_path) as world:
        id = await world.start("long")
        await world.until(lambda: world.where(id))
        await DrainRegionMutation("us").execute(world.coordinator, False)
        waiting = await world.start("read")
        drain = await DrainRegionMutation("us").execute(world.coordinator, False)
        assert (drain.drained, drain.leads, drain.tasks_left, drain.steps_waiting) == (False, False, 1, 1)
        assert drain.detail == transcribed(1)
        pool = world.all()[world.where(id)[0]].pool
        pool.finish(next(iter(pool.frames)), done(PLANS["long"], 0))
        await world.ended(id)
        assert region_operations(world.coordinator).drains[0].drained
        await DrainRegionMutation("us", False).execute(world.coordinator, False)
        await world.until(lambda: world.where(waiting))
        drain = await DrainRegionMutation("eu").execute(world.coordinator, False)
        assert (drain.drained, drain.leads) == (False, True)


@pytest.mark.parametrize("seed", range(180 if os.environ.get("THAIYYAL_SOAK") else 6))
@virtual
async def test_after_any_node_failure_the_drill_ends_with_a_reason_and_all_nodes_resume(tmp_path, seed):
    async with drill_cluster(tmp_path, seed) as world:
        rng = world.rng
        world.election_s = rng.uniform(1.0, 4.0)
        await world.start("write")
        await world.drill(rng.choice(["eu", "eu", "us", "ap"]))
        phase = ["preparing", "silent", "returning"][seed % 3]
        await world.when(lambda: world.row.phase in (phase, "ended"))
        await asyncio.sleep(rng.choice([0.0, rng.uniform(0, 0.3), rng.uniform(0, 5)]))
        victim = (seed % 6 < 3 and world.leader) or rng.choice(list(SITES))
        world.kill(victim)
        await asyncio.sleep(rng.uniform(0.1, 12))
        world.revive(victim)
        drill = await world.report()
        assert drill.outcome
        assert drill.reason
        await asyncio.sleep(LEASE_S)
        assert not world.silent
        assert not [id for id, hush in world.hushes.items() if hush.times > 1 + (id == victim)]
        assert (await world.ended(await world.start("eu"))).status == "completed"
