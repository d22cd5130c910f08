"""Tests voter and leader placement with five nodes in three regions, using real Raft logs and coordinators."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from node.cluster.rpc.leader_client import LeaderClient
from node.errors import Conflict
from node.features.regions.autopilot.report_calls import fetch_report
from node.features.regions.rows import RegionTables
from node.identity.sites import Site
from tests.support.rigs.cluster_rig import AUTOPILOT, Rig
from tests.transcripts import transcribed
from tests.waiting import until

SITES = {
    "us1": Site("us", home="eu"),
    "us2": Site("us"),
    "eu1": Site("eu"),
    "eu2": Site("eu"),
    "ap1": Site("ap", is_witness=True),
}


async def test_voters_are_placed_the_leader_moves_home_and_the_witness_never_stays_leader(
    tmp_path: Path,
) -> None:
    rig = Rig(tmp_path, replace(AUTOPILOT, settle_s=0.2, replace_after_s=60.0))
    rig.sites = SITES
    try:
        founder = await rig.found("us1")
        await until(lambda: founder.coordinator.state.level == rig.feature_level)
        for name in ("us2", "ap1", "eu1", "eu2"):
            await rig.join(name, slots=0 if SITES[name].is_witness else 2)
        await rig.until_voters(*SITES)
        await until(lambda: rig.nodes["eu1"].leads or rig.nodes["eu2"].leads)
        await until(lambda: RegionTables(founder.coordinator.state).home.region == "eu")
        asked = rig.nodes["us2"].control
        leader_client = LeaderClient(rig.nodes["us2"].calls, rig.nodes["us2"].watch)

        async def surviving_outlook():
            outlook = await fetch_report(leader_client, 0.3)
            return outlook and outlook.survives and outlook

        outlook = await until(surviving_outlook, every_s=0.01)
        assert (outlook.home, outlook.home_reason, outlook.missing) == ("eu", transcribed("--home"), [])
        assert (await asked.view()).voters_wanted == 5

        with pytest.raises(Conflict, check=transcribed("ap1")):
            await asked.transfer_leadership("ap1")
        with pytest.raises(Conflict, check=transcribed("us1", "eu")):
            await asked.remove("us1", force=False)
        assert (await asked.drain("us1", on=True, give_up_vote=True, has_consent=True)).detail == transcribed(
            "--region ap --role"
        )

        leader, witness = await rig.leader(), rig.nodes["ap1"].raft
        assert "ap1" not in leader.control._observer.successors(leader.control.membership.observe_now())
        elected = witness.status().elections_won_total
        await leader.raft.transfer_leadership("ap1")
        await until(lambda: witness.status().elections_won_total > elected and not witness.is_leader)
        assert (await rig.leader()).name != "ap1"
    finally:
        await rig.close()
