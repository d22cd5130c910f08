"""Tests when a leader gives up its role because of its disk. The cores run in virtual time, without other faults."""

from __future__ import annotations

from collections.abc import Callable, Collection

import pytest

from raft import DiskSlow, Settings
from tests.sim.raft.world import Node, Plan, World

FAST_S = 0.002
STALLED_S = 1000.0
START_S = 3.0
"""The time at which the first leader is elected, and the disks become slow."""


class Group(World):
    """A group with one write every 50 ms. `sync_s` gives the duration of a node's next sync."""

    def __init__(self, voters: int = 3, *, seed: int = 0) -> None:
        self.reports: list[tuple[float, str, tuple[str, ...]]] = []
        reports = self.reports

        class Reporting(Node):
            def _perform(self, effect: object) -> None:
                if isinstance(effect, DiskSlow):
                    reports.append((self.world.now - START_S, self.name, effect.healthy))
                super()._perform(effect)

        super().__init__(Plan(seed=seed, voters=voters, net="tcp", crash="none"), Reporting, Settings())
        self.sync_s: Callable[[Node], float] = lambda node: FAST_S
        self.network.heal()
        for node in self.nodes.values():
            node.start()
        self.run_until(START_S)
        first = self.leader()
        assert first is not None
        self.first = first
        self.others = [node for node in self.nodes.values() if node is not first]

    def sync_time(self, node: Node) -> float:
        return self.sync_s(node)

    def slow_down(self, nodes: Collection[Node], sync_s: float) -> None:
        self.sync_s = lambda node: sync_s if node in nodes else FAST_S

    def write_for(self, seconds: float) -> None:
        end = self.now + seconds
        while self.now < end:
            leader = self.leader()
            if leader is not None and not leader.syncing:  # as in the real driver
                self._write(leader)
            self.run_until(self.now + 0.05)


@pytest.mark.parametrize("voters", [3, 5])
@pytest.mark.parametrize(("sync_s", "within_s"), [(STALLED_S, 3.5), (1.0, 5.0), (0.6, 8.0)])
def test_a_leader_whose_disk_stays_slow_is_replaced_once(voters: int, sync_s: float, within_s: float) -> None:
    group = Group(voters)
    group.slow_down([group.first], sync_s)
    group.write_for(20)
    [(at, reporter, healthy)] = group.reports
    assert 3.0 <= at <= within_s
    assert reporter == group.first.name
    assert set(healthy) == {node.name for node in group.others}
    leader = group.leader()
    assert leader in group.others
    assert leader.applied > group.first.applied


@pytest.mark.parametrize(("sync_s", "seconds"), [(2.5, 0.01), (0.1, 20)])
def test_a_short_stall_or_a_slightly_slow_disk_changes_nothing(sync_s: float, seconds: float) -> None:
    group = Group()
    group.slow_down([group.first], sync_s)
    group.write_for(seconds)
    group.slow_down([], FAST_S)
    group.write_for(10)
    assert group.reports == []


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("sync_s", [(0.1, 0.6), (0.3, 3.0), (5.0, 10.0)])
def test_leadership_stays_while_all_disks_are_slow(sync_s: tuple[float, float], seed: int) -> None:
    group = Group(seed=seed)
    group.sync_s = lambda node: node.rng.uniform(*sync_s)
    group.write_for(60)
    assert group.reports == []
    assert group.leader() is group.first


def test_a_leader_whose_disk_stays_stalled_after_the_others_have_recovered_is_replaced() -> None:
    group = Group()
    for node in group.nodes.values():
        node.stalled_until = group.now + (STALLED_S if node is group.first else 10.0)
    group.write_for(20)
    [(at, _, _)] = group.reports
    assert 10.0 < at < 20.0
    assert group.leader() in group.others


def test_a_voter_with_a_slow_disk_is_not_proposed_as_the_successor() -> None:
    group = Group(5)
    slow, *fast = group.others
    group.slow_down([group.first, slow], 1.0)
    group.write_for(10)
    [(_, _, healthy)] = group.reports
    assert set(healthy) == {node.name for node in fast}


@pytest.mark.parametrize("stored_the_entry", [False, True])
def test_the_leader_stays_if_the_others_cannot_elect_one_without_it(stored_the_entry: bool) -> None:
    group = Group()
    group.slow_down([group.first], STALLED_S)
    group.write_for(1.0 if stored_the_entry else 0.0)
    group.others[0].crash("kill")
    group.write_for(10)
    assert group.reports == []
    assert group.leader() is group.first


def test_distant_voters_are_not_mistaken_for_slow_ones() -> None:
    group = Group()
    group.first.core.round_trip_s = 0.5
    group.sync_s = lambda node: 1.0 if node is group.first else 0.45  # The leader sees only the delay.
    group.write_for(6)
    assert [reporter for _, reporter, _ in group.reports] == [group.first.name]
