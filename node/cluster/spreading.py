"""The autopilot of a cluster with regions: `decide` takes the place of that in `autopilot.py`. Pure.

`placing.py` finds the way of the votes, and `leading.py` the leader's. Here it is decided who goes them, and when.

The rules, beside 1, 5 and 6 of `autopilot.py`
 1. A way is begun when all of its newcomers are ready, so that its even numbers last a commit each. For newcomers
    that are not ready in time it makes do with those that are. A newcomer has every big value that was stored
    before it had caught up: it may be all that its region has.
 2. A way that mends something is gone at once; one by which votes only stand better, after `home_after_s` in which
    all voters worked and no region was drained. So long the leader waits, too, before it returns home. A
    cluster that is being formed does both after `stable_s`.
 3. Where no way is safe it waits, and says which node would make one.
 4. While a drill runs no vote changes, and only a leader that drains moves.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from math import inf
from typing import NamedTuple

from node.cluster import leading, placing
from node.cluster.autopilot import (
    PROMOTIONS_REFUSED_MAX,
    Action,
    AutopilotSettings,
    ClusterNow,
    Decision,
    HandOver,
    Learn,
    Memory,
    Promote,
    Remove,
    Seat,
    failing_for,
    in_words,
    is_new_learner,
    is_slow,
    learners_for_keys,
    may_take_votes,
    new_addresses,
    removal_is_safe,
    seat_outlook,
    stable_in,
    useless_learners,
)
from node.cluster.leading import RegionsNow
from node.cluster.placing import Group, Kind
from node.cluster.shortfall import called, cost_of_stopping, fatal_now, remedy


@dataclass(frozen=True, slots=True, kw_only=True)
class Waits:
    """Since when things are so, by this leader's clock; a new leader begins with none. None: it is not so."""

    alone_at: float = -inf  # when it was last the only voter
    unready_since: float | None = None  # a way waits for its newcomers
    better_since: float | None = None  # all is well, and votes could stand better
    abroad_since: float | None = None  # all is well at home, and the leader is elsewhere
    slow_since: float | None = None  # the leader's region
    unneeded_since: Mapping[str, float] = field(default_factory=dict)  # learners


class Steered(NamedTuple):
    """The outcome of one look."""

    decision: Decision
    waits: Waits
    plans: tuple[str, ...] = ()  # what is done when it has been quiet for long enough, in words


class _Route(NamedTuple):
    """A way, and who goes it."""

    changes: tuple[Promote | Remove, ...]
    is_needed: bool

    @property
    def newcomers(self) -> list[str]:
        return [change.node_id for change in self.changes if isinstance(change, Promote)]


_Wish = tuple[Action, str]  # and why, if `in_words` does not say it


def decide(
    now: ClusterNow, regions: RegionsNow, memory: Memory, waits: Waits, at: float, settings: AutopilotSettings
) -> Steered:
    """The one thing to do now. `memory` is that of `observe` for the same `now`."""
    if not leading.leader_of(now).member:
        return Steered(Decision(None, "waits until the leader is recorded as a member"), waits)
    look = _Look(now, regions, memory, waits, at, settings)
    for action, why in look.wishes():
        if at >= memory.failures.get(action, (0, -inf))[1]:
            words = why or in_words(action, now, look.settings)
            return Steered(Decision(action, words), look.waits)
    return Steered(Decision(None, look.outlook()), look.waits, look.plans())


def drain_outlook(
    now: ClusterNow, regions: RegionsNow, memory: Memory, at: float, settings: AutopilotSettings
) -> str:
    """What the drain of a voter does to the losses of regions that are survived; "": nothing is to be said."""
    look = _Look(now, regions, memory, Waits(), at, settings)
    survives = not fatal_now(now, memory)
    return look.hindrance() or "the loss of any region is survived at each step" * survives


def voters_wanted(now: ClusterNow, memory: Memory, at: float, settings: AutopilotSettings) -> int:
    """More than `--voters` says where three regions need it."""
    groups = _grouped(now, memory, at, settings, lambda seat: seat.alive, settings.replace_after_s)
    return placing.voters_wanted(tuple(groups), settings.voters)


