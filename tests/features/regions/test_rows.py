"""Tests drains, the home region and drills in the replicated state."""

from __future__ import annotations

from node.authorization.caller import Caller
from node.coordinator.run import commands as c
from node.coordinator.state.audit.audit_records import record_of
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.feature_levels import LEVEL
from node.features import schema
from node.features.backup.state import PauseAfterRestore
from node.features.regions import state as r
from node.features.regions.rows import (
    DRAINED,
    DRILLS,
    HOME,
    Drill,
    HomeRegion,
    RegionDrain,
    RegionTables,
    drills_kept_max,
)
from node.identity.sites import Site
from tests.transcripts import transcribed
from tests.unit.coordinator.cluster.test_members import HASH, answer, member, token
from tests.unit.coordinator.plans import Machine

ANN = Caller("ann", "default", "admin", "token")


def join(machine: Machine, id: str, site: Site, **more: object) -> None:
    m = member(id, labels=site.labels(), level=LEVEL, **more)
    if machine.state.membership.members:
        machine.do(c.AdmitMember(HASH, m))
    machine.do(
        c.MemberUp(id, m.address, m.api_address, m.role, m.version, m.slots, m.queues, m.labels, LEVEL)
    )


def spread() -> Machine:
    machine = Machine()
    machine.do(token(uses=50))
    join(machine, "eu1", Site("eu"))
    join(machine, "us1", Site("us"))
    join(machine, "ap1", Site("ap", is_witness=True), slots=0)
    machine.do(c.RaiseLevel(LEVEL))
    return machine


def drain(region: str, on: bool = True) -> r.DrainRegion:
    return r.DrainRegion(region, on, "ann")


def drill(region: str, operation: str = "") -> r.StartDrill:
    return r.StartDrill(region, 10.0, "ann", "eu1", ("ap1", "eu1", "us1"), (), operation)


def refused(machine: Machine, command: c.Command) -> str:
    revision = RegionTables(machine.state).drained.changes
    found = answer(machine, command)
    assert isinstance(found, CommandRefused), found
    assert RegionTables(machine.state).drained.changes == revision
    return f"{found.code}: {found.message}"


def test_a_drain_is_idempotent_and_covers_nodes_that_join_later():
    machine = spread()
    assert answer(machine, drain("eu")) == RegionDrain(1000.0, "ann")
    assert answer(machine, r.DrainRegion("eu", True, "bob"), after=5) == RegionDrain(1000.0, "ann")
    join(machine, "eu2", Site("eu"))
    regions = RegionTables(machine.state)
    assert (regions.takes_tasks("eu"), regions.takes_writes("eu"), regions.takes_tasks("us")) == (
        False,
        False,
        True,
    )


def test_undrain_leaves_the_drain_of_a_member_and_works_for_a_region_without_members():
    machine = spread()
    machine.do(c.DrainMember("eu1", True), drain("eu"), drain("ap"), c.RemoveMember("ap1"))
    machine.do(drain("eu", False), drain("ap", False))
    assert not RegionTables(machine.state).drained
    assert machine.state.membership.members["eu1"].draining


def test_the_second_of_two_drains_is_rejected_because_a_witness_cannot_lead():
    machine = spread()
    first, second = machine.do(drain("eu"), drain("us")).answers
    assert isinstance(first, RegionDrain)
    assert second.message == (transcribed("us", "eu"))


def test_the_last_live_region_that_runs_tasks_cannot_be_drained():
    machine = spread()
    machine.do(c.PauseMember("us1", True, "ann", ""))
    assert refused(machine, drain("eu")) == transcribed()
    machine.do(c.PauseMember("us1", False, "ann", ""), c.MemberDown("us1"))
    assert refused(machine, drain("eu")) == transcribed()
    assert refused(machine, drill("us")) == transcribed()


def test_an_unknown_region_the_only_one_and_a_cluster_without_any_are_refused():
    assert refused(spread(), drain("mars")) == transcribed("not_found", "mars", "ap, eu, us")
    assert refused(spread(), drain("", False)).startswith("not_found")
    plain, alone = Machine(), Machine()
    join(plain, "n1", Site())
    join(alone, "n1", Site("eu"))
    for command in (drain("eu"), drill("eu")):
        assert refused(plain, command) == transcribed("--region")
        assert refused(alone, command) == transcribed()


