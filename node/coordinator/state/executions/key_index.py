"""The index of live executions by business key. It is derived from the executions, and is not stored."""

from __future__ import annotations

from bisect import insort
from collections.abc import Container, Iterable, Sequence
from operator import attrgetter
from typing import Final

from node.coordinator.state.executions.execution import Execution, Gate
from node.coordinator.state.executions.sleep import BUSINESS_KEY_TAG, tag_hash
from node.coordinator.state.executions.sleeping_rows import SleepingRows
from node.coordinator.state.flow_control.slots import workflow_name

BusinessKey = tuple[str, str, str]
"""(tenant, workflow, key). The key is "" for the open window of a workflow without a key."""
_NOT_HOLDING: Final = (Gate.WINDOW, Gate.KEY)
_number: Final = attrgetter("number")


def business_key_of(x: Execution) -> BusinessKey:
    """Return the key under which an execution is indexed."""
    return x.tenant, workflow_name(x.workflow_id, x.plan), x.business_key


class KeyIndex:
    """The executions that hold a key, wait for it, or collect its starts. Only a holder can sleep."""

    __slots__ = ("_awake", "_sleeping")

    def __init__(self, sleeping: SleepingRows) -> None:
        self._awake: dict[BusinessKey, list[Execution]] = {}
        self._sleeping = sleeping

    def add(self, x: Execution) -> None:
        """Index an execution in memory, if it has a key or an open window."""
        if x.business_key or x.gate == Gate.WINDOW:
            insort(self._awake.setdefault(business_key_of(x), []), x, key=_number)

    def remove(self, x: Execution) -> None:
        """Remove an execution that ends or falls asleep, if it is indexed."""
        key = business_key_of(x)
        if others := [each for each in self._awake.get(key, ()) if each is not x]:
            self._awake[key] = others
        else:
            self._awake.pop(key, None)

    def users(self, key: BusinessKey) -> Sequence[Execution]:
        """Return the live executions of a key, in order of acceptance."""
        awake = self._awake.get(key, ())
        if not key[2] or not self._sleeping.count:
            return awake
        tagged = self._sleeping.with_tag(tag_hash(key[0], BUSINESS_KEY_TAG, key[2]))
        return sorted([*awake, *(x for x in tagged if business_key_of(x) == key)], key=_number)

    def claimants(self, key: BusinessKey) -> Sequence[Execution]:
        """Return the holder of a key, if it has one, followed by the executions that wait for it."""
        found = self.users(key)
        return [x for x in found if x.gate not in _NOT_HOLDING] + [x for x in found if x.gate == Gate.KEY]

    def collector(self, key: BusinessKey) -> Execution | None:
        """Return the execution that collects the starts of a key, if there is one."""
        return next((x for x in self._awake.get(key, ()) if x.gate == Gate.WINDOW), None)

    def in_order(self, key: BusinessKey) -> list[Execution]:
        """Return all live executions of a key, in the order in which they hold it."""
        return [*self.claimants(key), *filter(None, [self.collector(key)])]

    def check_invariants(self, awake: Iterable[Execution], partial: Container[str] = ()) -> None:
        """Raise `AssertionError` if the index disagrees with the executions in memory, or a key has two holders.

        The holders are not checked for the `partial` tenants, whose executions are arriving or leaving.
        """
        rebuilt = KeyIndex(self._sleeping)
        for x in awake:
            rebuilt.add(x)
        assert {key: [x.id for x in each] for key, each in self._awake.items()} == {
            key: [x.id for x in each] for key, each in rebuilt._awake.items()
        }
        for key in self._awake:
            if key[0] not in partial:
                self.check_key(key)

    def check_key(self, key: BusinessKey) -> None:
        """Raise `AssertionError` unless a key that is in use has one holder, or only an open window.

        It has no holder either while a child waits for the compensations of a completed sibling.
        """
        users = self.users(key)
        gates = [x.gate for x in users]
        holders = sum(gate not in _NOT_HOLDING for gate in gates)
        has_waiting_child = any(x.gate == Gate.KEY and x.parent is not None for x in users)
        is_valid = holders == (gates != [Gate.WINDOW]) or (has_waiting_child and not holders)
        assert is_valid, f"{key} has {holders} holders"
        assert gates.count(Gate.WINDOW) <= 1
