"""What all routes of analytics share: the period that is asked for, and the tables."""

from __future__ import annotations

import math
import time
from datetime import UTC
from typing import Final

from node.api.openapi.schema import TEXT, TIME, object_of, query
from node.api.problems import invalid_query
from node.api.server import Call, Query
from node.features.analytics.background import Analytics
from node.features.analytics.schema import DAY_S, LOG_PREFIX
from node.features.analytics.tables_of_cluster import TablesOfCluster
from workflow.durations import DurationInvalid, parse_duration_or_days
from workflow.moments import read_moment

TAG: Final = "analytics"
LAST_S: Final = 7.0 * DAY_S
PERIOD: Final = (
    query(
        "last", TEXT, "Executions that ended within so long before `until`: `90m`, `7d`. Without a period 7d."
    ),
    query("since", TEXT, "Or from this time on: `2026-11-01`, `2026-11-01T08:00+01:00`; UTC unless it says."),
    query("until", TEXT, "And before this one; now without."),
)
GAP: Final = object_of({"since": TIME, "until": TIME, "why": TEXT, "text": TEXT})


def tables_of(call: Call) -> TablesOfCluster:
    """Of the node that is called."""
    return call.node.part(Analytics).tables


def period_of(values: Query, *, workflow: str = "", last_s: float = LAST_S) -> tuple[float, float]:
    """(since, until) of PERIOD; the end is inf where none is given. An imported log is taken whole. Raises ApiError."""
    if "last" in values and "since" in values:
        raise invalid_query("last", "and `since` both say where the period begins; give one of them")
    until = moment_of("until", values["until"]) if "until" in values else math.inf
    if "since" in values:
        since = moment_of("since", values["since"])
    elif "last" in values or not workflow.startswith(LOG_PREFIX):
        since = min(until, time.time()) - (seconds_of("last", values["last"]) if "last" in values else last_s)
    else:
        since = -math.inf
    if since >= until:
        raise invalid_query("since", "is not before `until`")
    return since, until


def moment_of(name: str, text: str) -> float:
    """Raises ApiError."""
    try:
        moment = read_moment(
            text.strip().replace(" ", "+") if "T" in text else text
        )  # a + that was not escaped
        return (moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp()
    except (ValueError, OverflowError):
        raise invalid_query(
            name, f"must be a day or a time, as 2026-11-01T08:00Z, got {text[:50]!r}"
        ) from None


def seconds_of(name: str, text: str) -> float:
    """Raises ApiError."""
    try:
        seconds = parse_duration_or_days(text.strip()) / 1e9
    except DurationInvalid as error:
        raise invalid_query(name, f"is no duration: {error}") from None
    if seconds <= 0 or text.strip().isdigit():
        raise invalid_query(name, f"must be a duration with its unit, as 90m or 7d, got {text[:50]!r}")
    return seconds
