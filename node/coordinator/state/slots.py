"""Concurrency by key: who holds a slot, and who waits for one.

A step with `concurrency` in its policy holds a slot from the moment that it may be handed out until it has ended, or
has failed and waits to be tried again. Nothing is counted: a step holds a slot because of the stage that its attempt
has in the replicated state. What is here is an index of that. At the end of a batch it is brought up to the stages
where these have changed; `check_invariants` compares it with all of them. So no slot leaks, whatever happens to a
worker, a leader or a store.

Those that wait are let in at the end of a batch: higher priority first, then who has waited longest.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

from node.coordinator.state.program import Program, RateRule, SlotRule
from node.coordinator.state.starter import Starter

if TYPE_CHECKING:
    from node.coordinator.state.state import Execution

SlotKey = tuple[str, str]  # (tenant, key)
Holder = tuple[int, int, tuple[int, ...], str]
"""(number of the execution, segment, loop path, execution id): in this order a slot is older."""
Waiter = tuple[int, float, int, int, tuple[int, ...], str]
"""(-priority, waiting since, number of the execution, segment, loop path, execution id): the least is next."""

Spot = tuple[int, tuple[int, ...]]
"""(segment, loop path): a place in an execution."""

WAITS_AT_GATE: Final = 1
"""`state.Gate.SLOT`."""
WAITS_FOR_TURN: Final = 3
"""`state.Gate.TURN`; there, and at those with higher numbers, it has not reached the gate of its workflow."""
WHOLE: Final = -1
"""Segment of the execution itself, for a limit of its workflow."""
TURN: Final = -2
"""The same for a limit of what has started it."""
_WHOLE: Final[Spot] = (WHOLE, ())
_TURN: Final[Spot] = (TURN, ())
_Claim = tuple[SlotKey, Holder | None, Waiter | None]
T = TypeVar("T", bound=tuple[Any, ...])


class Place(NamedTuple):
    """Where a waiting step stands: for people."""

    key: str
    most: int
    held: int
    ahead: int
    on_full: str


def slot_key(x: Execution, rule: SlotRule) -> SlotKey:
    """The key that a step of this execution competes under."""
    if rule.key < 0 or x.keys is None:
        return (x.tenant, f"{x.workflow_id}/{rule.name}")
    return (x.tenant, x.keys[rule.key])


def key_under(
    rule: SlotRule | RateRule, program: Program, tenant: str, workflow_id: str, keys: list[str] | None
) -> SlotKey:
    """The key that an execution competes under as a whole: without one of its own all of its workflow's do."""
    if rule.key < 0 or keys is None:
        return (tenant, f"{workflow_id or program.plan.hash.hex()}/")
    return (tenant, keys[rule.key])


def gate_key(x: Execution, program: Program) -> SlotKey | None:
    """The key that it needs a slot of before its first step; None without such a limit, or where it has its turn by the
    same key: it would wait for itself."""
    rule = program.gate
    if rule is None:
        return None
    key = key_under(rule, program, x.tenant, x.workflow_id, x.keys)
    return None if x.starter is not None and key == (x.tenant, x.starter.key) else key


def rule_at(x: Execution, program: Program, segment: int) -> SlotRule | Starter | None:
    """By which a step, or the execution as a whole, needs a slot."""
    if segment >= 0:
        return program.slots[segment]
    return x.starter if segment == TURN else program.gate


def spots_of(x: Execution) -> list[Spot]:
    """Every place at which it may hold a slot or wait for one."""
    scopes = (x, *(x.scopes or {}).values())
    return [(segment, scope.path) for scope in scopes for segment in scope.attempts]


def _claim_at(
    x: Execution, program: Program, spot: Spot, holding: Collection[int], waiting: int
) -> _Claim | None:
    """The slot that it holds or waits for there, from the stage of the attempt."""
    if x.status:
        return None
    segment, path = spot
    if segment == TURN:
        starter = x.starter
        if starter is None:
            return None
        if x.gate == WAITS_FOR_TURN:
            return (x.tenant, starter.key), None, (-x.priority, x.created_at, x.number, TURN, (), x.id)
        return (x.tenant, starter.key), (x.number, TURN, (), x.id), None
    if segment < 0:
        key = gate_key(x, program)
        if key is None or x.gate >= WAITS_FOR_TURN:
            return None
        if x.gate == WAITS_AT_GATE:
            return key, None, (-x.priority, x.created_at, x.number, -1, (), x.id)
        return key, (x.number, -1, (), x.id), None
    scope = (x.scopes or {}).get((program.scope_of[segment], path)) if path else x
    attempt = scope.attempts.get(segment) if scope is not None else None
    rule = program.slots[segment]
    if attempt is None or rule is None:
        return None
    if attempt.stage in holding:
        return slot_key(x, rule), (x.number, segment, path, x.id), None
    if attempt.stage != waiting:
        return None
    priority = program.priorities[segment]
    urgent = -(x.priority if priority is None else priority)
    return slot_key(x, rule), None, (urgent, attempt.since, x.number, segment, path, x.id)


