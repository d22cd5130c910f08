"""An index of the holders of concurrency slots, and of the steps that wait for one, by key.

A step with a `concurrency` policy holds a slot from when it may be dispatched until it ends or waits for a retry. There
is no stored counter: whether a step holds a slot follows from the stage of its attempt in the replicated state. So no
failure of a worker, a leader or a store can leak a slot. The index is updated for the changed stages at the end of each
batch, and `check_invariants` compares it with all stages.

Waiters are admitted at the end of a batch, by priority and then by waiting time.

A holder lends its slot to a descendant that needs the same key, because each would otherwise wait for the other. The
holders of one key therefore form a forest, and each leaf uses one slot. The ancestors of a step are the loops around
it, its execution, the `sub_workflow` step that started that execution, and so on.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from msgspec import Struct

from node.coordinator.state.executions.program import Program, RateRule, ShareRule, SlotRule
from node.coordinator.state.executions.trigger_origin import TriggerOrigin

if TYPE_CHECKING:
    from node.coordinator.state.executions.execution import Execution, Scope

SlotKey = tuple[str, str]  # (tenant, key)
Holder = tuple[int, int, tuple[int, ...], str]
"""(execution number, segment, loop path, execution id). The oldest holder sorts first."""
Waiter = tuple[int, float, int, int, tuple[int, ...], str]
"""(-priority, waiting since, execution number, segment, loop path, execution id). The next waiter sorts first."""

SlotLocation = tuple[int, tuple[int, ...]]
"""A location in an execution: (segment, loop path)."""
Owner = tuple[str, str | int, tuple[int, ...]]
"""Identifies a step or an execution that can hold a slot: (execution ID, step ID or WHOLE or TURN, loop path)."""

WAITS_AT_GATE: Final = 1
"""The value of `Gate.SLOT`."""
WAITS_FOR_TURN: Final = 3
"""The value of `Gate.TURN`. At this value and above, an execution has not reached its workflow's limit yet."""
WAITS_IN_WINDOW: Final = 6
"""The value of `Gate.WINDOW`. At this value and above, an execution has not reached its trigger's limit yet."""
WHOLE: Final = -1
"""The pseudo-segment with which a whole execution claims a slot of its workflow's limit."""
TURN: Final = -2
"""The pseudo-segment with which a whole execution claims a slot of its trigger's limit."""
_WHOLE: Final[SlotLocation] = (WHOLE, ())
_TURN: Final[SlotLocation] = (TURN, ())
_Claim = tuple[SlotKey, Holder | None, Waiter | None]


class Ancestor(Struct, array_like=True, frozen=True):
    """An execution above a child, and the step in it that leads to the child. Step IDs survive a migration."""

    id: str
    steps: tuple[str, ...]  # the enclosing loops, outermost first, and then the `sub_workflow` step
    path: tuple[int, ...]


def ancestors_of_child(
    x: Execution, program: Program, segment: int, path: tuple[int, ...]
) -> tuple[Ancestor, ...]:
    """Return the ancestors of the child that this step starts, nearest first."""
    segments = [segment, *_enclosing_loops(program, segment)]
    steps = tuple([program.last_steps[each] for each in reversed(segments)])
    return (Ancestor(x.id, steps, path), *(x.ancestors or ()))


def _enclosing_loops(program: Program, segment: int) -> Iterator[int]:
    while body := program.scope_of[segment]:
        segment = program.loop_of[body]
        yield segment


def owners_in(ancestors: Sequence[Ancestor] | None) -> list[Owner]:
    """Return the steps and executions that can lend a slot to a child with these ancestors, nearest first."""
    owners: list[Owner] = []
    for each in ancestors or ():
        owners += [(each.id, each.steps[at], each.path[:at]) for at in reversed(range(len(each.steps)))]
        owners += [(each.id, WHOLE, ()), (each.id, TURN, ())]
    return owners


def lineage_of(x: Execution, program: Program, location: SlotLocation) -> list[Owner]:
    """Return the owner at this location, followed by the ancestors that can lend it a slot, nearest first."""
    segment, path = location
    owners: list[Owner] = [(x.id, segment if segment < 0 else program.last_steps[segment], path)]
    if segment >= 0:
        for depth, loop in enumerate(_enclosing_loops(program, segment), 1):
            if program.slots[loop] is not None:
                owners.append((x.id, program.last_steps[loop], path[:-depth]))
        if program.workflow_concurrency is not None:
            owners.append((x.id, WHOLE, ()))
    if segment != TURN and x.starter is not None:
        owners.append((x.id, TURN, ()))
    return owners + owners_in(x.ancestors)


