"""Simulates a multi-region cluster for the autopilot, which observes it once per simulated second.

`World` has no log, so membership changes apply at once and the leader is chosen at random. `RaftWorld` has real Raft
cores. A node's name gives its region: `a1` is in region a, `cw` and `cw2` are witnesses in c, and `_1` has no region.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import replace

from node.cluster.membership import autopilot
from node.cluster.membership.autopilot import (
    Action,
    AutopilotDecision,
    AutopilotMemory,
    AutopilotSettings,
    ClusterObservation,
    HandOver,
    Learn,
    Promote,
    Remove,
    VoterCandidate,
)
from node.cluster.membership.survival import RegionVote, fatal_regions
from node.features.regions.autopilot import leader_placement, region_autopilot
from raft.errors import MembershipRefused
from raft.storage_api import Config
from tests.sim.raft.lab import Lab

SETTINGS = AutopilotSettings(
    stable_s=3,
    first_stable_s=1,
    settle_s=2,
    replace_after_s=10,
    even_after_s=5,
    warm_after_s=4,
    drain_patience_s=12,
    learner_patience_s=15,
    forget_falls_s=20,
    home_after_s=20,
    slow_after_s=6,
)
PLACES_MS = {"a": 0, "b": 80, "c": -150, "d": 220, "e": -300, "f": 330, "g": 400, "": 0}
"""The position of each region on a line. The distance between two regions is their round-trip time."""
TWO_TWO_ONE = ("a1", "a2", "b1", "b2", "cw")


def is_witness(name: str) -> bool:
    return "w" in name


class World:
    def __init__(
        self, voting: Iterable[str], others: Iterable[str] = (), *, voters: int = 3, home: str = "a"
    ) -> None:
        """Create a cluster that the first node of `voting` leads. `voters` is the value of `--voters`."""
        voting = list(voting)
        self.settings = replace(SETTINGS, voters=voters)
        self.members = {*voting, *others}
        self.voters, self.learners = set(voting), set[str]()
        self.leader: str | None = voting[0]
        self.home = home
        self.moved: dict[str, str] = {}  # nodes that were given a region later
        self.dead: set[str] = set()
        self.draining: set[str] = set()
        self.gaps: set[str] = set()  # Nodes with an incomplete history.
        self.awaits_value_since: dict[str, float] = {}
        self.full: set[str] = set()
        self.drained: set[str] = set()  # Names of regions.
        self.drill: str | None = None
        self.places_ms = dict(PLACES_MS)
        self.slow_ms: dict[str, float] = {}
        self.knows_regions = True
        self.at = 0.0
        self.rng = random.Random(1)
        self.actions: list[Action] = []
        self.before_action: Callable[[Action], object] = lambda action: None
        self.after_action: Callable[[Action], object] = lambda action: None
        self.decision, self.plans = AutopilotDecision(None, ""), ()
        self.forget()

    def forget(self) -> None:
        self.memory, self.waits = AutopilotMemory(), region_autopilot.PlacementTimers()

    # ---- Current state

    def region(self, name: str) -> str:
        return self.moved.get(name, name[0].strip("_"))

    def nodes_in(self, region: str) -> set[str]:
        return {name for name in self.members if self.region(name) == region}

    def shape(self) -> str:
        """Return the number of voters per region, such as `a2 b2 c1`."""
        counts = Counter(map(self.region, self.voters))
        return " ".join(f"{region or '_'}{counts[region]}" for region in sorted(counts))

    def fatal(self, voters: Iterable[str] | None = None) -> set[str]:
        names = self.voters if voters is None else voters
        return set(
            fatal_regions(RegionVote(self.region(n), n not in self.dead, is_witness(n)) for n in names)
        )

    def changes(self) -> list[str]:
        """Return the actions so far, such as `+a3` (promoted), `-a2` (removed) and `>a1` (made leader)."""
        signs = {Promote: "+", Remove: "-", HandOver: ">"}
        return [signs[type(action)] + action.node_id for action in self.actions if type(action) in signs]

    def match(self, name: str) -> int:
        return 1 if name not in self.dead and name in self.voters | self.learners else 0

    def commit_index(self) -> int:
        return 1

    def now(self) -> ClusterObservation:
        assert self.leader is not None
        seats = tuple(
            VoterCandidate(
                id=name,
                vote="voter" if name in self.voters else "learner" if name in self.learners else "none",
                member=name in self.members,
                may_vote=name in self.members,
                alive=name not in self.dead,
                draining=name in self.draining,
                history_complete=name not in self.gaps | self.full,
                match=self.match(name),
                region=self.region(name) if name in self.members else "",
                is_witness=is_witness(name) and name in self.members,
                is_full=name in self.full,
                value_awaited_s=self.at - self.awaits_value_since.get(name, self.at),
                is_excused=self.region(name) == self.drill,
            )
            for name in sorted(self.members | self.voters | self.learners)
        )
        return ClusterObservation(leader_id=self.leader, commit_index=self.commit_index(), seats=seats)

    def regions_now(self) -> leader_placement.RegionObservation:
        living = {self.region(name) for name in self.members - self.dead}
        places, slow = self.places_ms, self.slow_ms
        trips = {
            one: {
                other: (abs(places[one] - places[other]) + slow.get(one, 0) + slow.get(other, 0)) / 1000
                for other in living - {one}
            }
            for one in living
        }
        return leader_placement.RegionObservation(
            home=self.home, drained=frozenset(self.drained), drill=self.drill, round_trips_s=trips
        )

    # ---- Advancing time

    def run(self, seconds: int) -> World:
        for _ in range(seconds):
            self.at += 1
            for _ in range(16):
                if not self.has_leader() or not self._steer():
                    break
        return self

    def has_leader(self) -> bool:
        living = sorted(self.voters - self.dead)
        if len(living) <= len(self.voters) // 2:
            self.leader = None
        elif self.leader not in living:
            self.leader = self.rng.choice(living)
            self.forget()
        return self.leader is not None

    def _steer(self) -> bool:
        assert self.leader is not None
        now, regions = self.now(), self.regions_now()
        self.memory = autopilot.observe(now, self.memory, self.at, self.settings)
        if is_witness(self.leader):
            heirs = leader_placement.successors_of_witness(now, regions, self.commit_index())
            self.decision = AutopilotDecision(HandOver(heirs[0]) if heirs else None, "")
        elif self.knows_regions and leader_placement.has_regions(now):
            steered = region_autopilot.decide(now, regions, self.memory, self.waits, self.at, self.settings)
            self.decision, self.waits, self.plans = steered
        else:
            self.decision = autopilot.decide(now, self.memory, self.at, self.settings)
            if len(self.voters) == 1:
                self.waits = region_autopilot.PlacementTimers(alone_at=self.at)
        action = self.decision.action
        if action is None:
            return False
        self.before_action(action)
        voters, learners = self.voters - {action.node_id}, self.learners - {action.node_id}
        try:
            match action:
                case HandOver(name):
                    assert name in self.voters
                    self.hand_over(name)
                case Promote(name):
                    assert name in self.learners
                    self.configure(voters | {name}, learners)
                case Remove(name):
                    assert name != self.leader
                    self.configure(voters, learners)
                case Learn(name):
                    assert name not in self.voters | self.learners
                    self.configure(voters, learners | {name})
        except MembershipRefused:
            self.memory = autopilot.record_failure(self.memory, action, self.at)
            return False
        self.actions.append(action)
        self.after_action(action)
        return True

    def hand_over(self, name: str) -> None:
        self.leader = name
        self.forget()

    def configure(self, voters: set[str], learners: set[str]) -> None:
        self.voters, self.learners = voters, learners


class RaftWorld(World):
    """A world with real Raft cores. A proposal is in flight until the next observation, so a region can fail first."""

    def __init__(self, voting: Iterable[str], others: Iterable[str] = (), *, voters: int = 3) -> None:
        voting, others = list(voting), list(others)
        super().__init__(voting, others, voters=voters)
        self.lab = Lab([*voting, *others], voters=voting, logs={name: [] for name in others})
        self.lab.elect(voting[0], *voting)
        self._term = self.lab[voting[0]].core.term

    def match(self, name: str) -> int:
        progress = self.lab[self.leader].core.progress.get(name)
        return 0 if progress is None else progress.match

    def commit_index(self) -> int:
        return self.lab[self.leader].core.commit_index

    def deliver(self) -> None:
        self.lab.settle(*self.lab.nodes.keys() - self.dead)

    def commits(self) -> bool:
        """Return whether there is a leader that is not a witness and can commit an entry."""
        if not self.has_leader() or is_witness(self.leader):
            return False
        leader = self.lab[self.leader]
        index = leader.propose("x")
        self.deliver()
        return leader.core.commit_index >= index

    def has_leader(self) -> bool:
        self.lab.now += 0.05
        for name in self._leading():
            self.lab.tick(name)
        self.deliver()
        # Witnesses campaign first, because that is the hardest case.
        for name in (
            sorted(self.lab.nodes.keys() - self.dead, key=lambda name: (not is_witness(name), name)) * 2
        ):
            if not self._leading() and name in self.lab[name].core.log.config.voters:
                self.lab.campaign(name)
                self.deliver()
        self.leader = max(self._leading(), key=lambda name: self.lab[name].core.term, default=None)
        if self.leader is None:
            return False
        core = self.lab[self.leader].core
        self.voters, self.learners = set(core.log.config.voters), set(core.log.config.learners)
        if core.term != self._term:
            self._term = core.term
            self.forget()
        return True

    def _leading(self) -> list[str]:
        return [name for name, node in self.lab.nodes.items() if node.is_leader and name not in self.dead]

    def hand_over(self, name: str) -> None:
        self.lab[self.leader].core.transfer(self.lab.now, name)
        self.lab[self.leader].pump()

    def configure(self, voters: set[str], learners: set[str]) -> None:
        leader = self.lab[self.leader]
        leader.core.propose_config(
            Config(dict.fromkeys(sorted(voters), ""), dict.fromkeys(sorted(learners), ""))
        )
        leader.pump()
        super().configure(voters, learners)