class _Claims:
    """Of one execution."""

    __slots__ = ("held", "waited_for", "waits")

    def __init__(self) -> None:
        self.held: dict[Spot, tuple[SlotKey, Holder]] = {}
        self.waits: dict[Spot, tuple[SlotKey, Waiter]] = {}
        self.waited_for: dict[SlotKey, int] = {}  # key -> how often


class Slots:
    """The index. Owned by the state; changed at the end of a batch."""

    __slots__ = ("_of", "holders", "waiters")

    def __init__(self) -> None:
        self.holders: dict[SlotKey, list[Holder]] = {}  # ascending
        self.waiters: dict[SlotKey, list[Waiter]] = {}  # ascending
        self._of: dict[str, _Claims] = {}

    def look(
        self, x: Execution, program: Program, spots: Iterable[Spot], holding: Collection[int], waiting: int
    ) -> set[SlotKey]:
        """Bring the index up to the stages that attempts have at these places; an execution that has ended holds and
        waits for nothing. The keys of which something has changed.

        The cost is that of the places, not of all that wait.
        """
        mine = self._of.get(x.id) or _Claims()
        changed: set[SlotKey] = set()
        if x.status:
            spots = [*mine.held, *mine.waits]
        for spot in (_WHOLE, *spots) if x.starter is None else (_TURN, _WHOLE, *spots):
            claim = _claim_at(x, program, spot, holding, waiting)
            key, holder, waiter = claim or (None, None, None)
            _put(self.holders, mine.held, spot, key, holder, changed)
            before = mine.waits.get(spot)
            if _put(self.waiters, mine.waits, spot, key, waiter, changed):
                if before is not None:
                    mine.waited_for[before[0]] -= 1
                    if not mine.waited_for[before[0]]:
                        del mine.waited_for[before[0]]
                if key is not None and waiter is not None:
                    mine.waited_for[key] = mine.waited_for.get(key, 0) + 1
        if mine.held or mine.waits:
            self._of[x.id] = mine
        else:
            self._of.pop(x.id, None)
        return changed

    def forget(self, id: str) -> set[SlotKey]:
        """The places of an execution get other numbers, and are looked at anew. The keys that it was under."""
        mine = self._of.pop(id, None) or _Claims()
        changed: set[SlotKey] = set()
        for spot in list(mine.held):
            _put(self.holders, mine.held, spot, None, None, changed)
        for spot in list(mine.waits):
            _put(self.waiters, mine.waits, spot, None, None, changed)
        return changed

    def holds(self, x: Execution, segment: int, path: tuple[int, ...]) -> bool:
        """Has this step had a slot since before this batch?"""
        mine = self._of.get(x.id)
        held = mine.held.get((segment, path)) if mine is not None else None
        return held is not None and held[1][0] == x.number  # else it has ended since, and was revived

    def waited_for(self, id: str) -> Collection[SlotKey]:
        """Keys that an execution waits for."""
        mine = self._of.get(id)
        return mine.waited_for if mine is not None else ()

    def in_line(self, key: SlotKey) -> list[Waiter]:
        """Who waits, the next one first. Not to be changed."""
        return self.waiters.get(key, [])

    def oldest(self, key: SlotKey) -> list[Holder]:
        """Who holds a slot, the oldest execution first. Not to be changed."""
        return self.holders.get(key, [])

    def held(self, key: SlotKey) -> int:
        """How many slots of this key are taken."""
        return len(self.holders.get(key, ()))

    def held_by(self, x: Execution, key: SlotKey) -> int:
        """How many of them this execution had before this batch."""
        mine = self._of.get(x.id)
        if mine is None:
            return 0
        return sum(held == key and holder[0] == x.number for held, holder in mine.held.values())

    def place(self, x: Execution, program: Program, segment: int, path: tuple[int, ...]) -> Place | None:
        """Where a step stands that waits for a slot; None if it does not."""
        mine = self._of.get(x.id)
        found = mine.waits.get((segment, path)) if mine is not None else None
        rule = rule_at(x, program, segment)
        if found is None or rule is None:
            return None
        key, waiter = found
        return Place(key[1], rule.most, self.held(key), bisect_left(self.waiters[key], waiter), rule.on_full)

    def as_compared(self) -> object:
        """Everything, for a comparison."""
        return (self.holders, self.waiters)


def _put(
    lines: dict[SlotKey, list[T]],
    mine: dict[Spot, tuple[SlotKey, T]],
    spot: Spot,
    key: SlotKey | None,
    entry: T | None,
    changed: set[SlotKey],
) -> bool:
    """This is the entry of a place now, None for none. Whether it was another one."""
    before = mine.get(spot)
    now = (key, entry) if key is not None and entry is not None else None
    if before == now:
        return False
    if before is not None:
        changed.add(before[0])
        line = lines[before[0]]
        del line[bisect_left(line, before[1])]
        if not line:
            del lines[before[0]]
        del mine[spot]
    if now is not None:
        changed.add(now[0])
        insort(lines.setdefault(now[0], []), now[1])
        mine[spot] = now
    return True
