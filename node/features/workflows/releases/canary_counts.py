"""Counts each execution that a label starts during its canary release exactly once.

This runs in `apply`, so every replica has the counts. It writes only per-slice rows, which canary_analysis.py sums and
evaluates.
"""

from __future__ import annotations

from zlib import crc32

from node.authorization.tenants import key_of
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.active_time import active_s
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.resources.releases import CanaryRelease, OutcomeTally
from node.coordinator.state.state import State
from node.coordinator.state.tables import SLICES
from node.features.workflows.releases.table import COUNTS, ReleaseCounts


def count_ended(t: Transition, x: Execution) -> None:
    """Count the outcome of an execution that has ended."""
    if (found := _take_tally(t, x)) is not None:
        release, tally = found
        took_s = active_s(t.state, x, t.now)
        tally.add_outcome(x.status, took_s or 0.0, release.slow_s)
        if x.status == "completed" and x.workflow_version == release.old and took_s is not None:
            tally.add_duration(took_s)


def count_dead(t: Transition, x: Execution) -> None:
    """Count an execution as bad because it has a dead letter."""
    if (found := _take_tally(t, x)) is not None:
        found[1].dead_letters += 1


def count_slow(t: Transition, x: Execution) -> None:
    """Count a running execution as bad because it is too slow."""
    if (found := _take_tally(t, x)) is not None:
        found[1].slow += 1


def _take_tally(t: Transition, x: Execution) -> tuple[CanaryRelease, OutcomeTally] | None:
    """Mark a pending execution as counted, and return its release and tally. Return None if the release has ended."""
    state, number, key = t.state, x.release, key_of(x.tenant, x.workflow_id)
    COUNTS.of(state).drop_pending(x)
    x.release = 0
    workflow = state.workflows.get(key)
    if (
        workflow is None
        or (release := workflow.release) is None
        or release.number != number
        or release.ended_at
    ):
        return None
    counts = counts_of(state, key, number, x.id)
    return release, counts.new if x.workflow_version == release.new else counts.old


def counts_of(state: State, key: str, number: int, execution_id: str) -> ReleaseCounts:
    """Return the release counters of this execution's slice, and mark them as changed."""
    rows, row_key = COUNTS.of(state), (key, number, crc32(execution_id.encode()) % SLICES)
    if row_key not in rows:
        rows[row_key] = ReleaseCounts(OutcomeTally(), OutcomeTally())
    rows.changed[row_key] = None
    return rows[row_key]
