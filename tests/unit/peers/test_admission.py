"""Tests which peers a node admits before it learns which nodes were removed while it was down."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest

from node.errors import Unavailable
from node.peers import PeerRpc, TrafficClass
from node.peers.admission import PeerAdmission
from tests.transcripts import transcribed
from tests.unit.peers.rig import ends, mesh
from tests.waiting import until

RAFT, TASK, API = TrafficClass.RAFT, TrafficClass.TASK, TrafficClass.API


class Clock:
    now = 0.0

    def __call__(self) -> float:
        return self.now


def make_admission(clock: Clock, members: frozenset[str] = frozenset({"a", "b"})) -> PeerAdmission:
    return PeerAdmission(members=lambda: members, voters=lambda: {"a"}, clock=clock, patience_s=5.0)


def admitted(shut: PeerAdmission, *peers: str) -> list[tuple[str, str]]:
    return [
        (peer, str(cls)) for peer in peers for cls in TrafficClass if not shut.rejection_reason(peer, cls)
    ]


def test_before_a_leader_is_heard_only_raft_connections_of_voters_are_admitted() -> None:
    clock = Clock()
    restricted = make_admission(clock)
    clock.now = 1000.0  # the log takes long to read
    assert admitted(restricted, "a", "b", "x") == [("a", "raft")]
    restricted.begin()
    clock.now += 4.9
    assert admitted(restricted, "a", "b", "x") == [("a", "raft")]
    assert restricted.rejection_reason("b", TASK) == transcribed()


def test_once_a_leader_is_heard_the_list_of_removed_nodes_decides_alone() -> None:
    restricted = make_admission(Clock())
    restricted.open()
    assert len(admitted(restricted, "a", "b", "x")) == 9


def test_without_a_leader_known_members_are_admitted_and_others_only_for_raft() -> None:
    clock = Clock()
    restricted = make_admission(clock)
    restricted.begin()
    clock.now += 5.0
    assert admitted(restricted, "b", "x") == [("b", "raft"), ("b", "task"), ("b", "api"), ("x", "raft")]


def test_a_node_without_a_member_list_admits_everyone_after_the_timeout() -> None:
    clock = Clock()
    worker = PeerAdmission(members=frozenset, voters=frozenset, clock=clock, patience_s=5.0)
    worker.begin()
    assert admitted(worker, "x") == []
    clock.now += 5.0
    assert len(admitted(worker, "x")) == 3


async def test_inbound_connections_wait_for_admission_and_outbound_ones_do_not() -> None:
    async with ends("a", "b", "c") as (a, b, c):
        restricted = PeerAdmission(members=frozenset, voters=frozenset, clock=Clock())
        a.mesh.use_admission(restricted)
        b.mesh.want("a", TASK)
        c.mesh.want("a", TASK)
        assert await until(lambda: b.status("a").last_error) == transcribed()
        a.mesh.want("c", TASK)
        await until(lambda: a.mesh.is_up("c", TASK))
        assert a.heard == [("up", "c")]
        restricted.open()
        a.mesh.redial_now()
        await until(lambda: a.mesh.is_up("b", TASK))


def test_a_voter_defers_other_connections_until_it_hears_from_raft() -> None:
    clock = Clock()
    known: set[str] = set()
    listed = partial(PeerAdmission, voters=lambda: known, clock=clock, patience_s=5.0)
    voter, standby = [listed(members=lambda: {"a", "b"}, node_id=node_id) for node_id in ("a", "b")]
    worker = listed(members=frozenset, node_id="w")
    assert [each.should_delay_redial(TASK) for each in (voter, standby, worker)] == [True, True, False]
    known.add("a")
    for each in (voter, standby, worker):
        each.begin()
    assert [each.should_delay_redial(TASK) for each in (voter, standby, worker)] == [True, False, False]
    assert not voter.should_delay_redial(RAFT)
    clock.now = 5.0
    assert not voter.should_delay_redial(TASK), "no leader: maybe the log here knows the wrong voters"
    clock.now = 4.0
    voter.open()
    assert not voter.should_delay_redial(TASK)


async def test_a_deferrable_connection_is_dialled_once_until_admission_opens_or_it_is_needed() -> None:
    async with ends("a", "b", "c", "d") as (a, *others):
        restricted = PeerAdmission(members=lambda: {"a"}, voters=frozenset, clock=Clock(), node_id="a")
        a.mesh.use_admission(restricted)
        for each in others[1:]:
            each.mesh.use_admission(PeerAdmission(members=frozenset, voters=frozenset, clock=Clock()))
        for peer in ("b", "c"):
            a.mesh.want(peer, TASK)
        await until(lambda: a.mesh.is_up("b", TASK) and a.status("c").last_error)
        asks = asyncio.create_task(a.mesh.wait_up("d", TASK, timeout_s=5))
        await until(lambda: any(link.peer == "d" and link.dials > 5 for link in a.mesh.links()))
        assert a.status("c").dials == 1
        restricted.open()
        a.mesh.redial_now()
        await until(lambda: a.status("c").dials > 1)
        asks.cancel()


async def test_a_node_with_closed_admission_serves_no_calls_on_its_outbound_connections() -> None:
    caller_mesh, restricted = mesh("a"), mesh("b")
    restricted.use_admission(opened := PeerAdmission(members=frozenset, voters=frozenset, clock=Clock()))
    calls, served = PeerRpc(caller_mesh, link_wait_s=1.0), PeerRpc(restricted)

    async def echo(caller: str, payload: bytes) -> bytes:
        return payload

    served.serve("plan", echo)
    try:
        restricted.set_address("a", f"127.0.0.1:{await caller_mesh.listen('127.0.0.1', 0)}")
        restricted.want("a", API)
        await until(lambda: caller_mesh.is_up("b", API))
        with pytest.raises(Unavailable, check=transcribed("b")):
            await calls.call("b", "plan", b"x", timeout_s=5)
        opened.open()
        assert await calls.call("b", "plan", b"x", timeout_s=5) == b"x"
    finally:
        for each in (calls, served, caller_mesh, restricted):
            await each.close()
