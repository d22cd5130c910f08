"""Breakpoints, and an index of the attempts that are paused at them.

A paused step is an attempt in `Stage.BREAKPOINT` whose `BreakpointStop` names its breakpoints. The index is built from
those attempts. Field order is the on-disk format. `apply` enforces the limits below, so changing one changes the rules
of the state machine.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from node.coordinator.state.row_movers import RowMover
from node.coordinator.state.tables import Rows, Table, TableOwner

breakpoints_max: Final = 100
"""The maximum number of breakpoints per tenant."""
held_executions_max: Final = 100
"""The highest allowed value of `Breakpoint.most`."""
held_rounds_max: Final = 100
"""The maximum loop iterations of one execution that a breakpoint pauses at once. Further iterations continue."""
breakpoint_s_max: Final = 86_400.0
"""The maximum lifetime of a breakpoint, including all extensions."""

BreakpointKey = tuple[str, str]
"""(tenant, id)"""
AttemptLocation = tuple[int, tuple[int, ...]]
"""(segment, loop path)"""


class Breakpoint(Struct, array_like=True, frozen=True):
    """A tenant's breakpoint. Times are cluster time.

    The row remains after `expires_at` until no attempt is paused at it.
    """

    workflow_id: str
    step: str
    when: str  # "": always
    most: int  # maximum executions paused at once
    created_at: float
    created_by: str
    expires_at: float
    results: tuple[str, ...] = ()  # the steps that `when` names
    reads_state: bool = False  # `when` refers to variables or the context
    classes: tuple[str, ...] = ()  # data classes that `when` may read: the same as its author
    problem: str = ""  # the first error from evaluating `when`
    removed_by: str | None = None  # who removed it; `expires_at` is then the time of removal


class Breakpoints(Rows[BreakpointKey, Breakpoint]):
    """The table of breakpoints, with an index of the attempts that are paused at them."""

    __slots__ = ("_by_workflow", "_partial", "paused_attempts", "paused_counts")

    def __init__(self) -> None:
        super().__init__()
        self._by_workflow: dict[tuple[str, str], set[str]] = {}
        self.paused_attempts: dict[BreakpointKey, dict[str, set[AttemptLocation]]] = {}
        """The paused attempts by breakpoint and execution, unordered."""
        self.paused_counts: dict[str, int] = {}
        """The number of paused attempts, by execution id."""

    def link(self, state: TableOwner) -> None:
        self._partial = state.tenant_homes.fenced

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
        """Load the rows and rebuild the index by workflow."""
        super().load(rows)
        for (tenant, id), row in self.items():
            self._by_workflow.setdefault((tenant, row.workflow_id), set()).add(id)

    def of_workflow(self, tenant: str, workflow_id: str) -> list[tuple[str, Breakpoint]]:
        """Return the workflow's breakpoints as (id, row), sorted by id."""
        return [(id, self[tenant, id]) for id in sorted(self._by_workflow.get((tenant, workflow_id), ()))]

    def get_active(self, key: BreakpointKey, now: float) -> Breakpoint | None:
        """Return the breakpoint, or None if it does not exist or has expired."""
        row = self.get(key)
        return row if row is not None and row.expires_at > now else None

    def can_pause(self, key: BreakpointKey, execution_id: str, now: float) -> bool:
        """Return whether the breakpoint is active and has capacity to pause a step of this execution."""
        row, paused = self.get_active(key, now), self.paused_attempts.get(key, {})
        if row is None:
            return False
        if execution_id in paused:
            return len(paused[execution_id]) < held_rounds_max
        return len(paused) < row.most

    def add_paused(
        self, tenant: str, by: Iterable[str], execution_id: str, location: AttemptLocation
    ) -> None:
        """Record that an attempt is paused at the breakpoints `by`."""
        self.paused_counts[execution_id] = self.paused_counts.get(execution_id, 0) + 1
        for id in by:
            self.paused_attempts.setdefault((tenant, id), {}).setdefault(execution_id, set()).add(location)

    def remove_paused(
        self, tenant: str, by: Iterable[str], execution_id: str, location: AttemptLocation
    ) -> None:
        """Record that an attempt is no longer paused."""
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
        """Assert that paused attempts refer to existing breakpoints and stay within their limits."""
        for key, paused in self.paused_attempts.items():
            if key[0] in self._partial:
                continue
            assert key in self, f"breakpoint {key} is gone, and holds {paused}"
            assert len(paused) <= self[key].most
            assert all(len(locations) <= held_rounds_max for locations in paused.values())


BREAKPOINTS: Final = Table(
    "breakpoints", "tenant TEXT, id TEXT, row BLOB", Breakpoints, home="tenant", mover=RowMover("expires_at")
)
