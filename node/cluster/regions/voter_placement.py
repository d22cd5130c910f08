"""Where voters should stand, and by which steps they get there. Pure: it counts nodes, and knows neither ids nor time.

The log changes one voter at a time. `way` looks at all that `STEPS_MAX` such changes can reach, and takes the shortest
way to the best of it. What is best does not depend on where the search began, so a leader that remembers nothing goes
on where another has stopped, and no way leads back.

A step is safe if a working majority is left, with a voter that may lead, and no region becomes fatal that was not
(`survival.py`). Two steps are taken though they are not, because a cluster that is to grow has no other: from one
voter to two, and from 1-1-1 to four on the way to five.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from functools import lru_cache
from typing import Final, Literal, NamedTuple

from node.cluster.regions.survival import RegionVote, fatal_regions

STEPS_MAX: Final = 4
"""Enough to replace a voter with the help of another. Longer ways are gone in parts, each of which is a gain."""
SPREAD_VOTERS: Final = 5
"""Over three regions: the fewest with two at home, one of which can restart without the leader moving away."""
NEW_REGION: Final = "NAME"
"""Any region that has no voter; none can be called so."""

VoterCondition = Literal["gone", "lost", "leaving", "away", "good"]
"""`good`: it works, or has no vote and could get one. `away`: it is expected back. `lost`: no longer. `leaving`: it
works, and is to give up its vote. `gone`: the same, and it does not work."""
_KINDS: Final[tuple[VoterCondition, ...]] = ("gone", "lost", "leaving", "away", "good")

_SAFE, _THIN, _NARROW = range(3)
"""The worst of a way: nothing; for a step the loss of fewer nodes is survived; that of fewer regions."""


class VoterGroup(NamedTuple):
    """Nodes that are alike."""

    region: str
    is_witness: bool
    kind: VoterCondition
    voting: int
    spare: int = 0  # could get a vote


class PlacementStep(NamedTuple):
    """One of `group` gets a vote, or loses it."""

    group: VoterGroup
    is_promotion: bool


class PlacementPlan(NamedTuple):
    """No steps: nothing better can be reached."""

    steps: tuple[PlacementStep, ...] = ()
    is_needed: bool = False  # False: the voters are sound as they are, and would only stand better


class SuggestedNode(NamedTuple):
    """A node that is not there."""

    region: str  # or ELSEWHERE
    is_witness: bool


class _Flaws(NamedTuple):
    """Of a set of voters, the worst first; less is better."""

    is_unfit_to_rest: bool  # an even number, or too many
    has_witness_majority: bool
    has_fatal_region: bool
    is_fragile: bool  # the loss of one node stops it, and there are nodes enough to do better
    leaving: int
    crowding: int  # how far the fullest region is from having no majority
    off_number: int
    lost: int


_Counts = tuple[int, ...]  # how many of each group vote


def can_spread(groups: tuple[VoterGroup, ...]) -> bool:
    """Are there nodes for voters that survive the loss of any region?"""
    usable = [group for group in groups if group.kind in ("good", "away")]
    leading = {group.region for group in usable if not group.is_witness}
    return len({group.region for group in usable}) >= 3 and len(leading) >= 2


def voters_wanted(groups: tuple[VoterGroup, ...], voters: int) -> int:
    """`voters`: of `--voters`. Who asks for one gets one."""
    return max(voters, SPREAD_VOTERS) if voters > 1 and can_spread(groups) else voters


@lru_cache(maxsize=256)
def plan_placement(
    groups: tuple[VoterGroup, ...], order: tuple[str, ...], voters: int, *, ignore_region_risk: bool = False
) -> PlacementPlan:
    """`order`: the regions, home first, then the nearest. `is_bold`: as if regions could not be lost meanwhile."""
    return _Search(groups, order, voters, ignore_region_risk=ignore_region_risk).best()


@lru_cache(maxsize=16)
def suggest_nodes(
    groups: tuple[VoterGroup, ...], order: tuple[str, ...], voters: int
) -> tuple[SuggestedNode, ...]:
    """Where one more node would open a way, if there is none: a witness if that is enough."""
    is_leaving = any(group.kind == "leaving" for group in groups)
    voting = {group.region for group in groups if group.voting}
    found = []
    for region in (*(region for region in order if region in voting), NEW_REGION):
        for is_witness in (True, False):
            more = VoterGroup(region, is_witness, "good", voting=0, spare=1)
            opened = plan_placement((*groups, more), (*order, NEW_REGION), voters)
            if opened.is_needed and (
                not is_leaving or any(step.group.kind == "leaving" for step in opened.steps)
            ):
                found.append(SuggestedNode(region, is_witness))
                break
    return tuple(found)


class _Search:
    def __init__(
        self, groups: tuple[VoterGroup, ...], order: tuple[str, ...], voters: int, *, ignore_region_risk: bool
    ) -> None:
        self._groups = sorted(groups, key=lambda group: (_KINDS.index(group.kind), group))
        self._order = order
        self._ignore_region_risk = ignore_region_risk
        self._start = tuple(group.voting for group in self._groups)
        self._is_spread = voters > 1 and can_spread(groups)
        self._wanted = voters_wanted(groups, voters)
        self._resting_max = 1 if voters == 1 else max(voters, SPREAD_VOTERS)
        usable = [group for group in groups if group.kind in ("good", "away")]
        ordinary = sum(group.voting + group.spare for group in usable if not group.is_witness)
        nodes = sum(group.voting + group.spare for group in usable)
        self._can_be_sturdy = voters > 1 and nodes >= 3 and ordinary >= 2
        self._has_away = any(group.kind == "away" for group in groups)
        self._known: dict[tuple[_Counts, bool], tuple[frozenset[str], int]] = {}

    def best(self) -> PlacementPlan:
        reached = self._reach()
        flaws = {counts: self._flaws(counts) for counts in reached}
        least = min(flaws.values())

        def rank(counts: _Counts) -> tuple[object, ...]:
            risk, steps = reached[counts]
            return risk, self._layout_cost(counts), len(steps), self._count(counts, "away")

        end = min((counts for counts in reached if flaws[counts] == least), key=rank)
        return PlacementPlan(reached[end][1], is_needed=least < flaws[self._start])

    # ---- what can be reached ------------------------------------------------------------------------------------

    def _reach(self) -> dict[_Counts, tuple[int, tuple[PlacementStep, ...]]]:
        """Each with the least risk, then the fewest steps, then in the order of `_moves`."""
        reached: dict[_Counts, tuple[int, tuple[PlacementStep, ...]]] = {self._start: (_SAFE, ())}
        losses_min = min(self._survived(self._start)[1], self._wanted // 2)
        front = dict(reached)
        for left in reversed(range(STEPS_MAX)):
            found: dict[_Counts, tuple[int, tuple[PlacementStep, ...]]] = {}
            for counts, (risk, steps) in front.items():
                for step, after in self._moves(counts, left):
                    fatal, losses = self._survived(after)
                    if losses < 0:
                        continue
                    if risk == _NARROW and sum(counts) == 4 and len(steps) == 1 and (fatal or sum(after) < 5):
                        continue  # four are passed only on the way to five that survive
                    worst = max(risk, _THIN if losses < losses_min else _SAFE)
                    if not self._ignore_region_risk and not self._is_safe(counts, after):
                        if steps or not self._may_pass(step):
                            continue
                        worst = _NARROW
                    if after not in reached or worst < reached[after][0]:
                        reached[after] = found[after] = worst, (*steps, step)
            front = found
        return reached

    def _moves(self, counts: _Counts, left: int) -> Iterator[tuple[PlacementStep, _Counts]]:
        """The dead go first, then newcomers vote, then the living go. Who has lost its vote has left the log: it does
        not get one again on the same way."""

        def changed(at: int, by: int) -> tuple[PlacementStep, _Counts]:
            return PlacementStep(self._groups[at], by > 0), (*counts[:at], counts[at] + by, *counts[at + 1 :])

        groups = list(enumerate(self._groups))
        yield from (changed(at, -1) for at, group in groups if counts[at] and group.kind in ("gone", "lost"))
        if sum(counts) + 1 - left <= max(self._resting_max, sum(self._start)):
            yield from (
                changed(at, 1) for at, group in groups if 0 <= counts[at] - group.voting < group.spare
            )
        yield from (
            changed(at, -1) for at, group in groups if counts[at] and group.kind not in ("gone", "lost")
        )

    def _is_safe(self, before: _Counts, after: _Counts) -> bool:
        """As things are, and as they will be when those that are away are back."""
        return all(
            self._survived(after, optimistic=optimistic)[0]
            <= self._survived(before, optimistic=optimistic)[0]
            for optimistic in {False, self._has_away}
        )

    def _may_pass(self, step: PlacementStep) -> bool:
        """The two first steps that are not safe."""
        voters = sum(self._start)
        return step.is_promotion and (voters == 1 or (voters == 3 and not self._survived(self._start)[0]))

    def _survived(self, counts: _Counts, *, optimistic: bool = False) -> tuple[frozenset[str], int]:
        """The fatal regions, and how many nodes may be lost; -1: it has stopped. `hopeful`: those away are back."""
        optimistic = optimistic and self._has_away
        if (counts, optimistic) not in self._known:
            working = ("good", "leaving", "away") if optimistic else ("good", "leaving")
            votes = [
                vote
                for group, count in zip(self._groups, counts, strict=True)
                if count
                for vote in [RegionVote(group.region, group.kind in working, group.is_witness)] * count
            ]
            to_spare = sum(vote.is_working for vote in votes) - len(votes) // 2 - 1
            leaders = sum(vote.is_working and not vote.is_witness for vote in votes)
            self._known[counts, optimistic] = frozenset(fatal_regions(votes)), min(to_spare, leaders - 1)
        return self._known[counts, optimistic]

    # ---- what is better -----------------------------------------------------------------------------------------

    def _count(self, counts: _Counts, *kinds: VoterCondition) -> int:
        return sum(count for group, count in zip(self._groups, counts, strict=True) if group.kind in kinds)

    def _by_region(self, counts: _Counts) -> tuple[Counter[str], Counter[str]]:
        """Voters that work or are expected back: those that may lead, and witnesses."""
        found: tuple[Counter[str], Counter[str]] = Counter(), Counter()
        for group, count in zip(self._groups, counts, strict=True):
            if count and group.kind not in ("gone", "lost"):
                found[group.is_witness][group.region] += count
        return found

    def _flaws(self, counts: _Counts) -> _Flaws:
        voters = sum(counts)
        fatal, losses = self._survived(counts, optimistic=True)
        ordinary, witnesses = self._by_region(counts)
        crowding = max(0, max((ordinary + witnesses).values(), default=0) - voters // 2)
        return _Flaws(
            is_unfit_to_rest=voters % 2 == 0 or voters > self._resting_max,
            has_witness_majority=witnesses.total() > voters // 2,
            has_fatal_region=bool(fatal),
            is_fragile=self._can_be_sturdy and losses < 1,
            leaving=self._count(counts, "leaving", "gone"),
            crowding=crowding if self._is_spread else min(crowding, 1),
            off_number=abs(self._count(counts, "good", "away") - self._wanted),
            lost=self._count(counts, "lost"),
        )

    def _layout_cost(self, counts: _Counts) -> tuple[int, ...]:
        """Among sets with the same flaws: as many at home as may be, as many in the nearest region that has so many,
        the rest to one witness, or to the nearest. Where no loss is survived anyway, home has a bare majority."""
        ordinary, witnesses = self._by_region(counts)
        home, *others = self._order
        at_home = sum(counts) // 2 + (not self._is_spread)
        second = max(others, key=lambda region: ordinary[region], default=home)
        return (
            abs(ordinary[home] - at_home),
            -ordinary[second] if self._is_spread else witnesses[home],
            self._order.index(second) if self._is_spread else 0,
            abs(witnesses.total() - self._is_spread),
            sum(place * (ordinary[region] + witnesses[region]) for place, region in enumerate(self._order)),
        )
