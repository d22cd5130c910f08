"""Computes the next decision for a schedule. The functions are pure: the current time is an argument.

A run can start until the next scheduled time, or for `start_within` if that is set. After that, it is missed. If a
calendar moves several runs to the same time, only the last one starts, and it covers the others.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from node.features.triggers.definition import ScheduleDefinition
from node.features.triggers.recurrence.calendar import BusinessCalendar
from node.features.triggers.recurrence.clock_changes import local_time_at
from node.features.triggers.recurrence.scheduled_times import ScheduledTime, next_scheduled_time, spread_delay
from node.features.triggers.recurrence.watermarks import Watermark, watermark_at
from node.features.triggers.rows import ScheduleLogEntry, SchedulePosition, ScheduleProgress
from node.features.triggers.runs.claims import paused_text
from node.features.triggers.time_format import time_text
from node.language.v2.expressions.time_zones import zone_of

LINES_MAX: Final = 1000
"""The most scheduled times that one Raft log entry decides. They take about 15 ms, or 50 ms with a calendar."""


IN_DOUBT: Final = (
    "the cluster was restored from a copy, so it may have run already. If the schedule reads schedule.since, the next "
    "run covers its period; otherwise check, and run it if needed"
)
ALREADY_DECIDED: Final = "the schedule had already advanced"
LATE_S: Final = 60.0
"""The delay after which a late run checks its calendar again, because a closure may have started."""


@dataclass(frozen=True, slots=True)
class AdvanceDecision:
    """A decision to log skipped or missed times and start nothing. Without `lines`, only the next time changes."""

    lines: list[ScheduleLogEntry]
    position: SchedulePosition


@dataclass(frozen=True, slots=True)
class StartDecision:
    """A decision to start the run of a scheduled time."""

    due: ScheduledTime
    position: SchedulePosition


@dataclass(frozen=True, slots=True)
class LateDecision:
    """A decision to report a run that could not start and is already past its deadline."""

    due: ScheduledTime


@dataclass(frozen=True, slots=True)
class Timetable:
    """Computes the times of a schedule from its definition and its calendar."""

    name: str
    definition: ScheduleDefinition
    calendar: BusinessCalendar | None
    rules_version: str

    def after(self, watermark: Watermark) -> ScheduledTime | None:
        """Return the first scheduled time after the watermark, or None if there is none."""
        rule = self.definition.rule
        if rule is None:
            return None
        spread_s = spread_delay(self.name, self.definition.spread_s)
        return next_scheduled_time(rule, self.calendar, self.definition.body.on_closed, watermark, spread_s)

    def closed_reason(self, moment: float) -> str:
        """Return why the calendar is closed at this time, or "" if it is open."""
        if self.calendar is None:
            return ""
        return self.calendar.why_closed(local_time_at(moment, zone_of(self.definition.zone))[0])

    def position_at(self, watermark: Watermark, due: ScheduledTime | None) -> SchedulePosition:
        """Return the position of a schedule that has this watermark and `due` as its next time."""
        if due is None:
            return SchedulePosition(watermark, 0.0, 0.0, self.rules_version)
        return SchedulePosition(watermark, due.start, due.time, self.rules_version)


def next_step(
    timetable: Timetable, progress: ScheduleProgress, now: float, refused: str = ""
) -> AdvanceDecision | StartDecision | LateDecision | None:
    """Return the next decision, or None if nothing is due and the stored progress is up to date.

    `refused` is the error that has prevented the next run from starting so far.
    """
    watermark = progress.mark
    lines: list[ScheduleLogEntry] = []
    due = timetable.after(watermark)
    while due is not None and due.start <= now and len(lines) < LINES_MAX:
        following = timetable.after(due.mark)
        line = _skipped_or_missed(timetable, progress, due, following, now, refused)
        if line is None:
            if lines:
                break
            finish_s = timetable.definition.finish_within_s
            if refused and finish_s and due.start + finish_s <= now and progress.told_late < due.time:
                return LateDecision(due)
            return StartDecision(due, timetable.position_at(due.mark, following))
        lines.append(line)
        watermark, due = due.mark, following
    position = timetable.position_at(watermark, due)
    if not progress.rules and due is not None and due.start <= now:
        position = replace(position, rules="")  # The remaining overdue times are also in doubt.
    if not lines and (position.start, position.time, position.rules) == (
        progress.start,
        progress.time,
        progress.rules,
    ):
        return None
    return AdvanceDecision(_merge_consecutive(lines), position)


def skip_pending_times(timetable: Timetable, watermark: Watermark, now: float) -> list[ScheduleLogEntry]:
    """Return log entries that skip the runs that are due but still delayed when their schedule is changed."""
    lines: list[ScheduleLogEntry] = []
    due = timetable.after(watermark)
    while due is not None and due.time <= now and len(lines) < LINES_MAX:
        lines.append(_log_entry("skipped", due, due.closed or "the schedule was changed before it started"))
        due = timetable.after(due.mark)
    return _merge_consecutive(lines)


def skip_already_decided(
    new: Timetable, old: Timetable, revision: int, now: float, until: float
) -> list[ScheduleLogEntry]:
    """Return the log lines for the times that a new revision adds between now and the last decision, which is `until`.

    That decision is in the future if the clocks were ahead, or if a calendar moved a run to an earlier day. The
    schedule continues after it, so the added times are skipped. At most `LINES_MAX` times are examined.
    """
    reason = f"{ALREADY_DECIDED} to {time_text(until)} when it was changed to revision {revision}"
    lines: list[ScheduleLogEntry] = []
    watermark = watermark_at(now, new.definition.zone)
    for _ in range(LINES_MAX):
        due = new.after(watermark)
        if due is None or due.time > until:
            break
        known = old.after(watermark_at(due.time - 1, old.definition.zone))
        if known is None or known.time != due.time:
            lines.append(_log_entry("skipped", due, reason))
        watermark = due.mark
    return _merge_consecutive(lines)


def _skipped_or_missed(
    timetable: Timetable,
    progress: ScheduleProgress,
    due: ScheduledTime,
    following: ScheduledTime | None,
    now: float,
    refused: str,
) -> ScheduleLogEntry | None:
    """Return the log entry for a run that is due and must not start, or None if it should start."""
    if progress.paused is not None:
        return _log_entry("skipped", due, paused_text(progress.paused))
    if due.closed:
        return _log_entry("skipped", due, due.closed)
    if following is not None and not following.closed and following.start <= due.start:
        return _log_entry(
            "skipped", due, f"it is part of the run that was due at {time_text(following.time)}"
        )
    if not progress.rules:
        if due.time <= progress.since:
            return _log_entry(
                "skipped", due, "the cluster was restored, and another run has covered its period"
            )
        return _log_entry("missed", due, IN_DOUBT)
    until = following.start if following is not None else float("inf")
    if timetable.definition.start_within_s is not None:
        until = due.start + timetable.definition.start_within_s
    if now >= until:
        return _log_entry("missed", due, refused or "no node could start it in time")
    closed = timetable.closed_reason(now) if now - due.start > LATE_S else ""
    return _log_entry("missed", due, f"it was late, and by then {closed}") if closed else None


def _log_entry(what: str, due: ScheduledTime, reason: str) -> ScheduleLogEntry:
    return ScheduleLogEntry(what, due.time, due.time, reason=reason)


def _merge_consecutive(lines: list[ScheduleLogEntry]) -> list[ScheduleLogEntry]:
    """Merge consecutive log entries that have the same outcome and reason."""
    joined: list[ScheduleLogEntry] = []
    for line in lines:
        last = joined[-1] if joined else None
        if last is not None and (last.what, last.reason) == (line.what, line.reason):
            joined[-1] = ScheduleLogEntry(last.what, last.time, line.until, last.count + 1, last.reason)
        else:
            joined.append(line)
    return joined