def test_in_a_drill_nothing_is_drained_and_no_drill_leaves_only_drained_regions():
    machine = spread()
    machine.do(drill("ap"))
    assert refused(machine, drain("eu")) == transcribed("ap")
    machine.do(r.StopDrill("ap", "ann"), drain("us"))
    assert refused(machine, drill("eu")) == transcribed("eu")


def test_a_drill_blocks_writes_in_its_region_and_everywhere_while_the_leader_changes():
    machine = spread()
    regions = RegionTables(machine.state)

    def after(command: c.Command) -> tuple[bool, bool, bool]:
        assert isinstance(answer(machine, command), Drill)
        assert regions.takes_tasks("eu")
        return regions.takes_writes("eu"), regions.takes_writes("us"), regions.no_writes_in_flight

    assert after(drill("eu")) == (False, True, False)
    assert refused(machine, r.SetDrillWritePause(1, "ended")) == transcribed()
    assert after(r.SetDrillWritePause(1, "ending")) == (False, False, False)
    assert after(r.SetDrillWritePause(1, "ended")) == (False, False, True)
    assert after(r.IsolateRegion(1)) == (False, False, True)
    assert after(r.RecordFailoverPause(1, 1.5, "us1")) == (False, True, False)
    assert after(r.EndRegionIsolation(1, "completed", "it lasted")) == (False, True, False)
    assert after(r.EndDrill(1, ())) == (True, True, False)


def test_commands_for_a_stopped_drill_change_nothing():
    machine = spread()
    machine.do(drill("eu"), r.StopDrill("eu", "ann"), drill("eu"))
    assert refused(machine, r.IsolateRegion(1)) == transcribed("1")
    machine.do(r.IsolateRegion(2), r.StopDrill("eu", "ann"))
    refused(machine, r.EndRegionIsolation(2, "completed", "it lasted"))
    assert answer(machine, r.StopDrill("eu", "bob")).reason == transcribed("ann")


def test_only_the_last_drills_are_kept():
    machine = spread()
    for _ in range(drills_kept_max + 2):
        machine.do(drill("eu"), r.StopDrill("eu", "ann"))
    assert list(RegionTables(machine.state).drills) == list(range(3, drills_kept_max + 3))


def test_drains_and_drills_are_recorded_in_the_cluster_audit_log():
    machine = spread()
    fx = machine.do(drain("eu"), drain("eu", False), drill("eu"), r.StopDrill("eu", "ann"), by=ANN)
    records = [record_of(row.record) for row in fx.audited]
    assert [(each.action, each.about) for each in records] == [
        ("drainRegion", "on"),
        ("drainRegion", "off"),
        ("drillRegion", "for 10 s"),
        ("endDrill", ""),
    ]
    assert {(each.tenant, each.who, each.target) for each in records} == {("", "ann", "eu")}


def test_the_store_has_all_rows_and_a_backup_none():
    machine, loaded = spread(), schema().state()
    machine.do(drain("ap"), r.SetHome("us"), drill("eu"))
    for table in (DRAINED, HOME, DRILLS):
        assert not table.is_copied
    RegionTables(machine.state).drained.changed = {"ap": None}
    RegionTables(machine.state).drills.changed = {1: None}
    for table in (DRAINED, HOME, DRILLS):
        table.load(loaded, table.take(machine.state)[0])
    regions = RegionTables(loaded)
    assert (regions.home, list(regions.drained), regions.drill.region) == (
        HomeRegion("us", 1000.0),
        ["ap"],
        "eu",
    )


def test_a_cluster_that_is_recovered_from_one_voter_has_no_drain_no_home_and_no_drill():
    machine = spread()
    machine.do(drain("ap"), r.SetHome("us"), drill("eu"), r.SetDrillWritePause(1, "ending"))
    machine.do(PauseAfterRestore())
    regions = RegionTables(machine.state)
    assert (dict(regions.drained), regions.home.region, regions.takes_writes("eu")) == ({}, "", True)
    assert (regions.last_drill.outcome, regions.last_drill.phase) == ("called_off", "ended")
