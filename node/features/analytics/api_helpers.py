"""Helpers that all analytics routes share: period parameters and access to the tables."""

from __future__ import annotations

import math
import time
from typing import Final

from node.api.openapi.schema import TEXT, query
from node.api.responses.problems import invalid_query
from node.api.server import Call, QueryParameters
from node.api.shared.times import parse_time_parameter
from node.features.analytics.background import AnalyticsService
from node.features.analytics.query_router import AnalyticsQueryRouter
from node.features.analytics.schema import DAY_S, LOG_PREFIX
from node.language.durations import DurationInvalid, parse_duration_or_days

TAG: Final = "analytics"
DEFAULT_PERIOD_S: Final = 7.0 * DAY_S
PERIOD_PARAMETERS: Final = (
    query(
        "last", TEXT, "Executions that ended within so long before `until`: `90m`, `7d`. Without a period 7d."
    ),
    query("since", TEXT, "Or from this time on: `2026-11-01`, `2026-11-01T08:00+01:00`; UTC unless it says."),
    query("until", TEXT, "And before this one; now without."),
)


def tables_of(call: Call) -> AnalyticsQueryRouter:
    """Return the query router of the node that received the call."""
    return call.node.service(AnalyticsService).tables


def parse_period(
    values: QueryParameters, *, workflow: str = "", last_s: float = DEFAULT_PERIOD_S
) -> tuple[float, float]:
    """Return (since, until) from the `PERIOD_PARAMETERS` of a request. Raises ApiError.

    `until` defaults to infinity. For an imported log, the default period covers the whole log.
    """
    if "last" in values and "since" in values:
        raise invalid_query("last", "and `since` both say where the period begins; give one of them")
    until = parse_time_parameter("until", values["until"]) if "until" in values else math.inf
    if "since" in values:
        since = parse_time_parameter("since", values["since"])
    elif "last" in values or not workflow.startswith(LOG_PREFIX):
        since = min(until, time.time()) - (
            parse_duration_parameter("last", values["last"]) if "last" in values else last_s
        )
    else:
        since = -math.inf
    if since >= until:
        raise invalid_query("since", "is not before `until`")
    return since, until


def parse_duration_parameter(name: str, text: str) -> float:
    """Parse a positive duration with a unit into seconds. Raises ApiError."""
    try:
        seconds = parse_duration_or_days(text.strip()) / 1e9
    except DurationInvalid as error:
        raise invalid_query(name, f"is no duration: {error}") from None
    if seconds <= 0 or text.strip().isdigit():
        raise invalid_query(name, f"must be a duration with its unit, as 90m or 7d, got {text[:50]!r}")
    return seconds
