"""The outcome counters and limits of canary releases. `canary_counts.py` updates the counters."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.execution_mover import oldest_first
from node.coordinator.state.resources.releases import OutcomeTally
from node.coordinator.state.row_movers import Arrival, RowMover, tenant_in_name
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table

release_steps_max: Final = 10
"""The maximum number of shares that a release steps through."""


release_s_max: Final = 30 * 86_400.0
"""The maximum duration of a release.

After it, the label stays on the new version if that receives all starts, and is otherwise rolled back.
"""
CountsKey = tuple[str, int, int]  # (workflow, number of the release, slice)


def sum_tallies(tallies: Iterable[OutcomeTally]) -> OutcomeTally:
    """Return the sum of several tallies."""
    total = OutcomeTally()
    for each in tallies:
        total.good += each.good
        total.failed += each.failed
        total.dead_letters += each.dead_letters
        total.terminated += each.terminated
        total.slow += each.slow
        total.refused += each.refused
        total.under_way += each.under_way
        for ms, count in each.took.items():
            total.took[ms] = total.took.get(ms, 0) + count
    return total


class ReleaseCounts(Struct, array_like=True):
    """The outcomes of one slice's executions during a release. The row belongs to that slice."""

    old: OutcomeTally
    new: OutcomeTally
    refused: tuple[str, ...] = ()  # recently counted rejected starts, so that retries count once


class ReleaseCountRows(Rows[CountsKey, ReleaseCounts]):
    """The table of counters, with an index of the live executions that a release has not counted yet."""

    __slots__ = ("pending",)

    def __init__(self) -> None:
        super().__init__()
        self.pending: dict[tuple[str, str, int, int | None], dict[str, Execution]] = {}
        """The uncounted executions, oldest first, by (tenant, workflow, release, version)."""

    def add_pending(self, x: Execution) -> None:
        """Record that a canary release waits for this execution's outcome."""
        self.pending.setdefault((x.tenant, x.workflow_id, x.release, x.workflow_version), {})[x.id] = x

    def drop_pending(self, x: Execution) -> None:
        """Record that a canary release no longer waits for this execution."""
        side = x.tenant, x.workflow_id, x.release, x.workflow_version
        waiting = self.pending[side]
        del waiting[x.id]
        if not waiting:
            del self.pending[side]


class _CountsMover(RowMover[CountsKey, ReleaseCounts]):
    def complete(self, state: State, arrival: Arrival) -> None:
        pending = COUNTS.of(state).pending
        for side in [side for side in pending if side[0] == arrival.tenant]:
            pending[side] = oldest_first(pending[side])


COUNTS: Final = Table(
    "release_counts",
    "workflow TEXT, number INTEGER, slice INTEGER, row BLOB",
    ReleaseCountRows,
    home="slice",
    mover=_CountsMover(key_owner=tenant_in_name),
)
