"""Tests round-trip times to members and regions, the latency matrix, and the commit latency."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import msgspec
import pytest

from gossip import NodeMeta
from node.cluster.membership.discovery import DiscoveredPeer
from node.errors import Unavailable
from node.features.regions.latency import FRESH_S, UNMEASURED_S, LatencyTracker
from node.identity.sites import Site
from tests.unit.coordinator.dispatch_rig import virtual

TRIPS_S = {"ab": 0.08, "ac": 0.15, "bc": 0.2, "ad": 0.03, "bd": 0.1, "cd": 0.17}
VOTERS = ("a1", "a2", "b1", "b2", "c1")


class Node:
    """Fakes the gossip, peer connections and RPC of one node.

    The first letter of a node's name is its region. Region `d` has only a worker.
    """

    def __init__(self, name: str, nodes: dict[str, Node]) -> None:
        self.name, self.nodes = name, nodes
        self.links: list[SimpleNamespace] = []
        self.has_measured = True
        self.calls = 0
        self.distances = LatencyTracker(
            node_id=name,
            region=name[0],
            gossip=self,
            links=lambda: self.links,
            calls=self,
            clock=asyncio.get_running_loop().time,
        )
        status = SimpleNamespace(voters=VOTERS, learners=(), sync_latency_s=0.004, commit_latency_s=0.005)
        self.distances.log_status = lambda: status

    def add_listener(self, listener) -> None:
        self._listener = listener

    def hear(self, state: str, *names: str) -> None:
        for name in names:
            self._listener(DiscoveredPeer(name, "", state, NodeMeta(labels=Site(name[0]).labels())))

    def get(self, node_id: str) -> object:
        return self

    def round_trip_s(self, node_id: str) -> float | None:
        return TRIPS_S.get("".join(sorted(self.name[0] + node_id[0]))) if self.has_measured else None

    def serve(self, method, handler) -> None:
        self.answer = handler

    async def call(self, peer, method, payload, *, timeout_s):
        self.calls += 1
        return await self.nodes[peer].answer(self.name, payload)


def cluster(*names: str) -> dict[str, Node]:
    nodes: dict[str, Node] = {}
    for name in names:
        nodes[name] = Node(name, nodes)
        nodes[name].hear("alive", *(other for other in names if other != name))
    return nodes


@virtual
async def test_commit_latency_is_set_by_the_farthest_voter_of_the_nearest_live_majority():
    leader = cluster(*VOTERS, "d1")["a1"]
    assert (leader.distances.way_s(), leader.distances.commit_s()) == (0.08, pytest.approx(0.084))
    leader.hear("dead", "b1", "b2")
    assert (leader.distances.way_s(), leader.distances.to_region("b")) == (0.15, None)
    assert leader.distances.nearest_first(["b1", "c1", "x", "d1", "a2"]) == ["a2", "d1", "c1", "b1", "x"]


@virtual
async def test_the_lowest_sample_is_used_and_an_unmeasured_member_gets_its_region_latency():
    node = cluster(*VOTERS)["a1"]
    node.has_measured = False
    node.links = [SimpleNamespace(peer="b1", rtt_s=rtt_s) for rtt_s in (0.3, None, 0.081)]
    assert [node.distances.to_member(id) for id in ("a1", "b1", "b2", "c1")] == [0.0, 0.081, 0.081, None]


@virtual
async def test_the_matrix_includes_worker_only_regions_and_is_fetched_once_a_second():
    leader = cluster(*VOTERS, "d1")["a1"]
    tables = await asyncio.gather(leader.distances.table(), leader.distances.table())
    assert {a + b: s for a, row in tables[0].items() for b, s in row.items() if a < b} == TRIPS_S
    assert all(tables[1][a][b] == tables[1][b][a] for a in tables[1] for b in tables[1][a])
    assert leader.calls == 3


@pytest.mark.parametrize("said", [None, b"\xc1", {"c": -1.0}, {"c": float("nan")}, {"zz": 0.1}])
@virtual
async def test_invalid_latency_reports_are_ignored(said):
    nodes = cluster("a1", "b1", "c1")

    async def answer(sender, payload):
        if said is None:
            raise Unavailable("no link")
        return said if isinstance(said, bytes) else msgspec.msgpack.encode(said)

    nodes["b1"].answer = nodes["c1"].answer = answer
    assert await nodes["a1"].distances.table() == {
        "a": {"b": 0.08, "c": 0.15},
        "b": {"a": 0.08},
        "c": {"a": 0.15},
    }


@virtual
async def test_raft_gets_latency_updates_only_while_other_regions_exist():
    node, reports = cluster("a1", "a2")["a1"], []
    reporter = asyncio.create_task(node.distances.report_periodically(lambda *both: reports.append(both)))
    await asyncio.sleep(60)
    assert (reports, node.distances.is_spread) == ([(0.0, 0.0)], False)
    node.has_measured = False
    node.hear("alive", "b1", "b2", "c1")
    await asyncio.sleep(0.001)
    assert reports[-1] == (UNMEASURED_S, 0.0)
    node.has_measured = True
    await asyncio.sleep(3 * FRESH_S)
    assert reports[-1] == (0.15, 0.08)
    node.hear("left", "b1", "b2", "c1")
    await asyncio.sleep(0.001)
    assert reports[-1] == (0.0, 0.0)
    reporter.cancel()
