"""Tests which replica serves a read, when a node counts as cut off, and which region it then offers."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Iterable
from pathlib import Path
from typing import Any

import pytest

from node.api.ids import new_execution_id
from node.api.shared.queries import ListExecutions
from node.authorization.caller import Caller, acting_as
from node.cluster.leader_watch import LeaderWatch
from node.cluster.read_context import RegionalRequest, current_regional_request
from node.coordinator.engine import ExecutionView, StartRequest
from node.errors import NotFound, OutcomeUnknown, Unavailable
from node.features.executions.control.queries import CancelExecution
from node.features.regions.local_reads import wire
from node.features.regions.local_reads.topology import CutOffSettings, RegionTopology
from node.peers.settings import TrafficClass
from tests.features.regions.region_local_rig import RegionLocalRig, RegionNode, neighbour, spread
from tests.transcripts import transcribed
from tests.unit.coordinator.rig import FakeWorkers
from tests.waiting import until

ONE_STEP = json.dumps(
    {"language": 2, "nodes": [{"id": "a", "type": "expression", "data": {"expression": "1"}}], "edges": []}
).encode()


@pytest.fixture
async def rig(tmp_path: Path) -> AsyncIterator[RegionLocalRig]:
    async with spread(tmp_path, ("a1", "b1", "w1"), ("b2", "w2")) as made:
        yield made


async def start(at: RegionNode) -> str:
    [view] = await at.engine.start([StartRequest(execution_id=new_execution_id(), workflow=ONE_STEP)])
    assert isinstance(view, ExecutionView), view
    return view.id


async def read[T](reading: Awaitable[T]) -> tuple[T, bool]:
    """Return the result of a read, and whether a replica served it."""
    before = current_regional_request.set(visit := RegionalRequest(allows_local_read=True))
    try:
        return await reading, visit.freshness is not None
    finally:
        current_regional_request.reset(before)


async def status_at(node: RegionNode, id: str, **how: Any) -> tuple[str, bool]:
    view, allows_local_read = await read(node.engine.get(id, **how))
    return view.status, allows_local_read


async def test_a_worker_reads_at_a_voter_of_its_region_but_not_at_a_witness(rig: RegionLocalRig) -> None:
    id = await start(rig["a1"])
    await rig.caught_up()
    assert [(await status_at(rig[name], id))[1] for name in ("a1", "b1", "b2", "w1", "w2")] == [
        *[True] * 4,
        False,
    ]
    assert {(by, at) for by, at, method in rig.answered if method == wire.READ and by != at} == {("b2", "b1")}


async def test_a_replica_that_lacks_an_earlier_write_is_not_trusted(
    rig: RegionLocalRig,
) -> None:
    old = await start(rig["a1"])
    await rig.caught_up()
    assert await status_at(rig["b2"], old) == ("queued", True)
    rig.starve("b1")
    await rig["b2"].engine.call_leader(CancelExecution(old))
    assert await status_at(rig["b2"], old) == ("cancelled", False)
    assert await status_at(rig["b1"], await start(rig["a1"])) == ("queued", False)
    with pytest.raises(NotFound):
        await status_at(rig["b1"], "no-such")


async def test_waiting_readers_also_leave_a_lagging_replica(rig: RegionLocalRig) -> None:
    id = await start(rig["a1"])
    await rig.caught_up()

    async def events() -> list[str]:
        return [event.type async for event in rig["b2"].engine.events(id)]

    waiting = asyncio.gather(status_at(rig["b1"], id, wait_s=20), read(events()))
    replica = rig["b1"].node.coordinator
    assert replica is not None
    await until(lambda: bool(replica.waiters._watchers and replica.waiters._followers))
    rig.starve("b1")
    await rig["a1"].engine.call_leader(CancelExecution(id))
    status, (seen, _) = await waiting
    assert status == ("cancelled", False)
    assert (seen[-1], len(seen)) == ("execution_cancelled", len(set(seen)))
    page, allows_local_read = await read(rig["b1"].engine.call_leader(ListExecutions()))
    assert (page.items[0].status, allows_local_read) == ("cancelled", False)


async def test_a_replica_shows_a_step_as_running_that_the_leader_has_handed_out(rig: RegionLocalRig) -> None:
    leader = rig["a1"].node.coordinator
    assert leader is not None
    workers = FakeWorkers(leader, lambda task: None)
    leader.leader.roster.attach("w1", workers, capacity=1)
    id = await start(rig["b2"])
    await until(lambda: bool(workers.running))
    view, allows_local_read = await read(rig["b2"].engine.get(id, steps=True))
    assert (view.status, [step.status for step in view.steps or ()], allows_local_read) == (
        "running",
        ["running"],
        True,
    )


async def test_a_region_that_is_cut_off_reads_but_not_what_it_knows_to_have_changed(
    rig: RegionLocalRig,
) -> None:
    changed, other = await start(rig["a1"]), await start(rig["a1"])
    await rig.caught_up()
    rig.starve("b1")
    await rig["b2"].engine.call_leader(CancelExecution(changed))
    rig.cut("b")
    assert await status_at(rig["b2"], other) == ("queued", True)
    with pytest.raises(Unavailable, check=transcribed()):
        await status_at(rig["b2"], changed)
    with pytest.raises(Unavailable, check=transcribed()):
        await status_at(rig["b2"], other, wait_s=20)
    with pytest.raises(Unavailable, check=transcribed()):
        await status_at(rig["b1"], await start(rig["a1"]))
    with pytest.raises(Unavailable, match="can reach 1 of 3 voters"):
        await read(rig["b1"].engine.call_leader(CancelExecution(other)))


async def test_a_cut_off_region_with_old_access_data_serves_only_the_nodes_own_user(
    rig: RegionLocalRig,
) -> None:
    id = await start(rig["a1"])
    await rig.caught_up()
    rig.cut("b")
    rig["b1"].node.watch.has_current_access_data = lambda: False
    assert not await rig["b2"].vicinity.reads.can_answer()
    with acting_as(Caller("jwt:ann", "default", "admin", "jwt")), pytest.raises(Unavailable):
        await status_at(rig["b2"], id)
    with acting_as(Caller("local:me", "default", "admin", "local")):
        assert await status_at(rig["b2"], id) == ("queued", True)


class NodeView:
    """The view that node a1 has of a 2-2-1 cluster."""

    def __init__(self, *, votes: bool = True, region: str = "a") -> None:
        self.up = {"a2", "b1", "b2", "w1"}
        self.unconfirmed_s = 0.0
        self.watch = LeaderWatch()
        settings = CutOffSettings(look_s=0.001)
        self.vicinity = vicinity = RegionTopology(
            node_id="a1", region=region, watch=self.watch, mesh=self, distances=self, settings=settings
        )
        vicinity._started_at -= 60.0
        vicinity.unconfirmed_s = lambda: self.unconfirmed_s
        vicinity.voters = lambda: frozenset({"a1", "a2", "b1", "b2", "w1"} if votes else ())

    def hear(self, *names: str, **how: Any) -> NodeView:
        for name in names or sorted(self.up):
            self.vicinity.on_peer_changed(neighbour(name, **how))
        return self

    def is_up(self, peer: str, cls: TrafficClass) -> bool:
        return peer in self.up

    def to_member(self, node_id: str) -> None:
        return None

    def nearest_first(self, node_ids: Iterable[str]) -> list[str]:
        return list(node_ids)


async def test_with_one_region_there_is_no_vicinity() -> None:
    seen = NodeView().hear("a2")
    assert seen.watch.vicinity is None
    assert seen.hear("b1").hear("b1", state="dead").watch.vicinity is seen.vicinity
    assert seen.hear("b1", state="left").watch.vicinity is None


@pytest.mark.parametrize("votes", [True, False])
@pytest.mark.parametrize(
    ("up", "unconfirmed_s", "is_cut_off"),
    [
        ("a2 w1", 4.0, False),  # the leader's region is lost, and the others elect
        ("a2", 1.0, False),
        ("a2", 3.0, True),
        ("a2 w1", 8.0, True),  # only the witness can reach the leader
        ("a2 b1 b2 w1", 8.0, False),  # the leader is reachable, so its response decides
    ],
)
async def test_an_election_does_not_count_as_being_cut_off(
    votes: bool, up: str, unconfirmed_s: float, is_cut_off: bool
) -> None:
    seen = NodeView(votes=votes).hear()
    seen.watch.set("b1", 1)
    seen.up, seen.unconfirmed_s = set(up.split()), unconfirmed_s
    assert bool(seen.vicinity.cut_off()) == is_cut_off


async def test_at_a_partition_sent_requests_are_in_doubt_and_unsent_ones_are_not() -> None:
    seen = NodeView().hear()
    sent = asyncio.create_task(seen.vicinity.unless_cut_off(asyncio.Event().wait()))
    unsent = asyncio.create_task(seen.vicinity.wait_leader(60.0))
    await asyncio.sleep(0)
    seen.up, seen.unconfirmed_s = {"a2"}, 3.0
    ends = await asyncio.gather(sent, unsent, return_exceptions=True)
    assert [type(end) for end in ends] == [OutcomeUnknown, Unavailable]
    await until(lambda: seen.vicinity._timer is None)


async def test_the_offered_region_is_the_leaders_and_never_a_witness_or_one_that_was_down() -> None:
    seen = NodeView().hear("a2", "b1", "b2", "c1", "w1")
    assert seen.vicinity.failover_region() == ("b", ["https://b1:7410", "https://b2:7410"])
    seen.hear("b1", "b2", state="dead")
    assert seen.vicinity.failover_region() == ("c", ["https://c1:7410"])
    seen.hear("b1", "b2").watch.set("c1", 1)
    seen.unconfirmed_s = 60.0
    assert seen.hear("b1", "b2", "c1", state="dead").vicinity.failover_region() == ("c", ["https://c1:7410"])
    assert NodeView().hear("a2", "w1", "b/../x").vicinity.failover_region() is None
