"""Computes scheduled times from rules, time zones and calendars. It reads no clock and stores nothing.

Read `rules.py` first: a rule is parsed from a schedule's `when`, and gives the next time after a `Watermark`
(`watermarks.py`). `scheduled_times.py` applies a calendar (`calendar.py`) and the spread.

`clock_changes.py` handles skipped and repeated local times. `cron.py`, `cron_fields.py` and `cron_dialects.py` parse
cron expressions, and `intervals.py` parses `every`. `user_input.py` normalizes typed and pasted text.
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
