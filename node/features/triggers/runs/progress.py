"""Stores the progress and the log of a schedule."""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.run.commands.starts import MESSAGE_REFUSED
from node.coordinator.run.transition import Transition
from node.coordinator.state.effects import FeatureRecord
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.old_levels import level_19
from node.coordinator.state.tables import encode
from node.features.triggers.backlog import add_to_backlog, release_backlog
from node.features.triggers.message_triggers.losses import record_pause
from node.features.triggers.message_triggers.rows import TRIGGERS
from node.features.triggers.rows import (
    NAME,
    SCHEDULE_PROGRESS,
    Key,
    ScheduleLogEntry,
    SchedulePosition,
    ScheduleProgress,
    log_number_at,
    log_owner_of,
    timer_of,
)
from node.features.triggers.runs.schedule_index import schedules_of


def save_progress(t: Transition, key: Key, progress: ScheduleProgress) -> None:
    """Store a schedule's progress, and update the alarm for its next scheduled time."""
    progress_rows = SCHEDULE_PROGRESS.of(t.state)
    before = progress_rows.get(key)
    previous_start = before.start if before is not None else 0.0
    if previous_start != progress.start:
        if previous_start:
            t.fx.timers_cleared.append(timer_of(key, previous_start))
        if progress.start:
            t.fx.timers.append(timer_of(key, progress.start))
    progress_rows[key] = progress
    if before is not None and before.paused != progress.paused:
        _pause_changed(t, key, is_paused=progress.paused is not None)


def _pause_changed(t: Transition, key: Key, *, is_paused: bool) -> None:
    """Stop or restart the processing of messages, deliveries and events."""
    if key in TRIGGERS.of(t.state):
        TRIGGERS.of(t.state).on_change()
        record_pause(t.state, key, t.now)
    schedule = schedules_of(t.state)[key]
    if not is_paused:
        release_backlog(t, key)
    elif (schedule.hook or schedule.event) and not level_19.applies(t.state):
        for x in t.state.awake_runs_of(NAME, *key):
            add_to_backlog(t, x)


def advance_progress(progress: ScheduleProgress, position: SchedulePosition | None) -> ScheduleProgress:
    """Return the progress with the watermark and next time of `position`, or unchanged if that is None."""
    if position is None:
        return progress
    return replace(
        progress, mark=position.mark, start=position.start, time=position.time, rules=position.rules
    )


def append_log_entry(
    t: Transition, key: Key, progress: ScheduleProgress, line: ScheduleLogEntry
) -> ScheduleProgress:
    """Append an entry to a schedule's log, and return the updated progress.

    Consecutive entries with the same outcome and reason are merged. An entry that can still grow stays in the progress
    row until a different one follows.
    """
    last = progress.open
    if last is not None:
        same = (last.what, last.reason, last.batch) == (line.what, line.reason, line.batch)
        if same and not line.delivery and not line.execution_id:
            merged = replace(last, until=line.until, count=last.count + line.count)
            return replace(progress, open=merged)
        _record(t, key, progress.number, last)
    number = max(progress.number + 1, log_number_at(t.now))
    if line.execution_id:
        _record(t, key, number, line)
        return replace(progress, number=number, open=None)
    return replace(progress, number=number, open=line)


def _record(t: Transition, key: Key, number: int, line: ScheduleLogEntry) -> None:
    t.fx.recorded.append(FeatureRecord(log_owner_of(key), number, t.state.accepted, t.now, encode(line)))


def close_log(t: Transition, key: Key, progress: ScheduleProgress) -> None:
    """Flush the pending log entry of a schedule that is being deleted."""
    if progress.open is not None:
        _record(t, key, progress.number, progress.open)


def record_run(t: Transition, key: Key, x: Execution, starter: TriggerOrigin) -> None:
    """Update a run's log entry with its current execution and, once that has ended, its final status."""
    error = x.error
    refused = error.message if error is not None and error.code == MESSAGE_REFUSED and not error.node else ""
    line = ScheduleLogEntry(
        "refused" if refused else "started",
        starter.time,
        starter.time,
        reason=refused,
        execution_id=x.id,
        since=starter.since,
        status=x.status,
        ended_at=x.finished_at,
        batch=starter.batch,
        by=starter.by,
        delivery=starter.delivery,
    )
    _record(t, key, starter.line, line)
