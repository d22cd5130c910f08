"""Breakpoints: before which steps executions are held, and where they are. From feature level 17 on.

A held step is an attempt in `Stage.BREAKPOINT`, whose `Stopped` names its breakpoints; the index here is made of these.
Field order is the format on disk. The bounds decide inside `apply`: another number is another rule.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec import Struct

from node.coordinator.state.tables import Rows, Table

breakpoints_max: Final = 100
"""Of a tenant."""
held_executions_max: Final = 100
"""The highest `most` of a breakpoint."""
held_rounds_max: Final = 100
"""Rounds of loops that one breakpoint holds of one execution at once; further ones pass."""
breakpoint_s_max: Final = 86_400.0
"""From the making of a breakpoint to its end, however often it is extended."""

Key = tuple[str, str]
"""(tenant, id)"""
Spot = tuple[int, tuple[int, ...]]
"""(segment, loop path)"""


class Breakpoint(Struct, array_like=True, frozen=True):
    """It belongs to its tenant. Times are cluster time. It stays beyond `expires_at` until it holds nothing."""

    workflow_id: str
    step: str
    when: str  # "": always
    most: int  # executions that it holds at once
    created_at: float
    created_by: str
    expires_at: float
    results: tuple[str, ...] = ()  # the steps that `when` names
    reads_state: bool = False  # it names variables, or the context
    classes: tuple[str, ...] = ()  # of marked values that it may see: those that its author may
    problem: str = ""  # why it could not be evaluated, the first time that this was so
    removed_by: str | None = None  # who has made `expires_at` the moment of its removal


class Stopped(Struct, array_like=True, frozen=True):
    """What breakpoints have done to an attempt; it belongs to the execution. Steps of its task up to `step` are not
    held again."""

    step: str  # before which it is held, or was last
    by: tuple[str, ...] = ()  # the breakpoints that hold it; (): it has gone on
    inputs: dict[str, bytes] = {}  # by step: what it gets in place of its input
    results: dict[str, bytes] = {}  # by step: what stands for its result, so that it does not run

    def values(self) -> Iterator[bytes]:
        """Those that people have given."""
        yield from self.inputs.values()
        yield from self.results.values()


class Breakpoints(Rows[Key, Breakpoint]):
    """With what they hold."""

    __slots__ = ("_by_workflow", "holding", "stopped")

    def __init__(self) -> None:
        super().__init__()
        self._by_workflow: dict[tuple[str, str], set[str]] = {}
        self.holding: dict[Key, dict[str, set[Spot]]] = {}
        """By breakpoint and execution; in no order."""
        self.stopped: dict[str, int] = {}
        """Execution -> how many of its attempts are held."""

    def __setitem__(self, key: Key, row: Breakpoint) -> None:
        super().__setitem__(key, row)
        self._by_workflow.setdefault((key[0], row.workflow_id), set()).add(key[1])

    def __delitem__(self, key: Key) -> None:
        workflow = key[0], self[key].workflow_id
        super().__delitem__(key)
        self._by_workflow[workflow].remove(key[1])
        if not self._by_workflow[workflow]:
            del self._by_workflow[workflow]

    def load(self, rows: Iterable[tuple[Key, Breakpoint]]) -> None:
        """See Rows."""
        super().load(rows)
        for (tenant, id), row in self.items():
            self._by_workflow.setdefault((tenant, row.workflow_id), set()).add(id)

    def of_workflow(self, tenant: str, workflow_id: str) -> list[tuple[str, Breakpoint]]:
        """(id, row), by id."""
        return [(id, self[tenant, id]) for id in sorted(self._by_workflow.get((tenant, workflow_id), ()))]

    def at(self, key: Key, now: float) -> Breakpoint | None:
        """None: there is none, or it is over."""
        row = self.get(key)
        return row if row is not None and row.expires_at > now else None

    def has_room(self, key: Key, execution_id: str, now: float) -> bool:
        """Would it hold a step of this execution?"""
        row, held = self.at(key, now), self.holding.get(key, {})
        if row is None:
            return False
        if execution_id in held:
            return len(held[execution_id]) < held_rounds_max
        return len(held) < row.most

    def hold(self, tenant: str, by: Iterable[str], execution_id: str, spot: Spot) -> None:
        """An attempt is held."""
        self.stopped[execution_id] = self.stopped.get(execution_id, 0) + 1
        for id in by:
            self.holding.setdefault((tenant, id), {}).setdefault(execution_id, set()).add(spot)

    def let_go(self, tenant: str, by: Iterable[str], execution_id: str, spot: Spot) -> None:
        """It is not any more."""
        self.stopped[execution_id] -= 1
        if not self.stopped[execution_id]:
            del self.stopped[execution_id]
        for id in by:
            held = self.holding[tenant, id]
            held[execution_id].remove(spot)
            if not held[execution_id]:
                del held[execution_id]
            if not held:
                del self.holding[tenant, id]

    def check_invariants(self) -> None:
        """See Rows."""
        for key, held in self.holding.items():
            assert key in self, f"breakpoint {key} is gone, and holds {held}"
            assert len(held) <= self[key].most
            assert all(len(spots) <= held_rounds_max for spots in held.values())


BREAKPOINTS: Final = Table(
    "breakpoints", "tenant TEXT, id TEXT, row BLOB", Breakpoints, home="tenant", at="breakpoints"
)
