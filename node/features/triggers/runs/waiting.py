"""Explains, unblocks and cancels the runs that wait for a dependency or for a paused backfill."""

from __future__ import annotations

from math import nextafter

from node.coordinator.run.lifecycle.admission import check_dependencies
from node.coordinator.run.lifecycle.termination import end_execution
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Execution, Gate
from node.coordinator.state.executions.journal import EntryKind, JournalEntry
from node.coordinator.state.executions.scopes import decided_status
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.state import State
from node.features.triggers.rows import BACKFILLS, INCOMPLETE_RUNS, NAME, SCHEDULE_PROGRESS, Key
from node.features.triggers.runs.schedule_index import schedules_of
from node.features.triggers.time_format import time_text
from node.language.messages import StepError


def wait_reason(state: State, x: Execution, starter: TriggerOrigin) -> str:
    """Describe the paused backfill or the dependency that the run waits for, or return "" if there is none."""
    if starter.batch:
        backfill = BACKFILLS.of(state).get((x.tenant, starter.name, starter.batch))
        if backfill is not None and backfill.status == "paused":
            return f"for its backfill {starter.batch}, which is paused"
    schedule = schedules_of(state).get((x.tenant, starter.name))
    for other in schedule.after if schedule is not None else ():
        why = _dependency_wait_reason(state, (x.tenant, other), *period_of(starter))
        if why:
            return why
    return ""


def needs_operator(state: State, x: Execution, starter: TriggerOrigin) -> bool:
    """Return whether the run waits for a paused backfill, or for a run that failed or was missed."""
    backfill = BACKFILLS.of(state).get((x.tenant, starter.name, starter.batch))
    if backfill is not None and backfill.status == "paused":
        return True
    schedule, rows = schedules_of(state).get((x.tenant, starter.name)), INCOMPLETE_RUNS.of(state)
    since, until = period_of(starter)
    return any(
        since < time and (rows[x.tenant, other, time].first or time) <= until
        for other in (schedule.after if schedule is not None else ())
        for time in rows.keys_for((x.tenant, other))
    )


def period_of(starter: TriggerOrigin) -> tuple[float, float]:
    """Return the interval (since, until] that a run covers. It always includes the run's own scheduled time."""
    return min(starter.since, nextafter(starter.time, 0.0)), starter.time


def _dependency_wait_reason(state: State, key: Key, since: float, until: float) -> str:
    """Describe a run of this schedule in (since, until] that has not completed, or return "" if all have."""
    progress, name = SCHEDULE_PROGRESS.of(state).get(key), key[1]
    if progress is None:
        return ""
    for x in state.runs_of(NAME, *key):
        if x.starter is not None and since < x.starter.time <= until:
            return f"for execution {x.id} of {name!r}, due at {time_text(x.starter.time)}"
    if progress.start and since < progress.time <= until:
        return f"for the run of {name!r} that is due at {time_text(progress.time)}"
    rows = INCOMPLETE_RUNS.of(state)
    for time in rows.keys_for(key):
        row = rows[(*key, time)]
        first = row.first or time
        if since < time and first <= until:
            at = f"{name!r} that was due at {time_text(time if time <= until else first)}"
            if row.execution_id:
                return f"for the run of {at}: execution {row.execution_id} is {row.what}; retry it"
            run = f"thaiyyal-node schedules run {name} --time {time_text(time)}"
            return f"for a run of {at} and was missed: {run}"
    return ""


def unblock_dependents(t: Transition, key: Key) -> None:
    """Start the runs of dependent schedules that no longer wait, after a change to this schedule."""
    for name in schedules_of(t.state).dependents(key):
        unblock_runs(t, (key[0], name))


def unblock_runs(t: Transition, key: Key) -> None:
    """Start the schedule's runs that have a concurrency slot and no longer wait for anything."""
    for x in list(t.state.awake_runs_of(NAME, *key)):
        if x.gate != Gate.AFTER or x.starter is None or wait_reason(t.state, x, x.starter):
            continue
        t.touch(x)
        check_dependencies(t, x, t.state.definitions[x.plan].program)


def cancel_waiting(t: Transition, key: Key, why: str, backfill_id: str = "") -> None:
    """Cancel the runs that have not started. If `backfill_id` is given, cancel only that backfill's runs.

    A run that other callers have joined is spared, because their requests were acknowledged.
    """
    for x in list(t.state.awake_runs_of(NAME, *key)):
        if (
            x.gate == Gate.OPEN
            or decided_status(x)
            or x.starter is None
            or x.starter.has_other_callers
            or (backfill_id and x.starter.batch != backfill_id)
        ):
            continue
        t.touch(x)
        x.journal.append(JournalEntry(EntryKind.CANCELLING, t.now, text=why))
        error = StepError("cancelled", f"cancelled: {why}", None, retryable=False)
        end_execution(t, x, t.state.definitions[x.plan].program, "cancelled", error)
