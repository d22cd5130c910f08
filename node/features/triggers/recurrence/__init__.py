"""Which times a schedule is due: rules, clock changes, calendars. Pure: no clock is read here, and nothing is kept.

Read `rules.py` first: a rule, made of the `when` of a schedule, gives its next due time after a `Mark` (`marks.py`).
`due.py` adds a calendar (`calendar.py`) and the spread. Below: `clocks.py` (what the clocks of a zone skip and repeat),
`cron.py` with `fields.py` and `foreign.py` (expressions, and those of other tools), `typed.py` (text as people type
it).
"""

from node.features.triggers.recurrence.calendar import BusinessCalendar, parse_calendar
from node.features.triggers.recurrence.clock_changes import TZDATA_VERSION
from node.features.triggers.recurrence.descriptions import describe_rule
from node.features.triggers.recurrence.errors import WhenInvalid
from node.features.triggers.recurrence.rules import RecurrenceRule, check_has_future_time, parse_rule
from node.features.triggers.recurrence.scheduled_times import ScheduledTime, next_scheduled_time, spread_delay
from node.features.triggers.recurrence.watermarks import Watermark, watermark_at, watermark_timestamp

__all__ = [
    "TZDATA_VERSION",
    "BusinessCalendar",
    "RecurrenceRule",
    "ScheduledTime",
    "Watermark",
    "WhenInvalid",
    "check_has_future_time",
    "describe_rule",
    "next_scheduled_time",
    "parse_calendar",
    "parse_rule",
    "spread_delay",
    "watermark_at",
    "watermark_timestamp",
]