class SlotQueuePosition(NamedTuple):
    """The queue position of a step that waits for a slot, for display."""

    key: str
    most: int
    held: int
    ahead: int
    on_full: str


def key_value(x: Execution, scope: Scope, rule: SlotRule | RateRule | ShareRule) -> str | None:
    """Return the value of a step's policy key, or None if the policy has no key.

    Items without a stored key share the empty key. Replays create such items, because they apply no limits.
    """
    if rule.item_key:
        keys: dict[str, str] = getattr(scope, "item_keys", None) or {}  # only a `LoopBody` has them
        return keys.get(rule.item_key, "")
    return None if rule.key < 0 or x.keys is None else x.keys[rule.key]


def slot_key(x: Execution, scope: Scope, rule: SlotRule | RateRule) -> SlotKey:
    """Return the key under which a step of this execution is limited."""
    key = key_value(x, scope, rule)
    if key is None:
        return (x.tenant, f"{x.workflow_id or rule.owner}/{rule.name}")
    return (x.tenant, _scoped(key, rule, x.workflow_id, x.plan))


def workflow_name(workflow_id: str, plan: bytes) -> str:
    """Return the ID of a workflow, or the hash of its definition if it has no ID."""
    return workflow_id or plan.hex()


def _scoped(key: str, rule: SlotRule | RateRule, workflow_id: str, plan: bytes) -> str:
    is_private = isinstance(rule, SlotRule) and rule.scope == "workflow"
    return f"{workflow_name(workflow_id, plan)}//{key}" if is_private else key


def execution_limit_key(
    rule: SlotRule | RateRule, program: Program, tenant: str, workflow_id: str, keys: list[str] | None
) -> SlotKey:
    """Return the key under which a whole execution is limited. By default, all executions of a workflow share one."""
    if rule.key < 0 or keys is None:
        return (tenant, f"{workflow_name(workflow_id, program.plan.hash)}/")
    return (tenant, _scoped(keys[rule.key], rule, workflow_id, program.plan.hash))


def workflow_slot_key(x: Execution, program: Program) -> SlotKey | None:
    """Return the key of the slot that an execution needs before its first step.

    Return None if its workflow has no such limit. Also return None if its trigger uses the same key, because it would
    then wait for itself.
    """
    rule = program.workflow_concurrency
    if rule is None:
        return None
    key = execution_limit_key(rule, program, x.tenant, x.workflow_id, x.keys)
    return None if x.starter is not None and key == (x.tenant, x.starter.key) else key


def rule_at(x: Execution, program: Program, segment: int) -> SlotRule | TriggerOrigin | None:
    """Return the rule that requires a slot for a step, or for the whole execution."""
    if segment >= 0:
        return program.slots[segment]
    return x.starter if segment == TURN else program.workflow_concurrency


def slot_locations(x: Execution) -> list[SlotLocation]:
    """Return the locations of all attempts, each of which may hold or wait for a slot."""
    scopes = (x, *(x.scopes or {}).values())
    return [(segment, scope.path) for scope in scopes for segment in scope.attempts]


def _claim_at(
    x: Execution, program: Program, location: SlotLocation, holding: Collection[int], waiting: int
) -> _Claim | None:
    """Return the slot that the execution holds or waits for at a location, derived from the attempt's stage."""
    segment, path = location
    if segment == TURN:
        starter = x.starter
        if starter is None or x.gate >= WAITS_IN_WINDOW:
            return None
        if x.gate == WAITS_FOR_TURN:
            return (x.tenant, starter.key), None, (-x.priority, x.created_at, x.number, TURN, (), x.id)
        return ((x.tenant, starter.key), (x.number, TURN, (), x.id), None) if starter.holds_slot else None
    if segment < 0:
        key = workflow_slot_key(x, program)
        if key is None or x.gate >= WAITS_FOR_TURN:
            return None
        if x.gate == WAITS_AT_GATE:
            return key, None, (-x.priority, x.created_at, x.number, -1, (), x.id)
        return key, (x.number, -1, (), x.id), None
    scope = (x.scopes or {}).get((program.scope_of[segment], path)) if path else x
    attempt = scope.attempts.get(segment) if scope is not None else None
    rule = program.slots[segment]
    if scope is None or attempt is None or rule is None:
        return None
    if attempt.stage in holding:
        return slot_key(x, scope, rule), (x.number, segment, path, x.id), None
    if attempt.stage != waiting:
        return None
    priority = program.priorities[segment] if attempt.policy is None else attempt.policy.priority
    urgent = -(x.priority if priority is None else priority)
    return slot_key(x, scope, rule), None, (urgent, attempt.since, x.number, segment, path, x.id)


