"""One node's view of all members, and the rules for state transitions.

`TRANSITIONS` maps (current state, claimed state) to the condition for accepting the claim and the events to emit.
`diagram()` generates the diagram in docs/internals/gossip.md.

Tables can share immutable base rows and store only their differences. A real node starts with an empty base. The
simulation shares one base among 10,000 tables, so that 10,000 x 10,000 rows fit in memory.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Mapping
from enum import Enum
from hashlib import blake2b
from typing import NamedTuple

from gossip.messages import Member, NodeId, State

UNKNOWN, ALIVE, SUSPECT, DEAD, LEFT = State


class IncarnationCondition(Enum):
    """The condition under which a claim with incarnation i overrides the current incarnation j."""

    ALWAYS = "always"
    NEWER = "i > j"
    SAME_OR_NEWER = "i ≥ j"
    NEVER = "never"


class MemberChange(Enum):
    """The kind of a member event. `UPDATED` is also emitted when a suspicion is refuted."""

    JOINED = "joined"
    UPDATED = "updated"
    SUSPECTED = "suspected"
    FAILED = "failed"
    LEFT = "left"


class MemberTransitionRule(NamedTuple):
    when: IncarnationCondition
    changes: tuple[MemberChange, ...] = ()


# Precedence follows SWIM, section 4.2. Within one incarnation, alive < suspect < dead < left, and a higher incarnation
# overrides any state. Each row is the maximum of the claims received, so nodes that received the same claims agree.
# Unlike SWIM's Confirm, dead is not final: a member can return with a higher incarnation.
TRANSITIONS: Mapping[tuple[State, State], MemberTransitionRule] = {
    (UNKNOWN, ALIVE): MemberTransitionRule(IncarnationCondition.ALWAYS, (MemberChange.JOINED,)),
    # it has no address; an exchange delivers the row
    (UNKNOWN, SUSPECT): MemberTransitionRule(IncarnationCondition.NEVER),
    # stored, so that stale gossip cannot revive the member
    (UNKNOWN, DEAD): MemberTransitionRule(IncarnationCondition.ALWAYS),
    (UNKNOWN, LEFT): MemberTransitionRule(IncarnationCondition.ALWAYS),
    (ALIVE, ALIVE): MemberTransitionRule(IncarnationCondition.NEWER, (MemberChange.UPDATED,)),
    (ALIVE, SUSPECT): MemberTransitionRule(IncarnationCondition.SAME_OR_NEWER, (MemberChange.SUSPECTED,)),
    (ALIVE, DEAD): MemberTransitionRule(IncarnationCondition.SAME_OR_NEWER, (MemberChange.FAILED,)),
    (ALIVE, LEFT): MemberTransitionRule(IncarnationCondition.SAME_OR_NEWER, (MemberChange.LEFT,)),
    (SUSPECT, ALIVE): MemberTransitionRule(IncarnationCondition.NEWER, (MemberChange.UPDATED,)),
    # at the same incarnation it may count as a confirmation
    (SUSPECT, SUSPECT): MemberTransitionRule(IncarnationCondition.NEWER),
    (SUSPECT, DEAD): MemberTransitionRule(IncarnationCondition.SAME_OR_NEWER, (MemberChange.FAILED,)),
    (SUSPECT, LEFT): MemberTransitionRule(IncarnationCondition.SAME_OR_NEWER, (MemberChange.LEFT,)),
    (DEAD, ALIVE): MemberTransitionRule(IncarnationCondition.NEWER, (MemberChange.JOINED,)),
    (DEAD, SUSPECT): MemberTransitionRule(
        IncarnationCondition.NEWER, (MemberChange.JOINED, MemberChange.SUSPECTED)
    ),
    (DEAD, DEAD): MemberTransitionRule(IncarnationCondition.NEWER),
    (DEAD, LEFT): MemberTransitionRule(IncarnationCondition.SAME_OR_NEWER, (MemberChange.LEFT,)),
    (LEFT, ALIVE): MemberTransitionRule(IncarnationCondition.NEWER, (MemberChange.JOINED,)),
    (LEFT, SUSPECT): MemberTransitionRule(
        IncarnationCondition.NEWER, (MemberChange.JOINED, MemberChange.SUSPECTED)
    ),
    (LEFT, DEAD): MemberTransitionRule(IncarnationCondition.NEWER),
    (LEFT, LEFT): MemberTransitionRule(IncarnationCondition.NEWER),
}


def supersedes(current: Member | None, claimed: State, incarnation: int) -> bool:
    """Return whether the claim overrides the `current` row, which is None for an unknown member."""
    if current is None:
        return TRANSITIONS[UNKNOWN, claimed].when is IncarnationCondition.ALWAYS
    when = TRANSITIONS[current.state, claimed].when
    if when is IncarnationCondition.NEWER:
        return incarnation > current.incarnation
    return when is IncarnationCondition.SAME_OR_NEWER and incarnation >= current.incarnation


def is_newer_description(version: int, instance: int, current: Member) -> bool:
    """Return whether a description (address and metadata) replaces the current one.

    The instance only breaks ties between two processes with the same id, an error that both report. Without it, their
    tables would never converge.
    """
    return (version, instance) > (current.version, current.instance)


def is_live(member: Member | None) -> bool:
    """Return whether the member is alive or suspect. Live members are counted, probed and gossiped to."""
    return member is not None and (member.state is ALIVE or member.state is SUSPECT)


class SharedMemberRows:
    """Immutable base rows that many tables can share."""

    __slots__ = ("digest", "ids", "live_count", "rows")

    def __init__(self, rows: Mapping[NodeId, Member]) -> None:
        self.rows = rows
        self.ids = tuple(rows)
        self.live_count = sum(is_live(member) for member in rows.values())
        self.digest = 0
        for member in rows.values():
            self.digest ^= _row_digest(member)


EMPTY = SharedMemberRows({})


class MemberSnapshot:
    """An immutable copy of a member table. `ages` holds the age of each tombstone in seconds."""

    __slots__ = ("_base", "_changed", "ages")

    def __init__(
        self, base: SharedMemberRows, changed: dict[NodeId, Member | None], ages: Mapping[NodeId, float]
    ) -> None:
        self._base = base
        self._changed = changed
        self.ages = ages

    def get(self, node_id: NodeId) -> Member | None:
        if node_id in self._changed:
            return self._changed[node_id]
        return self._base.rows.get(node_id)

    def __iter__(self) -> Iterator[Member]:
        for node_id, member in self._base.rows.items():
            if node_id not in self._changed:
                yield member
        for changed in self._changed.values():
            if changed is not None:
                yield changed

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def without(self, node_id: NodeId) -> MemberSnapshot:
        """Return a copy without the given member."""
        return MemberSnapshot(self._base, {**self._changed, node_id: None}, self.ages)

    @property
    def base(self) -> SharedMemberRows:
        return self._base

    @property
    def changed_count(self) -> int:
        """The number of rows that differ from the base. Used for size estimates."""
        return len(self._changed)

    def candidates(self, view: MemberTable) -> Iterator[NodeId]:
        """Yield the ids whose rows may differ between this snapshot and `view`.

        With a shared base, these are the rows that either side changed. Otherwise they are all rows.
        """
        if self._base is view.base and self._base is not EMPTY:
            yield from self._changed
            yield from (node_id for node_id in view.changed_ids() if node_id not in self._changed)
            return
        for member in self:
            yield member.node_id
        yield from (node_id for node_id in view.all_ids() if self.get(node_id) is None)


class MemberTable:
    """Stores one node's member rows. The transition rules are applied by `core.Membership`.

    `live_count` and `digest` always match the rows (`check_invariants`). The digest covers only live rows, because
    tombstones expire at different times on different nodes.
    """

    __slots__ = ("_changed", "_tail", "_tail_index", "base", "digest", "live_count")

    def __init__(self, base: SharedMemberRows = EMPTY) -> None:
        self.base = base
        self.live_count = base.live_count
        self.digest = base.digest
        self._changed: dict[NodeId, Member | None] = {}
        self._tail: list[NodeId] = []  # ids that the base lacks
        self._tail_index: dict[NodeId, int] = {}

    def get(self, node_id: NodeId) -> Member | None:
        changed = self._changed
        if node_id in changed:
            return changed[node_id]
        return self.base.rows.get(node_id)

    def __len__(self) -> int:
        """Return the number of rows, including base rows that have been removed."""
        return len(self.base.ids) + len(self._tail)

    def put(self, member: Member) -> None:
        """Insert or replace one row."""
        node_id = member.node_id
        current = self.get(node_id)
        if is_live(current):
            assert current is not None
            self.live_count -= 1
            self.digest ^= _row_digest(current)
        if is_live(member):
            self.live_count += 1
            self.digest ^= _row_digest(member)
        self._changed[node_id] = member
        if node_id not in self.base.rows and node_id not in self._tail_index:
            self._tail_index[node_id] = len(self._tail)
            self._tail.append(node_id)

    def forget(self, node_id: NodeId) -> None:
        """Remove a row, which must not be live. Does nothing for an unknown id."""
        current = self.get(node_id)
        if current is None:
            return
        assert not is_live(current)
        if node_id in self.base.rows:
            self._changed[node_id] = None
            return
        del self._changed[node_id]
        index = self._tail_index.pop(node_id)
        last = self._tail.pop()
        if last != node_id:
            self._tail[index] = last
            self._tail_index[last] = index

    def id_at(self, index: int) -> NodeId:
        """Return the id at `0 <= index < len(self)`. The order is arbitrary, and the row may have been removed."""
        base_ids = self.base.ids
        return base_ids[index] if index < len(base_ids) else self._tail[index - len(base_ids)]

    def tail(self) -> list[NodeId]:
        """Return a copy of the ids that are not in the base."""
        return list(self._tail)

    def all_ids(self) -> Iterator[NodeId]:
        yield from self.base.ids
        yield from self._tail

    def changed_ids(self) -> Iterator[NodeId]:
        yield from self._changed

    def pick(self, rng: random.Random, count: int, accept: Callable[[NodeId], bool]) -> list[NodeId]:
        """Return a uniform sample of `count` distinct ids that satisfy `accept`, or all if there are fewer."""
        chosen: list[NodeId] = []
        total = len(self)
        if total > 8 * count:
            for _ in range(4 * count):
                node_id = self.id_at(int(rng.random() * total))
                if node_id not in chosen and accept(node_id):
                    chosen.append(node_id)
                    if len(chosen) == count:
                        return chosen
        rest = [node_id for node_id in self.all_ids() if node_id not in chosen and accept(node_id)]
        return chosen + rng.sample(rest, min(count - len(chosen), len(rest)))

    def snapshot(self, ages: Mapping[NodeId, float]) -> MemberSnapshot:
        return MemberSnapshot(self.base, dict(self._changed), ages)

    def check_invariants(self) -> None:
        live = [member for node_id in self.all_ids() if is_live(member := self.get(node_id)) and member]
        assert self.live_count == len(live), (self.live_count, len(live))
        digest = 0
        for member in live:
            digest ^= _row_digest(member)
        assert self.digest == digest
        assert len(set(self._tail)) == len(self._tail)
        assert self._tail_index == {node_id: index for index, node_id in enumerate(self._tail)}


def _row_digest(member: Member) -> int:
    text = f"{member.node_id}\0{member.state:d}\0{member.incarnation}\0{member.version}\0{member.instance}"
    return int.from_bytes(blake2b(text.encode(), digest_size=8).digest(), "big")
