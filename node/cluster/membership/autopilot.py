"""Who votes: decides one step at a time how the set of voters gets to where it should be.

Pure: `observe` keeps what must be remembered from one look to the next in a `Memory`, `decide` says what to do now.
Nothing here reads a clock or does anything; `steering.py` looks again and again while this node leads, and acts.

The rules, in the order of their weight
 1. No change leaves fewer working voters than a majority of the voters after it. Working: alive, and its log within
    `lag_entries_max` entries or `lag_s` of what is committed.
 2. It rests at odd numbers: an even one survives no more losses. The way from one to three passes two, so it is begun
    only when both newcomers are ready, and an even number that cannot be completed within `even_after_s` is undone.
 3. A voter that has not worked for `replace_after_s` is lost. It is replaced when another node is ready; of several
    lost ones pairs are dropped, so that what lives survives more. The last lost one stays: no gain without it.
 4. A voter that drains hands over leadership, then its vote: to a node that is ready, else the set shrinks to the next
    odd number that the living can fill. It waits `drain_patience_s` for a node that is on its way.
 5. Nodes become learners only as far as votes are to be filled. A learner is ready when it works and has the history,
    and may vote when that has been so for `stable_s`, doubled for each time that it fell back lately. While fewer than
    three vote no loss is survived: then `first_stable_s` is enough for one that never fell back.
 6. A living member whose disk has keys of marked data goes on learning without a vote to fill: else it would never
    hear that they are erased. To empty its log is not safe, as a voter that lags may still count on its vote.

Where the nodes that may vote stand in several regions, `spreading.py` decides instead of `decide`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final, Literal

SETBACKS_MAX: Final = 5
"""Doublings of `stable_s`: 10 s become 320 s at the most."""


PROMOTIONS_REFUSED_MAX: Final = 5
"""A learner that the log refused so often does not count as ready for a minute."""

_SLOTS_FOR_REPLACEMENTS: Final = 2
"""Of `learners_max`: not taken by those that learn only for their keys."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AutopilotSettings:
    """The leader's count."""

    voters: int = 3
    """Target number of voters: 3 tolerate one failure, 5 two and 7 three. More would only slow down commits."""
    interval_s: float = 1.0
    """Interval between autopilot checks, well below the delays that it measures. Five times as long in an idle, healthy
    cluster."""
    stable_s: float = 10.0
    """Time that a learner must stay ready before it is promoted to voter. Doubles each time it stops being ready."""
    first_stable_s: float = 2.0
    """Replaces `stable_s` for a learner without setbacks while there are fewer than three voters, because no failure is
    tolerated yet."""
    replace_after_s: float = 300.0
    """Time that a voter may be down before it is replaced. The default allows for a reboot."""
    lag_entries_max: int = 1000
    """Maximum log entries that a node may lag and still count as caught up. Matches Raft's limit for promoting a
    learner."""
    lag_s: float = 1.0
    """A node also counts as caught up if it has everything committed this long ago, because load can exceed
    `lag_entries_max`."""
    even_after_s: float = 15.0
    """Time for which an even number of voters is tolerated before one is removed. Exceeds `stable_s`, so that a briefly
    failing learner is awaited."""
    warm_after_s: float = 30.0
    """Downtime after which a voter's replacement starts catching up (or `replace_after_s`, if shorter). A learner that
    is down this long is removed."""
    settle_s: float = 3.0
    """Grace period before an unreachable departing voter or new learner counts as down, because a new leader or learner
    is not connected yet."""
    drain_patience_s: float = 120.0
    """Time that a draining voter waits for its replacement to catch up before the number of voters shrinks."""
    learner_patience_s: float = 300.0
    """Time that a learner gets to become ready before another node may be added as a learner."""
    forget_falls_s: float = 600.0
    """Time that a learner must stay ready before its earlier setbacks no longer delay its promotion."""
    learners_max: int = 9
    """Maximum learners at once, because the leader sends the whole log to each."""
    home_after_s: float = 600.0
    """Time that the cluster must be stable before leadership returns to the home region and voters are rebalanced
    across regions."""
    slow_commit_s: float = 0.5
    """Round trip to a majority of the voters above which a region counts as slow. Distance alone never causes this
    latency."""
    slow_after_s: float = 60.0
    """Time that the leader's region must be slow before leadership moves to a faster one, since changing leaders also
    has a cost."""

    def __post_init__(self) -> None:
        if self.voters not in (1, 3, 5, 7):
            raise ValueError(f"voters must be 1, 3, 5 or 7, not {self.voters}")
        if self.even_after_s <= self.stable_s:
            raise ValueError(
                "even_after_s must exceed stable_s, or a node that stumbles once undoes a promotion"
            )

    @property
    def prepare_replacement_after_s(self) -> float:
        """How long a voter is away before another node begins to learn for it."""
        return min(self.warm_after_s, self.replace_after_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class VoterCandidate:
    """One node that votes, learns, or may, as the leader sees it now."""

    id: str
    vote: Literal["voter", "learner", "none"] = "none"  # by the newest configuration of the log
    member: bool = True  # in the replicated list of members
    may_vote: bool = True  # its role
    alive: bool = True  # gossip says so, and its raft link is up if it votes or learns
    draining: bool = False
    history_complete: bool = False
    has_keys: bool = False  # of marked data, on its disk
    match: int = 0  # what of the log it has acknowledged
    address: str = ""  # as its member entry says
    log_address: str = ""  # as the log's configuration says
    region: str = ""
    is_witness: bool = False
    is_full: bool = False  # its disk
    value_awaited_s: float = 0.0  # for so long it has lacked a big value, though it counts as complete
    is_excused: bool = False  # a drill silences it: that time does not count against it


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterObservation:
    """A moment of the cluster, seen by its leader. Each id once."""

    leader_id: str
    commit_index: int
    seats: tuple[VoterCandidate, ...]


@dataclass(frozen=True, slots=True)
class Promote:
    node_id: str


@dataclass(frozen=True, slots=True)
class Remove:
    """From the log's configuration: it neither votes nor learns any more."""

    node_id: str


@dataclass(frozen=True, slots=True)
class Learn:
    """Make it a learner."""

    node_id: str
    address: str


@dataclass(frozen=True, slots=True)
class Readdress:
    node_id: str
    address: str


@dataclass(frozen=True, slots=True)
class HandOver:
    """Leadership goes to another voter."""

    node_id: str


Action = Promote | Remove | Learn | Readdress | HandOver


@dataclass(frozen=True, slots=True, kw_only=True)
class CandidateHealth:
    """What is remembered of one node. Times are the caller's monotonic ones; None: it is not so now."""

    working: bool = False
    failing_since: float | None = None  # not working
    ready_since: float | None = None
    draining_since: float | None = None
    learner_since: float | None = None
    tried_at: float = float("-inf")  # when it was last dropped as a learner
    setbacks: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class AutopilotMemory:
    """What one leader remembers between two looks; a new leader begins with none."""

    health: Mapping[str, CandidateHealth] = field(default_factory=dict)
    voters: int = 0
    commits: tuple[tuple[float, int], ...] = ()  # (when, commit index): back to the last one older than lag_s
    even_since: float | None = None
    surplus_since: float | None = None  # more learners than are needed
    failures: Mapping[Action, tuple[int, float]] = field(default_factory=dict)  # how often, not again before


@dataclass(frozen=True, slots=True)
class AutopilotDecision:
    action: Action | None
    next: str
    """What it does or waits for, in words; "" when nothing is left to do."""


def majority(voters: int) -> int:
    """How many of `voters` can decide."""
    return voters // 2 + 1


# ---- what is remembered -----------------------------------------------------------------------------------------


def observe(
    now: ClusterObservation, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> AutopilotMemory:
    """`memory` after this look. Nodes that are no longer seen are forgotten."""
    commits = (*memory.commits, (at, now.commit_index))
    while len(commits) > 1 and commits[1][0] <= at - settings.lag_s:
        commits = commits[1:]
    # The reference is never younger than lag_s, unless there is none: then what is committed now.
    reference = commits[0][1] if commits[0][0] <= at - settings.lag_s else now.commit_index
    health = {
        seat.id: _update_health(
            seat, memory.health.get(seat.id, CandidateHealth()), now, at, settings, reference=reference
        )
        for seat in now.seats
    }
    voters = sum(seat.vote == "voter" for seat in now.seats)
    even_since = None
    if voters % 2 == 0:
        even_since = memory.even_since if memory.even_since is not None else at
    seen = replace(
        memory,
        health=health,
        voters=voters,
        commits=commits,
        even_since=even_since,
        failures={action: known for action, known in memory.failures.items() if at < known[1] + 60.0},
    )
    useful = _promotable_learners(now, seen, at, settings)
    wanted = _learners_wanted(now, seen, at, settings)
    # One that is not ready may stay until enough are: to drop it and take it again would go on for ever.
    ready = sum(health[seat.id].ready_since is not None for seat in useful)
    surplus = len(useful) > wanted and ready >= wanted
    since = memory.surplus_since if memory.surplus_since is not None else at
    return replace(seen, surplus_since=since if surplus else None)


def record_failure(memory: AutopilotMemory, action: Action, at: float) -> AutopilotMemory:
    """`memory` after `action` was refused or did not come about: it is tried again, each time a bit later."""
    count = memory.failures.get(action, (0, 0.0))[0] + 1
    return replace(memory, failures={**memory.failures, action: (count, at + min(2.0**count, 30.0))})


def _update_health(
    seat: VoterCandidate,
    before: CandidateHealth,
    now: ClusterObservation,
    at: float,
    settings: AutopilotSettings,
    *,
    reference: int,
) -> CandidateHealth:
    leads = seat.id == now.leader_id
    keeps_up = seat.match > 0 and (
        now.commit_index - seat.match <= settings.lag_entries_max or seat.match >= reference
    )
    working = leads or (seat.alive and keeps_up)
    ready = working and seat.history_complete and seat.member and seat.may_vote and not seat.draining
    setbacks = before.setbacks
    if before.ready_since is not None:
        if at - before.ready_since >= settings.forget_falls_s:
            setbacks = 0
        if not ready:
            setbacks = min(setbacks + 1, SETBACKS_MAX)
    return CandidateHealth(
        working=working,
        failing_since=None if working else _since(None if seat.is_excused else before.failing_since, at),
        ready_since=_since(before.ready_since, at) if ready else None,
        draining_since=_since(before.draining_since, at) if seat.draining else None,
        learner_since=_since(before.learner_since, at) if seat.vote == "learner" else None,
        tried_at=at if before.learner_since is not None and seat.vote == "none" else before.tried_at,
        setbacks=setbacks,
    )


def _since(before: float | None, at: float) -> float:
    return at if before is None else before


# ---- what is so --------------------------------------------------------------------------------------------------


def working_voters(now: ClusterObservation, memory: AutopilotMemory) -> int:
    """Voters that live and keep up."""
    return sum(seat.vote == "voter" and memory.health[seat.id].working for seat in now.seats)


def losses_survived(now: ClusterObservation, memory: AutopilotMemory) -> int:
    """How many of the working voters may die before the cluster stops."""
    voters = sum(seat.vote == "voter" for seat in now.seats)
    return max(0, working_voters(now, memory) - majority(voters)) if voters else 0


def removal_is_safe(now: ClusterObservation, memory: AutopilotMemory, node_id: str) -> bool:
    """Whether the voters without `node_id` would have a working majority."""
    rest = [seat for seat in now.seats if seat.vote == "voter" and seat.id != node_id]
    return bool(rest) and sum(memory.health[seat.id].working for seat in rest) >= majority(len(rest))


def is_eligible_voter(seat: VoterCandidate) -> bool:
    """A node that could vote in the long run."""
    return seat.member and seat.may_vote and not seat.draining


def failing_for(seat: VoterCandidate, memory: AutopilotMemory, at: float) -> float:
    """Seconds since it last worked."""
    since = memory.health[seat.id].failing_since
    return 0.0 if since is None else at - since


def stable_in(
    seat: VoterCandidate, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> float | None:
    """Seconds until a node that is ready may vote; None when it is not ready."""
    node_health = memory.health[seat.id]
    if node_health.ready_since is None:
        return None
    urgent = memory.voters < 3 and not node_health.setbacks
    stable_s = settings.first_stable_s if urgent else settings.stable_s * 2.0**node_health.setbacks
    return max(0.0, node_health.ready_since + stable_s - at)


def _remaining_voters(
    now: ClusterObservation, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> list[VoterCandidate]:
    """Voters that are expected to go on voting."""
    return [
        seat
        for seat in now.seats
        if seat.vote == "voter"
        and is_eligible_voter(seat)
        and failing_for(seat, memory, at) < settings.prepare_replacement_after_s
    ]


def _learners_wanted(
    now: ClusterObservation, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> int:
    return max(0, settings.voters - len(_remaining_voters(now, memory, at, settings)))


def is_slow(seat: VoterCandidate, memory: AutopilotMemory, at: float, settings: AutopilotSettings) -> bool:
    """A learner that is not ready after `learner_patience_s`."""
    node_health = memory.health[seat.id]
    since = node_health.learner_since
    return node_health.ready_since is None and since is not None and at - since >= settings.learner_patience_s


def is_new_learner(
    seat: VoterCandidate, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> bool:
    """It was just made one, or the leader is new: the link to it need not be up yet."""
    since = memory.health[seat.id].learner_since
    return since is not None and at - since < settings.settle_s


def _promotable_learners(
    now: ClusterObservation, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> list[VoterCandidate]:
    """Learners that may yet vote."""
    return [
        seat
        for seat in now.seats
        if seat.vote == "learner"
        and is_eligible_voter(seat)
        and not (not seat.alive and failing_for(seat, memory, at) >= settings.warm_after_s)
    ]


# ---- what to do --------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _Plan:
    """Where the voters are to get to."""

    voters: tuple[VoterCandidate, ...]
    target: tuple[str, ...]  # ids; () when nobody may vote
    lost: frozenset[str]


def _plan(
    now: ClusterObservation,
    memory: AutopilotMemory,
    at: float,
    settings: AutopilotSettings,
    *,
    optimistic: bool,
) -> _Plan:
    """`hopeful`: as if every living node that may vote were ready."""
    health = memory.health
    voters = tuple(seat for seat in now.seats if seat.vote == "voter")
    staying = [seat for seat in voters if is_eligible_voter(seat)]
    lost = [seat for seat in staying if failing_for(seat, memory, at) >= settings.replace_after_s]
    good = [seat for seat in staying if seat not in lost]
    good.sort(key=lambda seat: (seat.id != now.leader_id, not health[seat.id].working, seat.id))
    fresh = [
        seat
        for seat in now.seats
        if is_eligible_voter(seat)
        and (
            (seat.vote != "voter" and (seat.alive or is_new_learner(seat, memory, at, settings)))
            if optimistic
            else (
                seat.vote == "learner"
                and stable_in(seat, memory, at, settings) == 0.0
                and memory.failures.get(Promote(seat.id), (0, 0.0))[0] < PROMOTIONS_REFUSED_MAX
            )
        )
    ]
    fresh.sort(key=lambda seat: (health[seat.id].setbacks, health[seat.id].ready_since or 0.0, seat.id))
    ranked = [*good, *fresh, *lost]
    size = min(settings.voters, len(good) + len(fresh) + min(1, len(lost)))
    size -= 1 - size % 2 if size else 0
    return _Plan(voters, tuple(seat.id for seat in ranked[:size]), frozenset(seat.id for seat in lost))


def decide(
    now: ClusterObservation, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> AutopilotDecision:
    """The one thing to do now, and what is next in words. `memory` is that of `observe` for the same `now`."""
    if not any(seat.id == now.leader_id and seat.member for seat in now.seats):
        return AutopilotDecision(None, "waits until the leader is recorded as a member")
    for action in _proposed_actions(now, memory, at, settings):
        if at >= memory.failures.get(action, (0, float("-inf")))[1]:
            return AutopilotDecision(action, describe_action(action, now, settings))
    return AutopilotDecision(None, _describe_waits(now, memory, at, settings))


def _proposed_actions(
    now: ClusterObservation, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> Iterable[Action]:
    """What could be done now, the most important first."""
    plan = _plan(now, memory, at, settings, optimistic=False)
    yield from _hand_over(now, memory, plan)
    yield from _voter_changes(now, memory, at, settings, plan)
    yield from _learner_changes(now, memory, at, settings)
    yield from new_addresses(now)


def new_addresses(now: ClusterObservation) -> Iterable[Action]:
    """For those that are no longer where the log's configuration says."""
    for seat in now.seats:
        if seat.vote != "none" and seat.member and seat.alive and seat.address not in ("", seat.log_address):
            yield Readdress(seat.id, seat.address)


def _hand_over(now: ClusterObservation, memory: AutopilotMemory, plan: _Plan) -> Iterable[Action]:
    """A leader that is to vote no more gives leadership away first."""
    leader = next(seat for seat in now.seats if seat.id == now.leader_id)
    if not leader.draining or not plan.target:
        return
    successors = [seat for seat in plan.voters if is_eligible_voter(seat) and memory.health[seat.id].working]
    for successor in sorted(successors, key=lambda seat: (-seat.match, seat.id)):
        yield HandOver(successor.id)


def _voter_changes(
    now: ClusterObservation, memory: AutopilotMemory, at: float, settings: AutopilotSettings, plan: _Plan
) -> Iterable[Action]:
    health = memory.health
    leaving = [seat for seat in plan.voters if seat.id not in plan.target and seat.id != now.leader_id]
    spare = sorted(leaving, key=lambda seat: (not health[seat.id].working, seat.id), reverse=True)
    is_long_even = memory.even_since is not None and at - memory.even_since >= settings.even_after_s
    is_too_many = len(plan.voters) > settings.voters or is_long_even
    if not plan.target:  # all drain: an odd number of them keep their votes
        if is_too_many:
            yield from (Remove(seat.id) for seat in spare if _safe(plan, memory, without=seat))
        return
    for seat in leaving:
        unwanted = not is_eligible_voter(seat) and failing_for(seat, memory, at) >= settings.settle_s
        if (seat.id in plan.lost or unwanted) and _safe(plan, memory, without=seat):
            yield Remove(seat.id)
    voting = {seat.id for seat in plan.voters}
    newcomers = [node_id for node_id in plan.target if node_id not in voting]
    if newcomers:
        if _safe(plan, memory, newcomer=True):
            yield from map(Promote, newcomers)
        return
    for seat in leaving:
        if not is_eligible_voter(seat) and _safe(plan, memory, without=seat):
            if _awaits_replacement(now, memory, at, settings, plan, seat):
                continue
            yield Remove(seat.id)
    if is_too_many:
        for seat in spare:
            if is_eligible_voter(seat) and _safe(plan, memory, without=seat):
                yield Remove(seat.id)


def _safe(
    plan: _Plan, memory: AutopilotMemory, *, without: VoterCandidate | None = None, newcomer: bool = False
) -> bool:
    """Rule 1 for the voters after the change; a newcomer is ready, so it works."""
    after = [seat for seat in plan.voters if seat is not without]
    working = sum(memory.health[seat.id].working for seat in after) + newcomer
    return working >= majority(len(after) + newcomer)


def _awaits_replacement(
    now: ClusterObservation,
    memory: AutopilotMemory,
    at: float,
    settings: AutopilotSettings,
    plan: _Plan,
    seat: VoterCandidate,
) -> bool:
    """A draining voter that works may wait for its heir: until then the others are no worse off."""
    since = memory.health[seat.id].draining_since
    if since is None or at - since >= settings.drain_patience_s or len(plan.voters) > settings.voters:
        return False
    hoped = _plan(now, memory, at, settings, optimistic=True)
    return len(plan.voters) % 2 == 1 and len(hoped.target) > len(plan.target)


def _learner_changes(
    now: ClusterObservation, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> Iterable[Action]:
    health = memory.health
    learners = [seat for seat in now.seats if seat.vote == "learner"]
    useful = _promotable_learners(now, memory, at, settings)
    yield from useless_learners(now, memory, at, settings)
    wanted = _learners_wanted(now, memory, at, settings)
    slow = [seat for seat in useful if is_slow(seat, memory, at, settings)]
    standby = [seat for seat in now.seats if seat.vote == "none" and is_eligible_voter(seat) and seat.alive]
    standby.sort(key=lambda seat: (health[seat.id].tried_at, health[seat.id].setbacks, seat.id))
    if len(useful) - len(slow) < wanted and standby:
        if len(learners) < settings.learners_max:
            yield Learn(standby[0].id, standby[0].address)
        elif slow:
            yield Remove(slow[0].id)
    if memory.surplus_since is not None and at - memory.surplus_since >= settings.replace_after_s:
        yield from (Remove(seat.id) for seat in [*slow, *reversed(useful)] if not seat.has_keys)
    yield from learners_for_keys(now, settings)


def useless_learners(
    now: ClusterObservation, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> Iterable[Action]:
    """Removes those that will never vote, and have no keys to erase."""
    useful = _promotable_learners(now, memory, at, settings)
    for seat in now.seats:
        is_linking = seat.has_keys and seat.member and is_new_learner(seat, memory, at, settings)
        if seat.vote == "learner" and seat not in useful and not _follows_erasures(seat) and not is_linking:
            yield Remove(seat.id)


def learners_for_keys(now: ClusterObservation, settings: AutopilotSettings) -> Iterable[Action]:
    """Rule 6."""
    if sum(seat.vote == "learner" for seat in now.seats) < settings.learners_max - _SLOTS_FOR_REPLACEMENTS:
        yield from (
            Learn(seat.id, seat.address)
            for seat in now.seats
            if seat.vote == "none" and _follows_erasures(seat)
        )


def _follows_erasures(seat: VoterCandidate) -> bool:
    """Rule 6."""
    return seat.has_keys and seat.member and seat.alive


# ---- in words ----------------------------------------------------------------------------------------------------


def describe_action(action: Action, now: ClusterObservation, settings: AutopilotSettings) -> str:
    """What `action` does."""
    voters = sum(seat.vote == "voter" for seat in now.seats)
    match action:
        case Promote(node_id):
            return f"makes {node_id} a voter ({voters} vote, {settings.voters} wanted)"
        case Remove(node_id):
            vote = next(seat.vote for seat in now.seats if seat.id == node_id)
            return f"takes the {vote} {node_id} out of the log's members"
        case Learn(node_id):
            return f"makes {node_id} a learner ({voters} vote, {settings.voters} wanted)"
        case Readdress(node_id, address):
            return f"records that {node_id} is at {address} now"
        case HandOver(node_id):
            return f"hands leadership to {node_id}, because this node drains"


def _describe_waits(
    now: ClusterObservation, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> str:
    """What is waited for; "" when the voters are as they should be."""
    voters = [seat for seat in now.seats if seat.vote == "voter"]
    texts = [_describe_voter(seat, memory, at, settings) for seat in voters]
    if len([seat for seat in voters if is_eligible_voter(seat)]) < settings.voters or any(texts):
        texts += [
            _describe_learner(seat, memory, at, settings)
            for seat in now.seats
            if seat.vote == "learner" and is_eligible_voter(seat)
        ]
    short = settings.voters - len(
        [s for s in now.seats if is_eligible_voter(s) and (s.alive or s.id == now.leader_id)]
    )
    if short > 0:
        more = "one more node has" if short == 1 else f"{short} more nodes have"
        texts.append(f"{more} to join for {settings.voters} live voters: thaiyyal-node start --join …")
    return "; ".join(text for text in texts if text)


def describe_candidate(
    seat: VoterCandidate, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> str:
    """What one node waits for; "" when nothing."""
    if seat.vote == "voter":
        return _describe_voter(seat, memory, at, settings)
    return _describe_learner(seat, memory, at, settings) if seat.vote == "learner" else ""


def _describe_voter(
    seat: VoterCandidate, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> str:
    silent = failing_for(seat, memory, at)
    if not seat.member:
        return f"{seat.id} was removed and still votes: its removal waits until the others are a majority"
    if seat.draining:
        return f"{seat.id} drains and keeps its vote until another node can take it over"
    if memory.health[seat.id].working:
        return ""
    if seat.is_excused:
        return f"the voter {seat.id} is silent in a drill of its region"
    if silent < settings.replace_after_s:
        left = settings.replace_after_s - silent
        since = f"is away for {silent:.0f} s" if silent >= 1 else "has just gone"
        return f"the voter {seat.id} {since}: start it again, or another node takes its place in {left:.0f} s"
    return f"the voter {seat.id} is lost; it is replaced as soon as another node is ready to vote"


def _describe_learner(
    seat: VoterCandidate, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> str:
    if not seat.alive:
        return f"the learner {seat.id} is away"
    if not memory.health[seat.id].working:
        return f"the learner {seat.id} catches up"
    if not seat.history_complete:
        return f"the learner {seat.id} copies the history"
    if seat.has_keys and (seat.draining or memory.voters >= settings.voters):
        return f"the learner {seat.id} has keys of marked data, and follows the log to erase them with the others"
    left = stable_in(seat, memory, at, settings)
    if left:
        return f"the learner {seat.id} may vote in {left:.0f} s if it stays well"
    return f"the learner {seat.id} is ready and waits for another: an even number of voters survives no more losses"