class LendingForest:
    """Tracks which holders of one key have lent their slots, and which have descendants that wait for one."""

    __slots__ = ("held_below", "holding", "in_use", "lenders", "waiting_below")

    def __init__(self) -> None:
        self.holding: set[Owner] = set()
        self.held_below: dict[Owner, int] = {}  # the number of descendants that hold a slot
        self.waiting_below: dict[Owner, list[Waiter]] = {}  # ascending
        self.lenders: dict[Owner, None] = {}  # the leaves that have waiting descendants
        self.in_use = 0  # the number of leaves

    def is_leaf(self, owner: Owner) -> bool:
        """Return whether the owner holds a slot that it has not lent."""
        return owner in self.holding and owner not in self.held_below

    def lender_among(self, ancestors: Iterable[Owner]) -> Owner | None:
        """Return the ancestor that has a slot to lend. At most one of them is a leaf."""
        return next(filter(self.is_leaf, ancestors), None)

    def update(self, lineage: Sequence[Owner], waiter: Waiter | None, change: int) -> None:
        """Add (1) or remove (-1) a claim. The claim is a held slot if `waiter` is None."""
        for depth, owner in enumerate(lineage):
            self.in_use -= self.is_leaf(owner)
            if waiter is None and depth:
                _count(self.held_below, owner, change)
            elif waiter is None:
                (self.holding.add if change > 0 else self.holding.remove)(owner)
            elif depth:
                _update_sorted_list(self.waiting_below, owner, waiter, change)
            is_leaf = self.is_leaf(owner)
            self.in_use += is_leaf
            if is_leaf and owner in self.waiting_below:
                self.lenders[owner] = None
            else:
                self.lenders.pop(owner, None)

    def as_compared(self) -> object:
        """Return the contents in an order that does not depend on how they were built."""
        parts = self.holding, self.held_below.items(), self.waiting_below.items(), self.lenders
        return self.in_use, [sorted(map(repr, part)) for part in parts]


_EMPTY_FOREST: Final = LendingForest()


