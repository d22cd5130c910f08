"""Whom a node lets in before it knows who was removed while it was off."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest

from node.errors import Unavailable
from node.peers import PeerRpc, TrafficClass
from node.peers.admission import PeerAdmission
from tests.transcripts import transcribed
from tests.unit.links.rig import ends, mesh
from tests.waiting import until

RAFT, TASK, API = TrafficClass.RAFT, TrafficClass.TASK, TrafficClass.API


class Clock:
    now = 0.0

    def __call__(self) -> float:
        return self.now


def door(clock: Clock, members: frozenset[str] = frozenset({"a", "b"})) -> PeerAdmission:
    return PeerAdmission(members=lambda: members, voters=lambda: {"a"}, clock=clock, patience_s=5.0)


def lets_in(shut: PeerAdmission, *peers: str) -> list[tuple[str, str]]:
    return [
        (peer, str(cls)) for peer in peers for cls in TrafficClass if not shut.rejection_reason(peer, cls)
    ]


def test_before_a_leader_is_heard_only_voters_get_in_and_only_for_the_log() -> None:
    clock = Clock()
    shut = door(clock)
    clock.now = 1000.0  # the log takes long to read
    assert lets_in(shut, "a", "b", "x") == [("a", "raft")]
    shut.begin()
    clock.now += 4.9
    assert lets_in(shut, "a", "b", "x") == [("a", "raft")]
    assert shut.rejection_reason("b", TASK) == transcribed()


def test_once_a_leader_is_heard_the_list_of_removed_nodes_decides_alone() -> None:
    shut = door(Clock())
    shut.open()
    assert len(lets_in(shut, "a", "b", "x")) == 9


def test_without_any_leader_the_own_list_counts_and_new_voters_bring_the_log() -> None:
    clock = Clock()
    shut = door(clock)
    shut.begin()
    clock.now += 5.0
    assert lets_in(shut, "b", "x") == [("b", "raft"), ("b", "task"), ("b", "api"), ("x", "raft")]


def test_a_node_without_a_list_lets_others_in_when_it_could_reach_nobody() -> None:
    clock = Clock()
    worker = PeerAdmission(members=frozenset, voters=frozenset, clock=clock, patience_s=5.0)
    worker.begin()
    assert lets_in(worker, "x") == []
    clock.now += 5.0
    assert len(lets_in(worker, "x")) == 3


async def test_links_that_were_kept_out_come_up_when_the_door_opens_and_own_ones_do_at_once() -> None:
    async with ends("a", "b", "c") as (a, b, c):
        shut = PeerAdmission(members=frozenset, voters=frozenset, clock=Clock())
        a.mesh.use_admission(shut)
        b.mesh.want("a", TASK)
        c.mesh.want("a", TASK)
        assert await until(lambda: b.status("a").last_error) == transcribed()
        a.mesh.want("c", TASK)
        await until(lambda: a.mesh.is_up("c", TASK))
        assert a.heard == [("up", "c")]
        shut.open()
        a.mesh.redial_now()
        await until(lambda: a.mesh.is_up("b", TASK))


def test_a_voter_hears_from_its_log_and_needs_no_other_link_before() -> None:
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


async def test_a_link_that_can_wait_is_tried_once_until_the_door_opens_or_somebody_asks_for_it() -> None:
    async with ends("a", "b", "c", "d") as (a, *others):
        shut = PeerAdmission(members=lambda: {"a"}, voters=frozenset, clock=Clock(), node_id="a")
        a.mesh.use_admission(shut)
        for each in others[1:]:
            each.mesh.use_admission(PeerAdmission(members=frozenset, voters=frozenset, clock=Clock()))
        for peer in ("b", "c"):
            a.mesh.want(peer, TASK)
        await until(lambda: a.mesh.is_up("b", TASK) and a.status("c").last_error)
        asks = asyncio.create_task(a.mesh.wait_up("d", TASK, timeout_s=5))
        await until(lambda: any(link.peer == "d" and link.dials > 5 for link in a.mesh.links()))
        assert a.status("c").dials == 1
        shut.open()
        a.mesh.redial_now()
        await until(lambda: a.status("c").dials > 1)
        asks.cancel()


async def test_over_a_link_that_it_has_dialled_a_shut_node_answers_no_questions() -> None:
    asker, shut = mesh("a"), mesh("b")
    shut.use_admission(opened := PeerAdmission(members=frozenset, voters=frozenset, clock=Clock()))
    calls, served = PeerRpc(asker, link_wait_s=1.0), PeerRpc(shut)

    async def echo(caller: str, payload: bytes) -> bytes:
        return payload

    served.serve("plan", echo)
    try:
        shut.set_address("a", f"127.0.0.1:{await asker.listen('127.0.0.1', 0)}")
        shut.want("a", API)
        await until(lambda: asker.is_up("b", API))
        with pytest.raises(Unavailable, check=transcribed("b")):
            await calls.call("b", "plan", b"x", timeout_s=5)
        opened.open()
        assert await calls.call("b", "plan", b"x", timeout_s=5) == b"x"
    finally:
        for each in (calls, served, asker, shut):
            await each.close()