def _grouped(
    now: ClusterNow,
    memory: Memory,
    at: float,
    settings: AutopilotSettings,
    counts: Callable[[Seat], bool],
    lost_after_s: float,
) -> dict[Group, list[Seat]]:
    """The voters, and the others that `counts`. Within a group the first is the first to vote, and the last to go."""

    def kind(seat: Seat) -> Kind:
        works = seat.member and memory.standings[seat.id].working
        if not may_take_votes(seat):
            return "leaving" if works else "gone"
        if works or seat.vote != "voter":
            return "good"
        return "lost" if failing_for(seat, memory, at) >= lost_after_s else "away"

    def rank(seat: Seat) -> tuple[object, ...]:
        standing = memory.standings[seat.id]
        return (
            seat.vote != "voter",
            seat.id != now.leader_id,
            stable_in(seat, memory, at, settings) != 0.0 and seat.vote != "voter",
            is_slow(seat, memory, at, settings),
            seat.vote == "none",
            standing.tried_at if seat.vote == "none" else 0.0,
            standing.falls,
            inf if standing.ready_since is None else standing.ready_since,
            seat.id,
        )

    alike: dict[tuple[str, bool, Kind], list[Seat]] = {}
    for seat in sorted(now.seats, key=rank):
        if seat.vote == "voter" or (may_take_votes(seat) and counts(seat)):
            alike.setdefault((seat.region, seat.is_witness, kind(seat)), []).append(seat)
    found = {}
    for key in sorted(alike):
        voting = sum(seat.vote == "voter" for seat in alike[key])
        found[Group(*key, voting, min(len(alike[key]) - voting, placing.STEPS_MAX))] = alike[key]
    return found


