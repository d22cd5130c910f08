"""Due times: what a rule, a calendar and a spread make together."""

from __future__ import annotations

from hashlib import blake2b
from typing import Final, Literal
from zoneinfo import ZoneInfo

from msgspec import Struct

from node.features.triggers.recurrence.calendar import BusinessCalendar
from node.features.triggers.recurrence.clock_changes import local_time_at, local_to_timestamp
from node.features.triggers.recurrence.rules import RecurrenceRule
from node.features.triggers.recurrence.watermarks import Watermark, watermark_timestamp
from node.language.v2.expressions.time_zones import zone_of

OnClosed = Literal["skip", "next_open", "previous_open"]
ON_CLOSED: Final[tuple[OnClosed, ...]] = ("skip", "next_open", "previous_open")


class ScheduledTime(Struct, frozen=True):
    """A time at which a schedule is due."""

    mark: Watermark  # its own time by the rule; the next search goes on here
    time: float  # Unix seconds of it: what the log shows and a workflow gets
    start: float  # Unix seconds from which it may start: moved by a calendar, spread
    closed: str = ""  # why it is not to start: the calendar is closed, and says why
    moved: str = ""  # a calendar has moved it: to when, and why; for people
    note: str = ""  # what is odd about it, for people


def next_scheduled_time(
    rule: RecurrenceRule,
    calendar: BusinessCalendar | None,
    on_closed: str,
    watermark: Watermark,
    spread_s: float,
) -> ScheduledTime | None:
    """The next due time after a mark. None: the rule has none left.

    One that a calendar moves is not to start either where another takes its place: with `next_open` the next one, if
    that comes no later; with `previous_open` what was due up to the mark, if the moment is not after it. So `start`
    never goes back from one due time to the next, and a schedule that is new never starts the past.

    `spread_s` is what `spread_of` gives; it takes no start into a time at which the calendar is closed.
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
        note = "; ".join(filter(None, (note, f"closed days are known until {calendar.until} only")))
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
    """Why a due time that was moved to `start` is not to start; empty if it is."""
    if on_closed == "next_open":
        following = rule.after(next_watermark)
        return "the next due time covers it" if following is not None and following[1] <= start else ""
    return (
        "the last open time before it had passed"
        if start <= watermark_timestamp(watermark, rule.zone)
        else ""
    )


def _apply_spread(start: float, spread_s: float, calendar: BusinessCalendar, zone: ZoneInfo) -> float:
    """No later than the last open minute, if the calendar closes meanwhile."""
    later, _ = local_time_at(start + spread_s, zone)
    if not calendar.why_closed(later):
        return start + spread_s
    return max(start, float(local_to_timestamp(calendar.last_open(later), zone)))


def spread_delay(name: str, spread_s: float) -> float:
    """How much later than others a schedule starts: a part of `spread_s` that its name decides, in whole seconds."""
    return int.from_bytes(blake2b(name.encode(), digest_size=8).digest()) * int(spread_s) >> 64
