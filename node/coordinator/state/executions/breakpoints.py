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

BreakpointKey = tuple[str, str]
"""(tenant, id)"""
AttemptLocation = tuple[int, tuple[int, ...]]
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


class BreakpointStop(Struct, array_like=True, frozen=True):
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


class Breakpoints(Rows[BreakpointKey, Breakpoint]):
    """With what they hold."""

    __slots__ = ("_by_workflow", "paused_attempts", "paused_counts")

    def __init__(self) -> None:
        super().__init__()
        self._by_workflow: dict[tuple[str, str], set[str]] = {}
        self.paused_attempts: dict[BreakpointKey, dict[str, set[AttemptLocation]]] = {}
        """By breakpoint and execution; in no order."""
        self.paused_counts: dict[str, int] = {}
        """Execution -> how many of its attempts are held."""

    def __setitem__(self, key: BreakpointKey, row: Breakpoint) -> None:
        super().__setitem__(key, row)
        self._by_workflow.setdefault((key[0], row.workflow_id), set()).add(key[1])

    def __delitem__(self, key: BreakpointKey) -> None:
        workflow = key[0], self[key].workflow_id
        super().__delitem__(key)
        self._by_workflow[workflow].remove(key[1])
        if not self._by_workflow[workflow]:
            del self._by_workflow[workflow]

    def load(self, rows: Iterable[tuple[BreakpointKey, Breakpoint]]) -> None:
        """See Rows."""
        super().load(rows)
        for (tenant, id), row in self.items():
            self._by_workflow.setdefault((tenant, row.workflow_id), set()).add(id)

    def of_workflow(self, tenant: str, workflow_id: str) -> list[tuple[str, Breakpoint]]:
        """(id, row), by id."""
        return [(id, self[tenant, id]) for id in sorted(self._by_workflow.get((tenant, workflow_id), ()))]

    def get_active(self, key: BreakpointKey, now: float) -> Breakpoint | None:
        """None: there is none, or it is over."""
        row = self.get(key)
        return row if row is not None and row.expires_at > now else None

    def can_pause(self, key: BreakpointKey, execution_id: str, now: float) -> bool:
        """Would it hold a step of this execution?"""
        row, paused = self.get_active(key, now), self.paused_attempts.get(key, {})
        if row is None:
            return False
        if execution_id in paused:
            return len(paused[execution_id]) < held_rounds_max
        return len(paused) < row.most

    def add_paused(
        self, tenant: str, by: Iterable[str], execution_id: str, location: AttemptLocation
    ) -> None:
        """An attempt is held."""
        self.paused_counts[execution_id] = self.paused_counts.get(execution_id, 0) + 1
        for id in by:
            self.paused_attempts.setdefault((tenant, id), {}).setdefault(execution_id, set()).add(location)

    def remove_paused(
        self, tenant: str, by: Iterable[str], execution_id: str, location: AttemptLocation
    ) -> None:
        """It is not any more."""
        self.paused_counts[execution_id] -= 1
        if not self.paused_counts[execution_id]:
            del self.paused_counts[execution_id]
        for id in by:
            paused = self.paused_attempts[tenant, id]
            paused[execution_id].remove(location)
            if not paused[execution_id]:
                del paused[execution_id]
            if not paused:
                del self.paused_attempts[tenant, id]

    def check_invariants(self) -> None:
        """See Rows."""
        for key, paused in self.paused_attempts.items():
            assert key in self, f"breakpoint {key} is gone, and holds {paused}"
            assert len(paused) <= self[key].most
            assert all(len(locations) <= held_rounds_max for locations in paused.values())


BREAKPOINTS: Final = Table(
    "breakpoints", "tenant TEXT, id TEXT, row BLOB", Breakpoints, home="tenant", at="breakpoints"
)