class SlotIndex:
    """The index of slot holders and waiters. It belongs to `State`, and is updated at the end of a batch."""

    __slots__ = ("_claims", "_forests", "_waited_for", "holders", "waiters")

    def __init__(self) -> None:
        self.holders: dict[SlotKey, list[Holder]] = {}  # ascending
        self.waiters: dict[SlotKey, list[Waiter]] = {}  # ascending
        self._forests: dict[SlotKey, LendingForest] = {}
        # claims with their lineages
        self._claims: dict[str, dict[SlotLocation, tuple[_Claim, list[Owner]]]] = {}
        self._waited_for: dict[str, dict[SlotKey, int]] = {}  # waiters in an execution and its descendants

    def refresh(
        self,
        x: Execution,
        program: Program,
        locations: Iterable[SlotLocation],
        holding: Collection[int],
        waiting: int,
    ) -> set[SlotKey]:
        """Update the index from the stages at these locations, and return the keys that changed.

        An ended execution loses all its claims. The cost depends on the number of locations, not of waiters.
        """
        if x.status:
            return self.forget(x.id)
        claims = self._claims.setdefault(x.id, {})
        changed: set[SlotKey] = set()
        for location in (_WHOLE, *locations) if x.starter is None else (_TURN, _WHOLE, *locations):
            claim, before = _claim_at(x, program, location, holding, waiting), claims.get(location)
            if claim == (before and before[0]):
                continue
            if before is not None:
                changed.add(self._update(*claims.pop(location), -1))
            if claim is not None:
                claims[location] = claim, lineage_of(x, program, location)
                changed.add(self._update(*claims[location], 1))
        if not claims:
            del self._claims[x.id]
        return changed

    def forget(self, id: str) -> set[SlotKey]:
        """Remove all claims of an execution that has ended or is migrating, and return their keys."""
        return {self._update(*each, -1) for each in self._claims.pop(id, {}).values()}

    def _update(self, claim: _Claim, lineage: list[Owner], change: int) -> SlotKey:
        key, holder, waiter = claim
        if holder is not None:
            _update_sorted_list(self.holders, key, holder, change)
        if waiter is not None:
            _update_sorted_list(self.waiters, key, waiter, change)
            for id in {owner[0] for owner in lineage}:
                _count(self._waited_for.setdefault(id, {}), key, change)
                if not self._waited_for[id]:
                    del self._waited_for[id]
        if key not in self._forests:
            self._forests[key] = LendingForest()
        self._forests[key].update(lineage, waiter, change)
        if key not in self.holders and key not in self.waiters:
            del self._forests[key]
        return key

    def _claim(self, id: str, location: SlotLocation) -> _Claim | tuple[None, None, None]:
        found = self._claims[id].get(location) if id in self._claims else None
        return found[0] if found is not None else (None, None, None)

    def holds(self, x: Execution, segment: int, path: tuple[int, ...]) -> bool:
        """Return whether the step has held a slot since before this batch."""
        holder = self._claim(x.id, (segment, path))[1]
        return holder is not None and holder[0] == x.number  # differs if it ended and was revived

    def involves(self, id: str) -> bool:
        """Return whether an execution holds a slot, or it or a descendant waits for one."""
        return id in self._claims or id in self._waited_for

    def waited_for(self, id: str) -> Collection[SlotKey]:
        """Return the keys that an execution or its descendants wait for."""
        return self._waited_for.get(id, ())

    def forest(self, key: SlotKey) -> LendingForest:
        """Return the lending state of a key. The caller must not change it."""
        return self._forests.get(key, _EMPTY_FOREST)

    def lineage(self, holder: Holder) -> list[Owner]:
        """Return the owner of a held slot, followed by its ancestors."""
        return self._claims[holder[3]][holder[1], holder[2]][1]

    def waiters_of(self, key: SlotKey) -> list[Waiter]:
        """Return the waiters of a key in queue order. The caller must not change the list."""
        return self.waiters.get(key, [])

    def holders_of(self, key: SlotKey) -> list[Holder]:
        """Return the holders of a key, oldest execution first. The caller must not change the list."""
        return self.holders.get(key, [])

    def held(self, key: SlotKey) -> int:
        """Return the number of slots in use. A slot that is lent counts once."""
        return self.forest(key).in_use

    def held_by(self, x: Execution, key: SlotKey) -> int:
        """Return the number of slots of this key that the execution held before this batch."""
        claims = [claim for claim, _ in self._claims.get(x.id, {}).values()]
        return sum(held == key and holder is not None and holder[0] == x.number for held, holder, _ in claims)

    def queue_position(
        self, x: Execution, program: Program, segment: int, path: tuple[int, ...]
    ) -> SlotQueuePosition | None:
        """Return the queue position of a step, or None if it does not wait for a slot."""
        key, _, waiter = self._claim(x.id, (segment, path))
        rule = rule_at(x, program, segment)
        if key is None or waiter is None or rule is None:
            return None
        return SlotQueuePosition(
            key[1], rule.most, self.held(key), bisect_left(self.waiters[key], waiter), rule.on_full
        )

    def as_compared(self) -> object:
        """Return the whole index in a form that can be compared."""
        forests = [(key, self._forests[key].as_compared()) for key in sorted(self._forests)]
        waited_for = sorted([(id, sorted(keys.items())) for id, keys in self._waited_for.items()])
        return (self.holders, self.waiters, forests, waited_for)


def _update_sorted_list[K, T: tuple[Any, ...]](
    lines: dict[K, list[T]], key: K, entry: T, change: int
) -> None:
    """Add (1) or remove (-1) an entry of a sorted list. Empty lists are dropped."""
    if change > 0:
        insort(lines.setdefault(key, []), entry)
        return
    line = lines[key]
    del line[bisect_left(line, entry)]
    if not line:
        del lines[key]


def _count[K](counts: dict[K, int], key: K, change: int) -> None:
    counts[key] = counts.get(key, 0) + change
    if not counts[key]:
        del counts[key]
