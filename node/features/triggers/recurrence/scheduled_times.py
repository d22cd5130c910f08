"""Combines a rule, a calendar and a spread into scheduled times."""

from __future__ import annotations

from hashlib import blake2b
from zoneinfo import ZoneInfo

from msgspec import Struct

from node.features.triggers.recurrence.calendar import BusinessCalendar
from node.features.triggers.recurrence.clock_changes import local_time_at, local_to_timestamp
from node.features.triggers.recurrence.rules import RecurrenceRule
from node.features.triggers.recurrence.watermarks import Watermark, watermark_timestamp
from node.language.v2.expressions.time_zones import zone_of


class ScheduledTime(Struct, frozen=True):
    """A time at which a schedule is due."""

    mark: Watermark  # The time that the rule gave. The next search continues from it.
    time: float  # The Unix time that the log shows and the workflow gets.
    start: float  # The earliest start in Unix time, after the calendar and spread are applied.
    closed: str = ""  # The calendar's reason for skipping the run.
    moved: str = ""  # A note for users on where the calendar moved the run, and why.
    note: str = ""  # A note for users on irregularities, such as a clock change.


def next_scheduled_time(
    rule: RecurrenceRule,
    calendar: BusinessCalendar | None,
    on_closed: str,
    watermark: Watermark,
    spread_s: float,
) -> ScheduledTime | None:
    """Return the first scheduled time after the watermark, or None if the rule has no more.

    A run that the calendar moves is skipped if another run supersedes it. With `next_open`, that happens if the next
    scheduled time is no later than the new time. With `previous_open`, it happens if the new time is not after the
    watermark. As a result, `start` never decreases from one run to the next, and a new schedule never runs past times.

    `spread_s` is the result of `spread_delay`. It never moves a start into a closed period.
    """
    found = rule.after(watermark)
    if found is None:
        return None
    next_watermark, time, note = found
    if calendar is None:
        return ScheduledTime(next_watermark, time, time + spread_s, note=note)
    zone = zone_of(rule.zone)
    local, _ = local_time_at(time, zone)
    if calendar.until is not None and local.date() > calendar.until:
        note = "; ".join(filter(None, (note, f"the calendar lists closed days only until {calendar.until}")))
    why = calendar.why_closed(local)
    if not why:
        return ScheduledTime(next_watermark, time, _apply_spread(time, spread_s, calendar, zone), note=note)
    if on_closed != "skip":
        to = calendar.next_open(local) if on_closed == "next_open" else calendar.previous_open(local)
        start = float(local_to_timestamp(to, zone))
        other = _superseded_reason(rule, on_closed, watermark, next_watermark, start)
        if not other:
            moved = f"to {to:%Y-%m-%d %H:%M}: {why}"
            return ScheduledTime(
                next_watermark, time, _apply_spread(start, spread_s, calendar, zone), moved=moved, note=note
            )
        why = f"{why}; {other}"
    return ScheduledTime(next_watermark, time, time + spread_s, closed=why, note=note)


def _superseded_reason(
    rule: RecurrenceRule, on_closed: str, watermark: Watermark, next_watermark: Watermark, start: float
) -> str:
    """Return why a run that was moved to `start` is skipped, or "" if it should start."""
    if on_closed == "next_open":
        following = rule.after(next_watermark)
        return "the next scheduled run covers it" if following is not None and following[1] <= start else ""
    return (
        "the previous open time had already passed"
        if start <= watermark_timestamp(watermark, rule.zone)
        else ""
    )


def _apply_spread(start: float, spread_s: float, calendar: BusinessCalendar, zone: ZoneInfo) -> float:
    """Delay a start by the spread, but only up to the last open minute if the calendar is closed by then."""
    later, _ = local_time_at(start + spread_s, zone)
    if not calendar.why_closed(later):
        return start + spread_s
    return max(start, float(local_to_timestamp(calendar.last_open(later), zone)))


def spread_delay(name: str, spread_s: float) -> float:
    """Return a schedule's start delay in whole seconds: a fraction of `spread_s` derived from its name."""
    return int.from_bytes(blake2b(name.encode(), digest_size=8).digest()) * int(spread_s) >> 64
