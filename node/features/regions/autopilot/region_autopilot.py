"""The autopilot for multi-region clusters. Its pure `decide` replaces the one in node/cluster/membership/autopilot.py.

`voter_placement.py` plans the voter changes, and `leader_placement.py` ranks leaders. This module decides which nodes
carry out a plan, and when.

Rules 1, 5 and 6 of the single-region autopilot apply, together with these:

- A plan starts when all its new voters are ready, so that each even voter count lasts for only one commit. If some are
  not ready in time, a plan with the ready ones is used. A new voter must have every payload that was stored before it
  caught up, because it may hold its region's only copy.
- A plan that fixes a flaw runs immediately. One that only improves the placement waits until all voters have worked,
  with no region drained, for `home_after_s`. The leader waits equally long before it returns home. A cluster that is
  still forming does both after `stable_s`.
- If no plan is safe, the autopilot waits, and reports which additional node would allow one.
- During a drill, no votes change, and leadership moves only if the leader is draining.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from math import inf
from typing import NamedTuple

from node.cluster.membership.autopilot import (
    PROMOTIONS_REFUSED_MAX,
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
    describe_action,
    describe_candidate,
    describe_shortage,
    failing_for,
    is_eligible_voter,
    is_new_learner,
    is_slow,
    learners_for_keys,
    new_addresses,
    removal_is_safe,
    stable_in,
    useless_learners,
)
from node.features.regions.autopilot import leader_placement, voter_placement
from node.features.regions.autopilot.leader_placement import RegionObservation
from node.features.regions.autopilot.resilience_report import (
    cost_of_stopping,
    describe_remedy,
    fatal_now,
    region_display_name,
)
from node.features.regions.autopilot.voter_placement import VoterCondition, VoterGroup


@dataclass(frozen=True, slots=True, kw_only=True)
class PlacementTimers:
    """The times since which conditions have held, on this leader's clock.

    None means that the condition does not hold. A new leader starts with no timers.
    """

    alone_at: float = -inf  # when the leader was last the only voter
    unready_since: float | None = None  # a plan is waiting for its new voters
    better_since: float | None = None  # healthy, but a better placement exists
    abroad_since: float | None = None  # home is healthy, but the leader is elsewhere
    slow_since: float | None = None  # the leader's region is slow
    unneeded_since: Mapping[str, float] = field(default_factory=dict)  # by learner id


class RegionDecision(NamedTuple):
    """The result of one check by the multi-region autopilot."""

    decision: AutopilotDecision
    waits: PlacementTimers
    plans: tuple[str, ...] = ()  # descriptions of changes that wait for stability


class _AssignedPlan(NamedTuple):
    """A placement plan whose steps are assigned to specific nodes."""

    changes: tuple[Promote | Remove, ...]
    is_needed: bool

    @property
    def newcomers(self) -> list[str]:
        return [change.node_id for change in self.changes if isinstance(change, Promote)]


_Proposal = tuple[Action, str]  # an action and its description, or "" for the default


def decide(
    now: ClusterObservation,
    regions: RegionObservation,
    memory: AutopilotMemory,
    waits: PlacementTimers,
    at: float,
    settings: AutopilotSettings,
) -> RegionDecision:
    """Return the next action, if any. `memory` must come from `observe` for the same `now`."""
    if not leader_placement.leader_of(now).member:
        return RegionDecision(
            AutopilotDecision(None, "waiting until the leader is recorded as a member"), waits
        )
    evaluation = _Evaluation(now, regions, memory, waits, at, settings)
    for action, why in evaluation.proposals():
        if at >= memory.failures.get(action, (0, -inf))[1]:
            words = why or describe_action(action, now, evaluation.settings)
            return RegionDecision(AutopilotDecision(action, words), evaluation.waits)
    return RegionDecision(
        AutopilotDecision(None, evaluation.describe_waits()), evaluation.waits, evaluation.plans()
    )


def describe_drain_impact(
    now: ClusterObservation,
    regions: RegionObservation,
    memory: AutopilotMemory,
    at: float,
    settings: AutopilotSettings,
) -> str:
    """Describe how draining a voter affects the tolerance of region failures, or return ""."""
    evaluation = _Evaluation(now, regions, memory, PlacementTimers(), at, settings)
    survives = not fatal_now(now, memory)
    return (
        evaluation.describe_blocker()
        or "the cluster can survive the loss of any region at each step" * survives
    )


def voters_wanted(
    now: ClusterObservation, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> int:
    """Return the target number of voters, which exceeds `--voters` if three regions need more."""
    groups = _grouped(now, memory, at, settings, lambda seat: seat.alive, settings.replace_after_s)
    return voter_placement.voters_wanted(tuple(groups), settings.voters)


def _grouped(
    now: ClusterObservation,
    memory: AutopilotMemory,
    at: float,
    settings: AutopilotSettings,
    counts: Callable[[VoterCandidate], bool],
    lost_after_s: float,
) -> dict[VoterGroup, list[VoterCandidate]]:
    """Group the voters, and the other nodes that `counts` accepts.

    The first node of a group is the first to be promoted and the last to be removed.
    """

    def kind(seat: VoterCandidate) -> VoterCondition:
        works = seat.member and memory.health[seat.id].working
        if not is_eligible_voter(seat):
            return "leaving" if works else "gone"
        if works or seat.vote != "voter":
            return "good"
        return "lost" if failing_for(seat, memory, at) >= lost_after_s else "away"

    def rank(seat: VoterCandidate) -> tuple[object, ...]:
        health = memory.health[seat.id]
        return (
            seat.vote != "voter",
            seat.id != now.leader_id,
            stable_in(seat, memory, at, settings) != 0.0 and seat.vote != "voter",
            is_slow(seat, memory, at, settings),
            seat.vote == "none",
            health.tried_at if seat.vote == "none" else 0.0,
            health.setbacks,
            inf if health.ready_since is None else health.ready_since,
            seat.load,
            seat.id,
        )

    alike: dict[tuple[str, bool, VoterCondition], list[VoterCandidate]] = {}
    for seat in sorted(now.seats, key=rank):
        if seat.vote == "voter" or (is_eligible_voter(seat) and counts(seat)):
            alike.setdefault((seat.region, seat.is_witness, kind(seat)), []).append(seat)
    found = {}
    for key in sorted(alike):
        voting = sum(seat.vote == "voter" for seat in alike[key])
        found[VoterGroup(*key, voting, min(len(alike[key]) - voting, voter_placement.STEPS_MAX))] = alike[key]
    return found


class _Evaluation:
    """Evaluates one observation of the cluster."""

    def __init__(
        self,
        now: ClusterObservation,
        regions: RegionObservation,
        memory: AutopilotMemory,
        waits: PlacementTimers,
        at: float,
        settings: AutopilotSettings,
    ) -> None:
        self._now, self._regions, self._memory, self._at = now, regions, memory, at
        self._configured_voters = settings.voters
        self.settings = replace(settings, voters=voters_wanted(now, memory, at, settings))
        self._seats = {seat.id: seat for seat in now.seats}
        self._leader = self._seats[now.leader_id]
        self._voters = [seat for seat in now.seats if seat.vote == "voter"]
        self._learners = [seat for seat in now.seats if seat.vote == "learner"]
        self._order = leader_placement.nearest_first(now, regions)
        self._optimistic_plan = self._assign_plan(self._is_viable, settings.replace_after_s)
        self._at_home = leader_placement.successors_at_home(now, regions, memory, settings)
        self._faster = leader_placement.faster_successors(now, regions, memory, settings)
        alone_at = at if len(self._voters) == 1 else waits.alone_at
        is_forming = at - alone_at < settings.home_after_s
        self._quiet_s = min(settings.stable_s, settings.home_after_s) if is_forming else settings.home_after_s
        self.waits = self._timed(replace(waits, alone_at=alone_at))
        self._is_due = self._optimistic_plan.is_needed or self._has_lasted(
            self.waits.better_since, self._quiet_s
        )
        self._to_learn = self._learners_wanted()
        unneeded = [seat.id for seat in self._learners if seat.id not in self._to_learn]
        self.waits = replace(
            self.waits,
            unready_since=self._since(
                waits.unready_since,
                self._is_due and not self._is_ready(self._optimistic_plan) and regions.drill is None,
            ),
            unneeded_since={id: waits.unneeded_since.get(id, at) for id in unneeded},
        )

    # ---- current state -------------------------------------------------------------------------------------

    def _since(self, before: float | None, is_so: bool) -> float | None:
        return None if not is_so else self._at if before is None else before

    def _has_lasted(self, since: float | None, for_s: float) -> bool:
        return since is not None and self._at - since >= for_s

    def _timed(self, waits: PlacementTimers) -> PlacementTimers:
        is_free = self._regions.drill is None
        could_be_better = bool(self._optimistic_plan.changes) and not self._regions.drained
        is_sound = is_free and not self._optimistic_plan.is_needed
        failing = {seat.region for seat in self._voters if not self._works(seat)}
        # A permanently lost voter at home must not block the leader's return forever.
        is_home_well = not any(
            seat.region == self._regions.home
            and not self._works(seat)
            and failing_for(seat, self._memory, self._at) < self.settings.replace_after_s
            for seat in self._voters
        )
        return replace(
            waits,
            better_since=self._since(waits.better_since, is_sound and not failing and could_be_better),
            abroad_since=self._since(waits.abroad_since, is_sound and is_home_well and bool(self._at_home)),
            slow_since=self._since(waits.slow_since, is_free and bool(self._faster)),
        )

    def _works(self, seat: VoterCandidate) -> bool:
        return self._memory.health[seat.id].working

    def _lives(self, seat: VoterCandidate) -> bool:
        return seat.alive or is_new_learner(seat, self._memory, self._at, self.settings)

    def _is_refused(self, seat: VoterCandidate) -> bool:
        return self._memory.failures.get(Promote(seat.id), (0, 0.0))[0] >= PROMOTIONS_REFUSED_MAX

    def _is_viable(self, seat: VoterCandidate) -> bool:
        is_late = is_slow(seat, self._memory, self._at, self.settings) or self._is_refused(seat)
        return self._lives(seat) and not is_late

    def _lacks_old_values(self, seat: VoterCandidate) -> bool:
        """Return whether the node lacks a payload from before it became ready.

        `settle_s` is added because a node is ready shortly before it has applied the last entries.
        """
        since = self._memory.health[seat.id].ready_since
        if since is None or not seat.value_awaited_s:
            return False
        return self._at - seat.value_awaited_s <= since + self.settings.settle_s

    def _may_vote_now(self, seat: VoterCandidate) -> bool:
        """Return whether a learner can be promoted now.

        An even voter count means that a plan is half done, which is as urgent as having fewer than three voters.
        """
        health = self._memory.health[seat.id]
        if seat.vote != "learner" or self._is_refused(seat) or self._lacks_old_values(seat):
            return False
        if len(self._voters) % 2 == 0 and not health.setbacks:
            return self._has_lasted(health.ready_since, self.settings.first_stable_s)
        return stable_in(seat, self._memory, self._at, self.settings) == 0.0

    def _is_ready(self, plan: _AssignedPlan) -> bool:
        return all(self._may_vote_now(self._seats[id]) for id in plan.newcomers)

    def _groups(
        self, counts: Callable[[VoterCandidate], bool], lost_after_s: float
    ) -> dict[VoterGroup, list[VoterCandidate]]:
        return _grouped(self._now, self._memory, self._at, self.settings, counts, lost_after_s)

    def _assign_plan(self, counts: Callable[[VoterCandidate], bool], lost_after_s: float) -> _AssignedPlan:
        groups = self._groups(counts, lost_after_s)
        placement = voter_placement.plan_placement(tuple(groups), self._order, self._configured_voters)
        voting = {group: group.voting for group in groups}
        changes: list[Promote | Remove] = []
        for group, is_promotion in placement.steps:
            voting[group] += 1 if is_promotion else -1
            seat = groups[group][voting[group] - is_promotion]
            changes.append(Promote(seat.id) if is_promotion else Remove(seat.id))
        return _AssignedPlan(tuple(changes), placement.is_needed)

    def _learners_wanted(self) -> list[str]:
        """Return the nodes that should be learners, most important first.

        The order is: nodes for the current plan, nodes for the plan that follows if absent voters stay down, and nodes
        for unfilled votes.
        """
        wanted = self._optimistic_plan.newcomers if self._is_due else []
        foreseen = self._assign_plan(self._lives, self.settings.prepare_replacement_after_s)
        wanted += [id for id in foreseen.newcomers if foreseen.is_needed or self._seats[id].vote == "learner"]
        groups = self._groups(self._lives, self.settings.prepare_replacement_after_s)
        remaining = sum(group.voting for group in groups if group.kind in ("good", "away"))
        spare = [seat for group, seats in groups.items() for seat in seats[group.voting :]]
        spare.sort(key=lambda seat: (seat.vote == "none", self._order.index(seat.region)))
        first = list(dict.fromkeys(wanted))
        more = [seat.id for seat in spare if seat.id not in first]
        return first + more[: max(0, self.settings.voters - remaining - len(first))]

    # ---- actions -------------------------------------------------------------------------------------------

    def proposals(self) -> Iterator[_Proposal]:
        """Yield the actions that are possible now, most important first."""
        successors = leader_placement.possible_successors(self._now, self._regions, self._memory)
        if self._leader.draining:
            yield from ((HandOver(seat.id), "") for seat in successors)
        if self._regions.drill is None:
            if self._leader.region in self._regions.drained:
                lasting = leader_placement.stable_successors(self._now, self._regions, self._memory)
                yield from self._hand_over(lasting, f"{region_display_name(self._leader.region)} is drained")
            yield from self._voter_changes(successors)
            if self._has_lasted(self.waits.slow_since, self.settings.slow_after_s):
                yield from self._hand_over(
                    self._faster, f"{region_display_name(self._leader.region)} is slow"
                )
            if self._has_lasted(self.waits.abroad_since, self._quiet_s):
                yield from self._hand_over(self._at_home, f"{self._regions.home} is home")
            yield from ((action, "") for action in self._learner_changes())
        yield from ((action, "") for action in new_addresses(self._now))

    def _voter_changes(self, successors: list[VoterCandidate]) -> Iterator[_Proposal]:
        now, memory, settings = self._now, self._memory, self.settings
        failing = {
            seat.id: failing_for(seat, memory, self._at) for seat in self._voters if not self._works(seat)
        }
        for seat in self._voters:
            is_gone = not seat.member or (
                not is_eligible_voter(seat) and failing.get(seat.id, -1) >= settings.settle_s
            )
            if is_gone and removal_is_safe(now, memory, seat.id):
                yield Remove(seat.id), ""
        if any(for_s < min(settings.settle_s, settings.replace_after_s) for for_s in failing.values()):
            return  # too early to know which voters are down
        plan = self._optimistic_plan
        if not self._is_ready(plan):
            is_urgent = len(self._voters) % 2 == 0 or len(self._voters) < 3
            patience_s = settings.even_after_s if is_urgent else settings.drain_patience_s
            if not self._has_lasted(self.waits.unready_since, patience_s):
                return
            plan = self._assign_plan(self._may_vote_now, settings.replace_after_s)
            if not plan.is_needed:
                return
        if not plan.changes or not self._is_due:
            return
        if not plan.is_needed and self._incomplete():
            return  # a departing voter may have data that another is still copying
        if plan.changes[0] != Remove(self._leader.id):
            yield plan.changes[0], ""
        else:
            staying = [seat for seat in successors if Remove(seat.id) not in plan.changes]
            yield from self._hand_over(staying, "this node is about to be demoted from voter")

    def _incomplete(self) -> list[VoterCandidate]:
        return [seat for seat in self._voters if not seat.history_complete]

    def _hand_over(self, successors: list[VoterCandidate], why: str) -> Iterator[_Proposal]:
        """Yield leadership transfers, skipping nodes that are about to lose their vote and would transfer it back."""
        for seat in successors:
            if not self._is_due or Remove(seat.id) not in self._optimistic_plan.changes:
                yield HandOver(seat.id), f"transferring leadership to {seat.id}, because {why}"

    def _learner_changes(self) -> Iterator[Action]:
        settings = self.settings
        yield from useless_learners(self._now, self._memory, self._at, settings)
        unneeded = {
            id: since for id, since in self.waits.unneeded_since.items() if not self._seats[id].needs_log
        }
        for seat in map(self._seats.__getitem__, self._to_learn):
            if seat.vote == "none":
                if len(self._learners) < settings.learners_max:
                    yield Learn(seat.id, seat.address)
                else:
                    yield from map(Remove, unneeded)
        yield from (Remove(id) for id in unneeded if self._has_lasted(unneeded[id], settings.replace_after_s))
        yield from learners_for_keys(self._now, settings)

    # ---- descriptions for operators ------------------------------------------------------------------------

    def describe_waits(self) -> str:
        """Describe what the autopilot is waiting for, or return "" if the voters are at their target."""
        if self._regions.drill is not None:
            return (
                f"a drill of {region_display_name(self._regions.drill)} is running: the voters do not change "
                "until it ends"
            )
        texts = [describe_candidate(seat, self._memory, self._at, self.settings) for seat in self._voters]
        awaited = self._optimistic_plan.newcomers if self._is_due else []
        for seat in map(self._seats.__getitem__, self._to_learn):
            if seat.id in awaited and self._lacks_old_values(seat):
                texts.append(f"the learner {seat.id} is copying large payloads")
            elif not self._may_vote_now(seat) and (seat.id in awaited or not self._is_viable(seat)):
                texts.append(describe_candidate(seat, self._memory, self._at, self.settings))
        if self._is_due and not any(texts) and self._optimistic_plan.changes:
            waited_for = [] if self._optimistic_plan.is_needed else self._incomplete()
            texts += [
                f"the voters will change when the voter {seat.id} has "
                f"{'free disk space' if seat.is_full else 'the full history'}"
                for seat in waited_for
            ] or ["the voters are about to change"]
        if self._leader.region in self._regions.drained:
            texts.append(
                f"{region_display_name(self._leader.region)} is drained, but no voter in another region can "
                "be the leader yet"
            )
        texts += [self.describe_blocker(), self._nodes_short()]
        return "; ".join(text for text in texts if text)

    def describe_blocker(self) -> str:
        """Explain why a flawed placement cannot be changed, or return ""."""
        groups = tuple(self._groups(self._is_viable, self.settings.replace_after_s))
        if self._optimistic_plan.is_needed or any(group.kind == "away" for group in groups):
            return ""
        leaving = [seat.id for seat in self._voters if seat.draining and not seat.keeps_vote]
        if (
            leaving
            or voter_placement.plan_placement(
                groups, self._order, self._configured_voters, ignore_region_risk=True
            ).is_needed
        ):
            cost = cost_of_stopping(self._now, self._memory, leaving[0]) if leaving else ""
            return describe_remedy(
                voter_placement.suggest_nodes(groups, self._order, self._configured_voters),
                cost_of_stopping=cost,
            )
        return ""

    def _nodes_short(self) -> str:
        return describe_shortage(self._now, self._configured_voters, " --region NAME")

    def plans(self) -> tuple[str, ...]:
        """Describe the changes that are waiting for their delay to pass."""
        texts = []
        if (since := self.waits.abroad_since) is not None:
            left_s = max(0.0, since + self._quiet_s - self._at)
            texts.append(
                f"leadership returns to {self._regions.home} in {left_s:.0f} s if the cluster stays healthy"
            )
        if (since := self.waits.better_since) is not None and not self._is_due:
            left_s = since + self._quiet_s - self._at
            texts.append(
                f"the voters move to a better placement in {left_s:.0f} s if the cluster stays healthy"
            )
        if (since := self.waits.slow_since) is not None:
            left_s = max(0.0, since + self.settings.slow_after_s - self._at)
            texts.append(
                f"{region_display_name(self._leader.region)} is slow: if that continues, leadership moves to "
                f"another region in {left_s:.0f} s"
            )
        return tuple(texts)
