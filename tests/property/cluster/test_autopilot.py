"""The autopilot on real Raft cores, in clusters with random membership events.

The autopilot runs once per simulated second. Nodes die, return, join, drain, lag or lack history at random. After a
quiet period, the cluster must have converged to the expected configuration.
"""

from __future__ import annotations

import os

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from node.cluster.membership.autopilot import (
    AutopilotDecision,
    AutopilotMemory,
    AutopilotSettings,
    ClusterObservation,
    HandOver,
    Learn,
    Promote,
    Readdress,
    Remove,
    VoterCandidate,
    decide,
    majority,
    observe,
    record_failure,
)
from raft.errors import MembershipRefused
from raft.settings import Settings
from raft.storage_api import Config
from tests.seeds import in_rounds
from tests.sim.raft.lab import Lab, LabNode

NAMES = "abcdefg"
LAG = 5
SLOW_EVERY = 8
"""A slow node receives the leader's messages only once in this many seconds."""


def shortened(voters: int) -> AutopilotSettings:
    return AutopilotSettings(
        voters=voters,
        stable_s=3,
        replace_after_s=10,
        lag_entries_max=LAG,
        lag_s=1,
        even_after_s=5,
        warm_after_s=4,
        drain_patience_s=12,
        learner_patience_s=15,
        forget_falls_s=20,
    )


class World:
    """A cluster founded by `a`; the other names may join."""

    def __init__(self, voters: int) -> None:
        self.settings = shortened(voters)
        empty = {name: [] for name in NAMES if name != "a"}
        self.lab = Lab(NAMES, voters=["a"], logs=empty, settings=Settings(learner_lag_entries_max=LAG))
        self.lab.elect("a", "a")
        self.at = 0.0
        self.joined = {"a"}
        self.dead: set[str] = set()
        self.draining: set[str] = set()
        self.slow: set[str] = set()
        self.gaps: set[str] = set()  # nodes with incomplete history
        self.memory = AutopilotMemory()
        self.remembers: str | None = None  # the leader and term that `memory` belongs to
        self.actions: list[object] = []

    def leader(self) -> LabNode | None:
        """Return the live leader with the highest term, if there is one."""
        leading = [node for name, node in self.lab.nodes.items() if node.is_leader and name not in self.dead]
        return max(leading, key=lambda node: node.core.term, default=None)

    def hearing(self) -> list[str]:
        due = int(self.at) % SLOW_EVERY == 0
        return [name for name in NAMES if name not in self.dead and (due or name not in self.slow)]

    def look(self) -> None:
        """Simulate one second: the leader writes and replicates, and then the autopilot runs."""
        self.at += 1
        self.lab.now += 0.05
        leader = self.leader() or self._elect()
        if leader is None:
            return
        self._settle(leader)
        for _ in range(8):
            leader = self.leader()
            if leader is None or not self._steer(leader):
                return

    def _settle(self, leader: LabNode) -> None:
        if leader.core.transfer_target is None:
            leader.propose("x", "y")
        self.lab.tick(leader.name)
        self.lab.settle(*self.hearing())

    def _elect(self) -> LabNode | None:
        """Elect a live node that is a voter according to its own log, trying the most recent log first."""
        live = self.hearing()
        able = [name for name in live if name in self.lab[name].core.log.config.voters]
        able.sort(key=lambda name: (-self.lab[name].core.log.last_term, -self.lab[name].core.log.last_index))
        for name in able:
            for _ in range(3):
                self.lab.campaign(name)
                self.lab.settle(*live)
                if self.lab[name].is_leader:
                    return self.lab[name]
        return None

    def _now(self, leader: LabNode) -> ClusterObservation:
        core = leader.core
        seats = []
        for name in sorted({*self.joined, *core.log.config.voters, *core.log.config.learners}):
            config = core.log.config
            progress = core.progress.get(name)
            seats.append(
                VoterCandidate(
                    id=name,
                    vote="voter"
                    if name in config.voters
                    else "learner"
                    if name in config.learners
                    else "none",
                    alive=name not in self.dead,
                    draining=name in self.draining,
                    history_complete=name not in self.gaps,
                    match=progress.match if progress is not None else 0,
                )
            )
        return ClusterObservation(leader_id=leader.name, commit_index=core.commit_index, seats=tuple(seats))

    def _steer(self, leader: LabNode) -> bool:
        if self.remembers != f"{leader.name}{leader.core.term}":
            self.memory, self.remembers = AutopilotMemory(), f"{leader.name}{leader.core.term}"
        now = self._now(leader)
        self.memory = observe(now, self.memory, self.at, self.settings)
        self.decision: AutopilotDecision = decide(now, self.memory, self.at, self.settings)
        action = self.decision.action
        if action is None:
            return False
        before = len(leader.core.log.config.voters)
        try:
            self._carry_out(leader, action)
        except MembershipRefused:
            self.memory = record_failure(self.memory, action, self.at)
            return False
        self.actions.append(action)
        voters = leader.core.log.config.voters
        if isinstance(action, Promote | Remove) and len(voters) != before:
            live = len(voters.keys() - self.dead)
            assert live >= majority(len(voters)), f"{action} leaves {live} of {len(voters)} alive"
            draining = len(self.draining & voters.keys())  # each votes until its replacement does
            assert len(voters) <= max(self.settings.voters + max(draining, 1), before)
        if leader.is_leader:
            self._settle(leader)
        return True

    def _carry_out(self, leader: LabNode, action: object) -> None:
        core = leader.core
        voters, learners = dict(core.log.config.voters), dict(core.log.config.learners)
        match action:
            case HandOver(name):
                core.transfer(self.lab.now, name)
                leader.pump()
                self.lab.settle(*self.hearing())
                return
            case Promote(name):
                assert name in learners
                voters[name] = learners.pop(name)
            case Remove(name):
                assert name != leader.name
                voters.pop(name, None)
                learners.pop(name, None)
            case Learn(name, address) | Readdress(name, address):
                assert name not in voters
                learners[name] = address
        core.propose_config(Config(voters, learners))
        leader.pump()

    # -- random events

    def happen(self, what: str, name: str) -> None:
        if what == "join":
            self.joined.add(name)
        elif name not in self.joined:
            return
        elif what == "die":
            self.dead.add(name)
            for other in self.lab.nodes.values():
                if other.is_leader and other.name != name and name not in self.dead:
                    other.core.link_closed(self.lab.now, name)
        else:
            changed = {"drain": self.draining, "slow": self.slow, "gap": self.gaps}
            if what in changed:
                changed[what].add(name)
            elif what == "return":
                self.dead.discard(name)
            else:
                changed[what.removeprefix("no ")].discard(name)

    def calm(self) -> None:
        """Allow convergence: revive a majority of the voters, and stop voters from lagging."""
        for node in self.lab.nodes.values():
            for voter in sorted(node.core.log.config.voters):
                self.slow.discard(voter)
                if len(node.core.log.config.voters.keys() - self.dead) < majority(
                    len(node.core.log.config.voters)
                ):
                    self.dead.discard(voter)

    def eligible(self) -> set[str]:
        return self.joined - self.dead - self.draining - self.slow - self.gaps