class _Look:
    """One moment."""

    def __init__(
        self,
        now: ClusterNow,
        regions: RegionsNow,
        memory: Memory,
        waits: Waits,
        at: float,
        settings: AutopilotSettings,
    ) -> None:
        self._now, self._regions, self._memory, self._at = now, regions, memory, at
        self._asked = settings.voters
        self.settings = replace(settings, voters=voters_wanted(now, memory, at, settings))
        self._seats = {seat.id: seat for seat in now.seats}
        self._leader = self._seats[now.leader_id]
        self._voters = [seat for seat in now.seats if seat.vote == "voter"]
        self._learners = [seat for seat in now.seats if seat.vote == "learner"]
        self._order = leading.nearest_first(now, regions)
        self._hoped = self._route(self._is_hopeful, settings.replace_after_s)
        self._at_home = leading.heirs_at_home(now, regions, memory, settings)
        self._faster = leading.faster_heirs(now, regions, memory, settings)
        alone_at = at if len(self._voters) == 1 else waits.alone_at
        is_forming = at - alone_at < settings.home_after_s
        self._quiet_s = min(settings.stable_s, settings.home_after_s) if is_forming else settings.home_after_s
        self.waits = self._timed(replace(waits, alone_at=alone_at))
        self._is_due = self._hoped.is_needed or self._has_lasted(self.waits.better_since, self._quiet_s)
        self._to_learn = self._learners_wanted()
        unneeded = [seat.id for seat in self._learners if seat.id not in self._to_learn]
        self.waits = replace(
            self.waits,
            unready_since=self._since(
                waits.unready_since,
                self._is_due and not self._is_ready(self._hoped) and regions.drill is None,
            ),
            unneeded_since={id: waits.unneeded_since.get(id, at) for id in unneeded},
        )

    # ---- what is so ---------------------------------------------------------------------------------------------

    def _since(self, before: float | None, is_so: bool) -> float | None:
        return None if not is_so else self._at if before is None else before

    def _has_lasted(self, since: float | None, for_s: float) -> bool:
        return since is not None and self._at - since >= for_s

    def _timed(self, waits: Waits) -> Waits:
        is_free = self._regions.drill is None
        could_be_better = bool(self._hoped.changes) and not self._regions.drained
        is_sound = is_free and not self._hoped.is_needed
        failing = {seat.region for seat in self._voters if not self._works(seat)}
        # A voter at home that is lost for good does not keep the leader away for ever.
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

    def _works(self, seat: Seat) -> bool:
        return self._memory.standings[seat.id].working

    def _lives(self, seat: Seat) -> bool:
        return seat.alive or is_new_learner(seat, self._memory, self._at, self.settings)

    def _is_refused(self, seat: Seat) -> bool:
        return self._memory.failures.get(Promote(seat.id), (0, 0.0))[0] >= PROMOTIONS_REFUSED_MAX

    def _is_hopeful(self, seat: Seat) -> bool:
        is_late = is_slow(seat, self._memory, self._at, self.settings) or self._is_refused(seat)
        return self._lives(seat) and not is_late

    def _lacks_old_values(self, seat: Seat) -> bool:
        """`settle_s`: it is ready a little before it has applied the last entries."""
        since = self._memory.standings[seat.id].ready_since
        if since is None or not seat.value_awaited_s:
            return False
        return self._at - seat.value_awaited_s <= since + self.settings.settle_s

    def _may_vote_now(self, seat: Seat) -> bool:
        """An even number is in the middle of a way, and as urgent as fewer than three voters."""
        standing = self._memory.standings[seat.id]
        if seat.vote != "learner" or self._is_refused(seat) or self._lacks_old_values(seat):
            return False
        if len(self._voters) % 2 == 0 and not standing.falls:
            return self._has_lasted(standing.ready_since, self.settings.first_stable_s)
        return stable_in(seat, self._memory, self._at, self.settings) == 0.0

    def _is_ready(self, route: _Route) -> bool:
        return all(self._may_vote_now(self._seats[id]) for id in route.newcomers)

    def _groups(self, counts: Callable[[Seat], bool], lost_after_s: float) -> dict[Group, list[Seat]]:
        return _grouped(self._now, self._memory, self._at, self.settings, counts, lost_after_s)

    def _route(self, counts: Callable[[Seat], bool], lost_after_s: float) -> _Route:
        groups = self._groups(counts, lost_after_s)
        way = placing.way(tuple(groups), self._order, self._asked)
        voting = {group: group.voting for group in groups}
        changes: list[Promote | Remove] = []
        for group, is_promotion in way.steps:
            voting[group] += 1 if is_promotion else -1
            seat = groups[group][voting[group] - is_promotion]
            changes.append(Promote(seat.id) if is_promotion else Remove(seat.id))
        return _Route(tuple(changes), way.is_needed)

    def _learners_wanted(self) -> list[str]:
        """For the way ahead; for the next one, if those that are away stay so; then as far as votes are unfilled."""
        wanted = self._hoped.newcomers if self._is_due else []
        foreseen = self._route(self._lives, self.settings.heir_after_s)
        wanted += [id for id in foreseen.newcomers if foreseen.is_needed or self._seats[id].vote == "learner"]
        groups = self._groups(self._lives, self.settings.heir_after_s)
        kept = sum(group.voting for group in groups if group.kind in ("good", "away"))
        spare = [seat for group, seats in groups.items() for seat in seats[group.voting :]]
        spare.sort(key=lambda seat: (seat.vote == "none", self._order.index(seat.region)))
        first = list(dict.fromkeys(wanted))
        more = [seat.id for seat in spare if seat.id not in first]
        return first + more[: max(0, self.settings.voters - kept - len(first))]

    # ---- what to do ---------------------------------------------------------------------------------------------

    def wishes(self) -> Iterator[_Wish]:
        """What could be done now, the most important first."""
        heirs = leading.heirs(self._now, self._regions, self._memory)
        if self._leader.draining:
            yield from ((HandOver(seat.id), "") for seat in heirs)
        if self._regions.drill is None:
            if self._leader.region in self._regions.drained:
                lasting = leading.lasting_heirs(self._now, self._regions, self._memory)
                yield from self._hand_over(lasting, f"{called(self._leader.region)} is drained")
            yield from self._voter_changes(heirs)
            if self._has_lasted(self.waits.slow_since, self.settings.slow_after_s):
                yield from self._hand_over(self._faster, f"{called(self._leader.region)} is slow")
            if self._has_lasted(self.waits.abroad_since, self._quiet_s):
                yield from self._hand_over(self._at_home, f"{self._regions.home} is home")
            yield from ((action, "") for action in self._learner_changes())
        yield from ((action, "") for action in new_addresses(self._now))

    def _voter_changes(self, heirs: list[Seat]) -> Iterator[_Wish]:
        now, memory, settings = self._now, self._memory, self.settings
        failing = {
            seat.id: failing_for(seat, memory, self._at) for seat in self._voters if not self._works(seat)
        }
        for seat in self._voters:
            is_gone = not seat.member or (
                not may_take_votes(seat) and failing.get(seat.id, -1) >= settings.settle_s
            )
            if is_gone and removal_is_safe(now, memory, seat.id):
                yield Remove(seat.id), ""
        if any(for_s < min(settings.settle_s, settings.replace_after_s) for for_s in failing.values()):
            return  # it is not known yet who is there
        route = self._hoped
        if not self._is_ready(route):
            is_urgent = len(self._voters) % 2 == 0 or len(self._voters) < 3
            patience_s = settings.even_after_s if is_urgent else settings.drain_patience_s
            if not self._has_lasted(self.waits.unready_since, patience_s):
                return
            route = self._route(self._may_vote_now, settings.replace_after_s)
            if not route.is_needed:
                return
        if not route.changes or not self._is_due:
            return
        if not route.is_needed and self._incomplete():
            return  # one that is to go may have what another still copies
        if route.changes[0] != Remove(self._leader.id):
            yield route.changes[0], ""
        else:
            staying = [seat for seat in heirs if Remove(seat.id) not in route.changes]
            yield from self._hand_over(staying, "this node is to give up its vote")

    def _incomplete(self) -> list[Seat]:
        return [seat for seat in self._voters if not seat.history_complete]

    def _hand_over(self, heirs: list[Seat], why: str) -> Iterator[_Wish]:
        """Not to one that is about to lose its vote: it would hand back."""
        for seat in heirs:
            if not self._is_due or Remove(seat.id) not in self._hoped.changes:
                yield HandOver(seat.id), f"hands leadership to {seat.id}, because {why}"

    def _learner_changes(self) -> Iterator[Action]:
        settings = self.settings
        yield from useless_learners(self._now, self._memory, self._at, settings)
        unneeded = {
            id: since for id, since in self.waits.unneeded_since.items() if not self._seats[id].has_keys
        }
        for seat in map(self._seats.__getitem__, self._to_learn):
            if seat.vote == "none":
                if len(self._learners) < settings.learners_max:
                    yield Learn(seat.id, seat.address)
                else:
                    yield from map(Remove, unneeded)
        yield from (Remove(id) for id in unneeded if self._has_lasted(unneeded[id], settings.replace_after_s))
        yield from learners_for_keys(self._now, settings)

    # ---- in words -----------------------------------------------------------------------------------------------

    def outlook(self) -> str:
        """What is waited for; "" when the voters are as they should be."""
        if self._regions.drill is not None:
            return f"a drill of {called(self._regions.drill)} runs: no vote changes until it has ended"
        texts = [seat_outlook(seat, self._memory, self._at, self.settings) for seat in self._voters]
        awaited = self._hoped.newcomers if self._is_due else []
        for seat in map(self._seats.__getitem__, self._to_learn):
            if seat.id in awaited and self._lacks_old_values(seat):
                texts.append(f"the learner {seat.id} copies big values")
            elif not self._may_vote_now(seat) and (seat.id in awaited or not self._is_hopeful(seat)):
                texts.append(seat_outlook(seat, self._memory, self._at, self.settings))
        if self._is_due and not any(texts) and self._hoped.changes:
            waited_for = [] if self._hoped.is_needed else self._incomplete()
            texts += [
                f"votes move when the voter {seat.id} has {'room on its disk' if seat.is_full else 'all of history'}"
                for seat in waited_for
            ] or ["votes are about to move"]
        if self._leader.region in self._regions.drained:
            texts.append(f"{called(self._leader.region)} is drained, and no voter elsewhere can lead yet")
        texts += [self.hindrance(), self._nodes_short()]
        return "; ".join(text for text in texts if text)

    def hindrance(self) -> str:
        """Why the voters stay as they are though something is amiss."""
        groups = tuple(self._groups(self._is_hopeful, self.settings.replace_after_s))
        if self._hoped.is_needed or any(group.kind == "away" for group in groups):
            return ""
        leaving = [seat.id for seat in self._voters if seat.draining]
        if leaving or placing.way(groups, self._order, self._asked, is_bold=True).is_needed:
            cost = cost_of_stopping(self._now, self._memory, leaving[0]) if leaving else ""
            return remedy(placing.helpers(groups, self._order, self._asked), cost_of_stopping=cost)
        return ""

    def _nodes_short(self) -> str:
        short = self._asked - sum(may_take_votes(seat) and seat.alive for seat in self._now.seats)
        if short <= 0:
            return ""
        more = "one more node has" if short == 1 else f"{short} more nodes have"
        return f"{more} to join for {self._asked} live voters: thaiyyal-node start --join … --region NAME"

    def plans(self) -> tuple[str, ...]:
        """What waits for the quiet time to pass."""
        texts = []
        if (since := self.waits.abroad_since) is not None:
            left_s = max(0.0, since + self._quiet_s - self._at)
            texts.append(f"the leader returns to {self._regions.home} in {left_s:.0f} s if all stays well")
        if (since := self.waits.better_since) is not None and not self._is_due:
            left_s = since + self._quiet_s - self._at
            texts.append(f"votes move to where they stand better in {left_s:.0f} s if all stays well")
        if (since := self.waits.slow_since) is not None:
            left_s = max(0.0, since + self.settings.slow_after_s - self._at)
            texts.append(
                f"{called(self._leader.region)} is slow: if it stays so, another leads in {left_s:.0f} s"
            )
        return tuple(texts)
