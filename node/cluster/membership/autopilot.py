"""The autopilot, which decides one step at a time how to reach the target set of voters.

The module is pure. `observe` carries state from one check to the next in an `AutopilotMemory`, and `decide` returns the
next action. `controller.py` calls both regularly on the leader, and carries out the actions.

The rules, in order of priority:

- Rule 1: After every change, a majority of the voters must be working. A node is working if it is alive and its log is
  within `lag_entries_max` entries or `lag_s` of the commit index. A voter's log must also not be stuck.
- Rule 2: The number of voters settles at an odd number, because an even one tolerates no additional failure. Growing
  from one to three passes through two, so it starts only when both new nodes are ready. An even number that lasts for
  `even_after_s` is undone.
- Rule 3: A voter that has not been working for `replace_after_s` is lost, and is replaced once another node is ready.
  Lost voters are otherwise removed in pairs, so that the rest tolerate more failures. The last one stays, because
  removing it gains nothing.
- Rule 4: A draining voter transfers leadership. Unless it `keeps_vote`, it then transfers its vote to a ready node. If
  none is ready, the set shrinks to the next odd number that live nodes can fill. It waits up to `drain_patience_s` for
  a node that is catching up.
- Rule 5: Nodes become learners only when voters are needed. A learner is ready when it is working and has the history.
  It can be promoted after being ready for `stable_s`, doubled for each recent setback. Fewer than three voters tolerate
  no failure, so `first_stable_s` is then enough for a learner without setbacks.
- Rule 6: A live member that has keys for classified data on its disk stays a learner even if no voter is needed.
  Otherwise it would never learn that the keys were erased. So does a member whose replica may have a tenant that has
  left the partition, until it has erased that tenant. Clearing its log is unsafe, because a lagging voter may still
  count on its vote.

A feature can replace `decide` through a `VoterPolicy`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final, Literal

from thaiyyal._backoff import backoff_s

SETBACKS_MAX: Final = 5
"""The maximum number of times that `stable_s` is doubled, so 10 s grows to at most 320 s."""


PROMOTIONS_REFUSED_MAX: Final = 5
"""After Raft rejects this many promotions of a learner, it does not count as ready for a minute."""

STUCK_S: Final = 5.0
"""How long a voter that is behind may store nothing before it counts as not working."""

_SLOTS_FOR_REPLACEMENTS: Final = 2
"""The slots of `learners_max` that are unavailable to nodes that are learners only because of rule 6."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AutopilotSettings:
    """Settings of the autopilot. Only the leader's values take effect."""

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
    """Time that a departing voter waits for its replacement to catch up before the number of voters shrinks."""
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
                "even_after_s must exceed stable_s; otherwise one brief failure of a node undoes a promotion"
            )

    @property
    def prepare_replacement_after_s(self) -> float:
        """The downtime of a voter after which its replacement becomes a learner."""
        return min(self.warm_after_s, self.replace_after_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class VoterCandidate:
    """A voter, a learner or a node that could become one, as the leader currently sees it."""

    id: str
    vote: Literal["voter", "learner", "none"] = "none"  # in the latest Raft configuration
    member: bool = True  # in the replicated list of members
    may_vote: bool = True  # its role allows it to vote
    alive: bool = True  # alive in gossip and, for a voter or learner, connected for Raft
    draining: bool = False
    keeps_vote: bool = False  # it is a voter that drains for a restart
    history_complete: bool = False
    has_keys: bool = False  # its disk holds keys for classified data
    has_old_tenants: bool = False  # its disk may hold tenants that have left the partition
    match: int = 0  # the last log index that it acknowledged
    address: str = ""  # from its member entry
    log_address: str = ""  # from the Raft configuration
    region: str = ""
    is_witness: bool = False
    is_full: bool = False  # its disk is full
    value_awaited_s: float = 0.0  # how long it has lacked a payload while counting as complete
    is_excused: bool = False  # isolated by a drill, which does not count as downtime
    load: int = 0  # among equal candidates, the one with the lowest load gets the vote

    @property
    def needs_log(self) -> bool:
        """Whether it must follow the log in order to erase data from its disk (rule 6)."""
        return self.has_keys or self.has_old_tenants


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterObservation:
    """The leader's view of the cluster at one instant. Each node appears once."""

    leader_id: str
    commit_index: int
    seats: tuple[VoterCandidate, ...]


@dataclass(frozen=True, slots=True)
class Promote:
    node_id: str


@dataclass(frozen=True, slots=True)
class Remove:
    """Removes a voter or learner from the Raft configuration."""

    node_id: str


@dataclass(frozen=True, slots=True)
class Learn:
    """Adds a node to the Raft configuration as a learner."""

    node_id: str
    address: str


@dataclass(frozen=True, slots=True)
class Readdress:
    node_id: str
    address: str


@dataclass(frozen=True, slots=True)
class HandOver:
    """Transfers leadership to another voter."""

    node_id: str


Action = Promote | Remove | Learn | Readdress | HandOver


@dataclass(frozen=True, slots=True, kw_only=True)
class CandidateHealth:
    """The health history of one node. Times are monotonic, and None means that the condition does not hold now."""

    working: bool = False
    failing_since: float | None = None  # not working
    ready_since: float | None = None
    draining_since: float | None = None
    drain_index: int = 0  # the commit index when its drain was first observed
    behind: tuple[int, float] | None = None  # its match while it lacks committed entries, and since when
    learner_since: float | None = None
    tried_at: float = float("-inf")  # when it was last dropped as a learner
    setbacks: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class AutopilotMemory:
    """The state that a leader carries between autopilot checks. A new leader starts with an empty one."""

    health: Mapping[str, CandidateHealth] = field(default_factory=dict)
    voters: int = 0
    # (time, commit index), back to the newest that is older than `lag_s`
    commits: tuple[tuple[float, int], ...] = ()
    even_since: float | None = None
    surplus_since: float | None = None  # more learners than are needed
    failures: Mapping[Action, tuple[int, float]] = field(default_factory=dict)  # (count, earliest retry)


@dataclass(frozen=True, slots=True)
class AutopilotDecision:
    action: Action | None
    next: str
    """A description of the current action or blocker, or "" if there is nothing to do."""


def majority(voters: int) -> int:
    """Return the quorum size for this number of voters."""
    return voters // 2 + 1


# ---- state between checks ----------------------------------------------------------------------------------


def observe(
    now: ClusterObservation, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> AutopilotMemory:
    """Return `memory` updated with this observation. Nodes that are no longer observed are dropped."""
    commits = (*memory.commits, (at, now.commit_index))
    while len(commits) > 1 and commits[1][0] <= at - settings.lag_s:
        commits = commits[1:]
    # Compare with a commit index that is at least `lag_s` old, or with the current one if there is none.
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
    # Retain unready learners until enough are ready. Otherwise they would be removed and added again forever.
    ready = sum(health[seat.id].ready_since is not None for seat in useful)
    surplus = len(useful) > wanted and ready >= wanted
    since = memory.surplus_since if memory.surplus_since is not None else at
    return replace(seen, surplus_since=since if surplus else None)


def record_failure(memory: AutopilotMemory, action: Action, at: float) -> AutopilotMemory:
    """Return `memory` updated so that the failed or rejected `action` is retried with backoff."""
    count = memory.failures.get(action, (0, 0.0))[0] + 1
    return replace(memory, failures={**memory.failures, action: (count, at + backoff_s(count, 1.0, 30.0))})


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
    behind = None
    if seat.vote == "voter" and seat.match < now.commit_index:
        behind = before.behind if before.behind and before.behind[0] == seat.match else (seat.match, at)
    working = leads or (seat.alive and keeps_up and (behind is None or at - behind[1] < STUCK_S))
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
        drain_index=(before.drain_index or now.commit_index) if seat.draining else 0,
        behind=behind,
        learner_since=_since(before.learner_since, at) if seat.vote == "learner" else None,
        tried_at=at if before.learner_since is not None and seat.vote == "none" else before.tried_at,
        setbacks=setbacks,
    )


def _since(before: float | None, at: float) -> float:
    return at if before is None else before


# ---- current health ----------------------------------------------------------------------------------------


def working_voters(now: ClusterObservation, memory: AutopilotMemory) -> int:
    """Return the number of voters that are alive and caught up."""
    return sum(seat.vote == "voter" and memory.health[seat.id].working for seat in now.seats)


def losses_survived(now: ClusterObservation, memory: AutopilotMemory) -> int:
    """Return how many working voters can fail without stopping the cluster."""
    voters = sum(seat.vote == "voter" for seat in now.seats)
    return max(0, working_voters(now, memory) - majority(voters)) if voters else 0


def removal_is_safe(now: ClusterObservation, memory: AutopilotMemory, node_id: str) -> bool:
    """Whether the voters without `node_id` would have a working majority."""
    rest = [seat for seat in now.seats if seat.vote == "voter" and seat.id != node_id]
    return bool(rest) and sum(memory.health[seat.id].working for seat in rest) >= majority(len(rest))


def can_stop(now: ClusterObservation, memory: AutopilotMemory, node_id: str) -> bool:
    """Return whether a majority of the voters would work while this draining one is stopped.

    Only voters that have stored its drain count. Those that began to drain earlier may be stopped at any time.
    """
    voters, health = [seat for seat in now.seats if seat.vote == "voter"], memory.health

    def turn(id: str) -> tuple[float, str]:
        return _since(health[id].draining_since, float("inf")), id

    staying = [
        seat
        for seat in voters
        if health[seat.id].working
        and turn(seat.id) > turn(node_id)
        and (seat.id == now.leader_id or seat.match >= health[node_id].drain_index)
    ]
    return len(staying) >= majority(len(voters))


def is_eligible_voter(seat: VoterCandidate) -> bool:
    """Return whether the node can be a voter in the long term."""
    return seat.member and seat.may_vote and (seat.keeps_vote or not seat.draining)


def failing_for(seat: VoterCandidate, memory: AutopilotMemory, at: float) -> float:
    """Return the seconds since the node was last working."""
    since = memory.health[seat.id].failing_since
    return 0.0 if since is None else at - since


def stable_in(
    seat: VoterCandidate, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> float | None:
    """Return the seconds until the node can be promoted, or None if it is not ready."""
    node_health = memory.health[seat.id]
    if node_health.ready_since is None:
        return None
    urgent = memory.voters < 3 and not node_health.setbacks
    stable_s = settings.first_stable_s if urgent else settings.stable_s * 2.0**node_health.setbacks
    return max(0.0, node_health.ready_since + stable_s - at)


def _remaining_voters(
    now: ClusterObservation, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> list[VoterCandidate]:
    """Return the voters that are expected to remain voters."""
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
    """Return whether a learner is still not ready after `learner_patience_s`."""
    node_health = memory.health[seat.id]
    since = node_health.learner_since
    return node_health.ready_since is None and since is not None and at - since >= settings.learner_patience_s


def is_new_learner(
    seat: VoterCandidate, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> bool:
    """Return whether the learner, or the leader, is so new that they may not be connected yet."""
    since = memory.health[seat.id].learner_since
    return since is not None and at - since < settings.settle_s


def _promotable_learners(
    now: ClusterObservation, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> list[VoterCandidate]:
    """Return the learners that may still become voters."""
    return [
        seat
        for seat in now.seats
        if seat.vote == "learner"
        and is_eligible_voter(seat)
        and not (not seat.alive and failing_for(seat, memory, at) >= settings.warm_after_s)
    ]


# ---- decisions ---------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _Plan:
    """The current and the target set of voters."""

    voters: tuple[VoterCandidate, ...]
    target: tuple[str, ...]  # node ids; empty if no node is eligible
    lost: frozenset[str]


def _plan(
    now: ClusterObservation,
    memory: AutopilotMemory,
    at: float,
    settings: AutopilotSettings,
    *,
    optimistic: bool,
) -> _Plan:
    """Choose the target voters. With `optimistic`, assume that every live, eligible node is ready."""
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
    """Return the next action, if any, with a description. `memory` must come from `observe` for the same `now`."""
    if not any(seat.id == now.leader_id and seat.member for seat in now.seats):
        return AutopilotDecision(None, "waiting until the leader is recorded as a member")
    for action in _proposed_actions(now, memory, at, settings):
        if at >= memory.failures.get(action, (0, float("-inf")))[1]:
            return AutopilotDecision(action, describe_action(action, now, settings))
    return AutopilotDecision(None, _describe_waits(now, memory, at, settings))


def _proposed_actions(
    now: ClusterObservation, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> Iterable[Action]:
    """Yield the actions that are possible now, most important first."""
    plan = _plan(now, memory, at, settings, optimistic=False)
    yield from _hand_over(now, memory, plan)
    yield from _voter_changes(now, memory, at, settings, plan)
    yield from _learner_changes(now, memory, at, settings)
    yield from new_addresses(now)


def new_addresses(now: ClusterObservation) -> Iterable[Action]:
    """Yield an update for each node whose address differs from the one in the Raft configuration."""
    for seat in now.seats:
        if seat.vote != "none" and seat.member and seat.alive and seat.address not in ("", seat.log_address):
            yield Readdress(seat.id, seat.address)


def _hand_over(now: ClusterObservation, memory: AutopilotMemory, plan: _Plan) -> Iterable[Action]:
    """Yield leadership transfers for a draining leader, which must step down before it gives up its vote."""
    leader = next(seat for seat in now.seats if seat.id == now.leader_id)
    if not leader.draining or not plan.target:
        return
    successors = [
        seat
        for seat in plan.voters
        if is_eligible_voter(seat) and not seat.draining and memory.health[seat.id].working
    ]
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
    if not plan.target:  # all are draining, so an odd number remain voters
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
    """Return whether rule 1 holds after the change. A newly promoted node is ready, so it counts as working."""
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
    """Return whether a draining voter should wait for its replacement. This is harmless while the voter works."""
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
    standby.sort(key=lambda seat: (health[seat.id].tried_at, health[seat.id].setbacks, seat.load, seat.id))
    if len(useful) - len(slow) < wanted and standby:
        if len(learners) < settings.learners_max:
            yield Learn(standby[0].id, standby[0].address)
        elif slow:
            yield Remove(slow[0].id)
    if memory.surplus_since is not None and at - memory.surplus_since >= settings.replace_after_s:
        yield from (Remove(seat.id) for seat in [*slow, *reversed(useful)] if not seat.needs_log)
    yield from learners_for_keys(now, settings)


def useless_learners(
    now: ClusterObservation, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> Iterable[Action]:
    """Yield removals of the learners that will never vote and have nothing to erase."""
    useful = _promotable_learners(now, memory, at, settings)
    for seat in now.seats:
        is_linking = seat.needs_log and seat.member and is_new_learner(seat, memory, at, settings)
        if seat.vote == "learner" and seat not in useful and not _follows_erasures(seat) and not is_linking:
            yield Remove(seat.id)


def learners_for_keys(now: ClusterObservation, settings: AutopilotSettings) -> Iterable[Action]:
    """Yield the actions that make nodes with data to erase learners (rule 6)."""
    if sum(seat.vote == "learner" for seat in now.seats) < settings.learners_max - _SLOTS_FOR_REPLACEMENTS:
        yield from (
            Learn(seat.id, seat.address)
            for seat in now.seats
            if seat.vote == "none" and _follows_erasures(seat)
        )


def _follows_erasures(seat: VoterCandidate) -> bool:
    """Return whether the node must follow the log to learn about erasures (rule 6)."""
    return seat.needs_log and seat.member and seat.alive


# ---- descriptions for operators ----------------------------------------------------------------------------


def describe_action(action: Action, now: ClusterObservation, settings: AutopilotSettings) -> str:
    voters = sum(seat.vote == "voter" for seat in now.seats)
    match action:
        case Promote(node_id):
            return f"promoting {node_id} to voter ({voters} of {settings.voters} voters)"
        case Remove(node_id):
            vote = next(seat.vote for seat in now.seats if seat.id == node_id)
            return f"removing the {vote} {node_id} from the Raft group"
        case Learn(node_id):
            return f"adding {node_id} as a learner ({voters} of {settings.voters} voters)"
        case Readdress(node_id, address):
            return f"updating the address of {node_id} to {address}"
        case HandOver(node_id):
            return f"transferring leadership to {node_id}, because this node is draining"


def _describe_waits(
    now: ClusterObservation, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> str:
    """Describe what the autopilot is waiting for, or return "" if the voters are at their target."""
    voters = [seat for seat in now.seats if seat.vote == "voter"]
    texts = [_describe_voter(seat, memory, at, settings) for seat in voters]
    if len([seat for seat in voters if is_eligible_voter(seat)]) < settings.voters or any(texts):
        texts += [
            _describe_learner(seat, memory, at, settings)
            for seat in now.seats
            if seat.vote == "learner" and is_eligible_voter(seat)
        ]
    texts.append(describe_shortage(now, settings.voters))
    return "; ".join(text for text in texts if text)


def describe_shortage(now: ClusterObservation, voters: int, join_options: str = "") -> str:
    """Say how to get enough live nodes for this number of voters, or return "" if there are enough."""
    live = [seat for seat in now.seats if seat.alive or seat.id == now.leader_id]
    short = voters - sum(map(is_eligible_voter, live))
    if short <= 0:
        return ""
    drained = [seat.id for seat in live if seat.member and seat.may_vote and not is_eligible_voter(seat)]
    join = f"thaiyyal-node start --join …{join_options}"
    if len(drained) >= short:
        return (
            f"to reach {voters} live voters, stop draining {' and '.join(drained[:short])} (`thaiyyal-node "
            f"cluster drain {drained[0]} --off`), or add {'a node' if short == 1 else f'{short} nodes'} (`{join}`)"
        )
    more = "one more node must" if short == 1 else f"{short} more nodes must"
    return f"{more} join to reach {voters} live voters: {join}"


def describe_candidate(
    seat: VoterCandidate, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> str:
    """Describe what one node is waiting for, or return ""."""
    if seat.vote == "voter":
        return _describe_voter(seat, memory, at, settings)
    return _describe_learner(seat, memory, at, settings) if seat.vote == "learner" else ""


def _describe_voter(
    seat: VoterCandidate, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> str:
    silent = failing_for(seat, memory, at)
    if not seat.member:
        return f"{seat.id} was removed, but remains a voter until the others form a majority"
    if seat.draining and not seat.keeps_vote:
        return f"{seat.id} is draining, and remains a voter until another node can replace it"
    if memory.health[seat.id].working:
        return ""
    if seat.is_excused:
        return f"the voter {seat.id} is isolated by a drill of its region"
    if silent < settings.replace_after_s:
        left = settings.replace_after_s - silent
        since = f"has been down for {silent:.0f} s" if silent >= 1 else "has just gone down"
        return f"the voter {seat.id} {since}: restart it, or a standby node can replace it in {left:.0f} s"
    return f"the voter {seat.id} is lost; it will be replaced as soon as another node is ready to vote"


def _describe_learner(
    seat: VoterCandidate, memory: AutopilotMemory, at: float, settings: AutopilotSettings
) -> str:
    if not seat.alive:
        return f"the learner {seat.id} is down"
    if not memory.health[seat.id].working:
        return f"the learner {seat.id} is catching up"
    if not seat.history_complete:
        return f"the learner {seat.id} is copying the history"
    if seat.has_keys and (seat.draining or memory.voters >= settings.voters):
        return (
            f"the learner {seat.id} holds keys for personal data, and follows the log so that it erases them "
            "when the other nodes do"
        )
    if seat.has_old_tenants and (seat.draining or memory.voters >= settings.voters):
        return f"the learner {seat.id} follows the log so that it erases the tenants that have left the partition"
    left = stable_in(seat, memory, at, settings)
    if left:
        return f"the learner {seat.id} can be promoted in {left:.0f} s if it stays healthy"
    return (
        f"the learner {seat.id} is ready, and is waiting for a second one, because an even number of voters "
        "adds no fault tolerance"
    )