EVENTS = ["join", "slow", "no slow", "gap", "no gap", *2 * ["return", "no drain"], *4 * ["die", "drain"]]
story = st.lists(
    st.tuples(st.sampled_from(EVENTS), st.sampled_from(NAMES), st.sampled_from([0, 1, 2, 5, 9, 14])),
    min_size=4,
    max_size=30,
)


# With coverage tracing, the soak run takes hours.
pytestmark = [pytest.mark.shard("long-properties"), pytest.mark.no_cover]
EXAMPLES = 40 if os.environ.get("THAIYYAL_SOAK") else 15  # each takes a second or more


@in_rounds(5)
@settings(max_examples=EXAMPLES, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@example(voters=3, first=5, events=[("drain", "a", 0), ("drain", "b", 0)])
@example(voters=3, first=3, events=[("drain", "c", 2), ("drain", "a", 0), ("drain", "b", 0)])
@example(voters=5, first=5, events=[("drain", "e", 2), *[("drain", name, 0) for name in "abcd"]])
@given(voters=st.sampled_from([1, 3, 3, 5]), first=st.sampled_from([1, 2, 3, 3, 4, 5, 6, 7]), events=story)
def test_the_cluster_keeps_its_quorum_and_converges_to_the_expected_voters(
    round_: int, voters: int, first: int, events: list[tuple[str, str, int]]
) -> None:
    live_through(voters, first, events)


def live_through(voters: int, first: int, events: list[tuple[str, str, int]]) -> None:
    world = World(voters)
    for name in NAMES[:first]:
        world.happen("join", name)
    for _ in range(8):
        world.look()
    for what, name, looks in events:
        world.happen(what, name)
        for _ in range(looks):
            world.look()
    world.calm()
    for _ in range(260):
        world.look()
        world.calm()
    acted = len(world.actions)
    for _ in range(60):
        world.look()
    assert world.actions[acted:] == [], f"never at rest: {world.actions[acted - 6 :]}"

    leader = world.leader()
    assert leader is not None
    config = leader.core.log.config
    live = config.voters.keys() - world.dead
    assert len(config.voters) % 2 == 1
    assert len(config.voters) <= voters
    assert len(live) >= majority(len(config.voters))
    eligible = world.eligible()
    if len(eligible) >= voters:
        assert len(config.voters) == voters, world.decision
        assert not config.voters.keys() & (world.dead | world.draining), world.decision
        assert world.decision.next == ""
    elif eligible:
        assert not config.voters.keys() & world.draining, world.decision
        assert len(live) >= len(eligible) - (len(eligible) + 1) % 2
    assert world.decision.next or len(config.voters) == voters


@settings(max_examples=15, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(
    downs=st.lists(st.tuples(st.integers(1, 9), st.integers(1, 25)), min_size=10, max_size=10),
    name=st.sampled_from("bcd"),
)
def test_a_flapping_node_does_not_change_the_voters(downs: list[tuple[int, int]], name: str) -> None:
    """Restarts shorter than `replace_after_s`: the voters stay as they are, whoever restarts."""
    world = World(3)
    for other in "bcd":
        world.happen("join", other)
    for _ in range(30):
        world.look()
    leader = world.leader()
    assert leader is not None
    before = dict(leader.core.log.config.voters)
    assert len(before) == 3
    acted = len(world.actions)
    for down, up in downs:
        world.happen("die", name)
        for _ in range(down):
            world.look()
        world.happen("return", name)
        for _ in range(up):
            world.look()
    leader = world.leader()
    assert leader is not None
    assert dict(leader.core.log.config.voters) == before
    assert [action for action in world.actions[acted:] if isinstance(action, Promote)] == []
