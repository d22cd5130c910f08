"""Tracks the scheduled times that have no completed run, because dependent schedules wait for them."""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.run.transition import Transition
from node.features.triggers.rows import INCOMPLETE_RUNS, IncompleteRun, Key


def record_incomplete(t: Transition, key: Key, time: float, row: IncompleteRun) -> None:
    """Record that a scheduled time has no completed run.

    Above the limit, the oldest record is dropped, and dependents no longer wait for it.
    """
    rows = INCOMPLETE_RUNS.of(t.state)
    known = rows.get((*key, time))
    if known is not None and known.first:  # A manual run of missed times has failed.
        row = replace(row, first=known.first)
    rows[(*key, time)] = row
    times = rows.keys_for(key)
    if len(times) > t.state.limits.schedules.unsettled_max:
        del rows[(*key, times[0])]


def abandon_failed_run(t: Transition, key: Key, time: float, execution_id: str) -> None:
    """Forget a failed run that will not be retried. Missed times that it was meant to cover remain missed."""
    rows = INCOMPLETE_RUNS.of(t.state)
    row = rows.get((*key, time))
    if row is None or row.execution_id != execution_id:
        return
    if row.first:
        rows[(*key, time)] = replace(row, what="missed", execution_id="")
    else:
        del rows[(*key, time)]


def clear_incomplete(t: Transition, key: Key, since: float, until: float) -> None:
    """Clear the incomplete times in (since, until], which a completed run has covered.

    A range of consecutive missed times is split if the run covered only a part of it.
    """
    rows = INCOMPLETE_RUNS.of(t.state)
    for time in rows.keys_for(key):
        row = rows[(*key, time)]
        first = row.first or time
        if time <= since or until < first:
            continue
        del rows[(*key, time)]
        if first <= since:
            rows[(*key, since)] = row
        if until < time:
            rows[(*key, time)] = replace(row, first=until + 1.0)  # Scheduled times are whole seconds.
