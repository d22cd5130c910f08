"""Translates Airflow's logical date, and the values that derive from it, into expressions.

The schedule passes the inputs `logical_date` and, if runs cover an interval, `data_interval_end`. A manual run without
these inputs uses the current time. Airflow formats all of these dates in UTC.
"""

from __future__ import annotations

import re
from typing import Final

from node.features.importers.converters.report import Tree

MANUAL_RUN: Final = (
    "In a manual run without the input logical_date, each task uses the current time as its date."
)

_START: Final = "inputs.logical_date ?? now()"
_END: Final = "inputs.data_interval_end ?? inputs.logical_date ?? now()"
_DAY_BEFORE: Final = f"dateAdd({_START}, -1, 'day')"
_DAY_AFTER: Final = f"dateAdd({_START}, 1, 'day')"

DATE_FILTERS: Final = {
    "ds": "%Y-%m-%d",
    "ds_nodash": "%Y%m%d",
    "ts": "%Y-%m-%dT%H:%M:%S+00:00",
    "ts_nodash": "%Y%m%dT%H%M%S",
    "ts_nodash_with_tz": "%Y%m%dT%H%M%S+0000",
}
_AS_STRING: Final = "%Y-%m-%d %H:%M:%S+00:00"
_DATES: Final = {
    "logical_date": _START,
    "execution_date": _START,
    "data_interval_start": _START,
    "data_interval_end": _END,
    "next_execution_date": _END,
}
_STRINGS: Final = {name: (_START, pattern) for name, pattern in DATE_FILTERS.items()} | {
    f"{prefix}_{name}": (date, DATE_FILTERS[name])
    for prefix, date in (("next", _END), ("yesterday", _DAY_BEFORE), ("tomorrow", _DAY_AFTER))
    for name in ("ds", "ds_nodash")
}
DATE_NAMES: Final = (*_DATES, *_STRINGS)

_FIXED_INTERVALS: Final = {
    r"\* \* \* \* \*": "minute",
    r"\*/([1-6]|1[025]|[23]0) \* \* \* \*": "minute",
    r"\d+ \* \* \* \*": "hour",
    r"\d+ \d+ \* \* \*": "day",
    r"\d+ \d+ \* \* (?:\d|[A-Za-z]{3})": "week",
    r"\d+ \d+ (?:1?\d|2[0-8]) \* \*": "month",
    r"\d+ \d+ (?:1?\d|2[0-8]) (?:\d+|[A-Za-z]{3}) \*": "year",
}
_UNITS: Final = {"m": "minute", "h": "hour", "d": "day"}


def date_expression(name: str, date_filter: str | None = None) -> str:
    """Return the expression for one of `DATE_NAMES` as a string. `date_filter` is one of `DATE_FILTERS`."""
    date, pattern = _STRINGS.get(name) or (_DATES[name], DATE_FILTERS.get(date_filter or "", _AS_STRING))
    return f"formatDate({date}, '{pattern}', 'UTC')"


def interval_start(when: Tree) -> str | None:
    """Return an expression for the previous scheduled time, or None if the intervals differ in length."""
    if "every" in when:
        return _earlier(when["every"][:-1], _UNITS[when["every"][-1]], when["zone"])
    for pattern, unit in _FIXED_INTERVALS.items():
        if found := re.fullmatch(pattern, " ".join(when["cron"].split())):
            return _earlier(found[1] if found.groups() else "1", unit, when["zone"])
    return None


def _earlier(count: str, unit: str, zone: str) -> str:
    return f"formatDate(dateAdd(schedule.time, -{count}, '{unit}', '{zone}'))"
