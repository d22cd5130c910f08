"""Plans the placement of voters across regions. The module is pure, and works on counts without ids or time.

Raft changes one voter at a time. `plan_placement` examines every configuration within `STEPS_MAX` changes, and returns
the shortest path to the best one. The ranking does not depend on the starting point, so a new leader continues where
the last one stopped, and plans never cycle.

A step is safe if it leaves a working majority that includes a voter that can lead, and makes no additional region fatal
(node/cluster/membership/survival.py). Two unsafe steps are allowed, because a cluster cannot grow without them: from
one voter to two, and from 1-1-1 to four on the way to five.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from functools import lru_cache
from typing import Final, Literal, NamedTuple

from node.cluster.membership.survival import RegionVote, fatal_regions

STEPS_MAX: Final = 4
"""The search depth, enough to replace a voter using a temporary one. Longer paths are taken in improving stages."""
SPREAD_VOTERS: Final = 5
"""The voter count for three regions. It is the smallest with two at home, so a restart keeps the leader there."""
NEW_REGION: Final = "NAME"
"""A placeholder for any region without a voter. It is not a valid region name."""

VoterCondition = Literal["gone", "lost", "leaving", "away", "good"]
"""The condition of a node, for placement.

- `good`: a working voter, or a node that could become one.
- `away`: down, and expected back.
- `lost`: down, and no longer expected back.
- `leaving`: working, but must give up its vote.
- `gone`: not working, and must give up its vote.
"""
_KINDS: Final[tuple[VoterCondition, ...]] = ("gone", "lost", "leaving", "away", "good")

_SAFE, _THIN, _NARROW = range(3)
"""The risk levels of a plan: none, temporarily tolerating fewer node failures, or fewer region failures."""


class VoterGroup(NamedTuple):
    """A group of nodes that are interchangeable for placement."""

    region: str
    is_witness: bool
    kind: VoterCondition
    voting: int
    spare: int = 0  # could get a vote


class PlacementStep(NamedTuple):
    """The promotion or removal of one node in `group`."""

    group: VoterGroup
    is_promotion: bool


class PlacementPlan(NamedTuple):
    """The steps to the best reachable placement. There are none if no better placement is reachable."""

    steps: tuple[PlacementStep, ...] = ()
    is_needed: bool = False  # False if the plan only optimizes a sound placement


class SuggestedNode(NamedTuple):
    """A node that the operator could add."""

    region: str  # or `NEW_REGION`
    is_witness: bool


class _Flaws(NamedTuple):
    """The flaws of a set of voters, most serious first. Lower values are better."""

    is_unfit_to_rest: bool  # an even number, or too many
    has_witness_majority: bool
    has_fatal_region: bool
    is_fragile: bool  # one failure stops it, although enough nodes exist to avoid that
    leaving: int
    crowding: int  # votes that the largest region must lose to have no majority
    off_number: int
    lost: int


_Counts = tuple[int, ...]  # the number of voters in each group


def can_spread(groups: tuple[VoterGroup, ...]) -> bool:
    """Return whether there are enough nodes for a placement that survives the loss of any region."""
    usable = [group for group in groups if group.kind in ("good", "away")]
    leading = {group.region for group in usable if not group.is_witness}
    return len({group.region for group in usable}) >= 3 and len(leading) >= 2


def voters_wanted(groups: tuple[VoterGroup, ...], voters: int) -> int:
    """Return the target number of voters, given the `--voters` setting. A setting of 1 is never raised."""
    return max(voters, SPREAD_VOTERS) if voters > 1 and can_spread(groups) else voters


@lru_cache(maxsize=256)
def plan_placement(
    groups: tuple[VoterGroup, ...], order: tuple[str, ...], voters: int, *, ignore_region_risk: bool = False
) -> PlacementPlan:
    """Return the shortest plan to the best reachable placement.

    `order` lists home first, then the other regions by distance. `ignore_region_risk` assumes that no region fails
    during the change.
    """
    return _Search(groups, order, voters, ignore_region_risk=ignore_region_risk).best()


@lru_cache(maxsize=16)
def suggest_nodes(
    groups: tuple[VoterGroup, ...], order: tuple[str, ...], voters: int
) -> tuple[SuggestedNode, ...]:
    """Return the nodes that would each make a safe plan possible, preferring a witness where one is enough."""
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

    # ---- reachable placements ------------------------------------------------------------------------------

    def _reach(self) -> dict[_Counts, tuple[int, tuple[PlacementStep, ...]]]:
        """Return the best path to each reachable placement: by risk, then by length, then in the order of `_moves`."""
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
                        continue  # four voters are allowed only on the way to a resilient five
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
        """Yield the possible steps: removals of dead voters, then promotions, then removals of live voters.

        A removed voter has left Raft, so the same plan cannot promote it again.
        """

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
        """Return whether the step adds no fatal region, both now and after absent voters return."""
        return all(
            self._survived(after, optimistic=optimistic)[0]
            <= self._survived(before, optimistic=optimistic)[0]
            for optimistic in {False, self._has_away}
        )

    def _may_pass(self, step: PlacementStep) -> bool:
        """Return whether this is one of the two unsafe first steps that are allowed."""
        voters = sum(self._start)
        return step.is_promotion and (voters == 1 or (voters == 3 and not self._survived(self._start)[0]))

    def _survived(self, counts: _Counts, *, optimistic: bool = False) -> tuple[frozenset[str], int]:
        """Return the fatal regions and the number of tolerated node failures, which is negative for a stopped cluster.

        With `optimistic`, voters that are away count as working.
        """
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

    # ---- ranking -------------------------------------------------------------------------------------------

    def _count(self, counts: _Counts, *kinds: VoterCondition) -> int:
        return sum(count for group, count in zip(self._groups, counts, strict=True) if group.kind in kinds)

    def _by_region(self, counts: _Counts) -> tuple[Counter[str], Counter[str]]:
        """Count the full voters and the witnesses per region, including those that are expected back."""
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
        """Rank placements that have the same flaws. Lower is better.

        The best has as many voters at home as is safe, the same number in the nearest region that has enough nodes, and
        the rest on one witness or in the nearest region. If no region loss can be survived anyway, home gets a bare
        majority.
        """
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
