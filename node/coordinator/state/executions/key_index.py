"""The index of live executions by business key. It is derived from the executions, and is not stored."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from node.coordinator.state.executions.execution import Execution, Gate
from node.coordinator.state.flow_control.slots import workflow_name

BusinessKey = tuple[str, str, str]
"""(tenant, workflow, key). The key is "" for the open window of a workflow without a key."""
_NOT_HOLDING: Final = (Gate.WINDOW, Gate.KEY)


def business_key_of(x: Execution) -> BusinessKey:
    """Return the key under which an execution is indexed."""
    return x.tenant, workflow_name(x.workflow_id, x.plan), x.business_key


class KeyIndex(dict[BusinessKey, list[Execution]]):
    """The executions that hold a key, wait for it, or collect its starts, in order of acceptance."""

    __slots__ = ()

    def add(self, x: Execution) -> None:
        """Index a live execution, if it has a key or an open window."""
        if x.business_key or x.gate == Gate.WINDOW:
            self.setdefault(business_key_of(x), []).append(x)

    def remove(self, x: Execution) -> None:
        """Remove an execution, if it is indexed."""
        key = business_key_of(x)
        if others := [each for each in self.get(key, ()) if each is not x]:
            self[key] = others
        else:
            self.pop(key, None)

    def claimants(self, key: BusinessKey) -> Sequence[Execution]:
        """Return the holder of a key, if it has one, followed by the executions that wait for it."""
        found = self.get(key, ())
        return [x for x in found if x.gate not in _NOT_HOLDING] + [x for x in found if x.gate == Gate.KEY]

    def collector(self, key: BusinessKey) -> Execution | None:
        """Return the execution that collects the starts of a key, if there is one."""
        return next((x for x in self.get(key, ()) if x.gate == Gate.WINDOW), None)

    def in_order(self, key: BusinessKey) -> list[Execution]:
        """Return all live executions of a key, in the order in which they hold it."""
        return [*self.claimants(key), *filter(None, [self.collector(key)])]

    def check_invariants(self, executions: Sequence[Execution]) -> None:
        """Raise `AssertionError` if the index disagrees with the executions, or a key has two holders."""
        rebuilt = KeyIndex()
        for x in executions:
            rebuilt.add(x)
        assert {key: [x.id for x in each] for key, each in self.items()} == {
            key: [x.id for x in each] for key, each in rebuilt.items()
        }
        for key, users in self.items():
            gates = [x.gate for x in users]
            holders = sum(gate not in _NOT_HOLDING for gate in gates)
            assert holders == (gates != [Gate.WINDOW]), f"{key} has {holders} holders"
            assert gates.count(Gate.WINDOW) <= 1
