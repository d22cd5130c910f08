"""Helpers that all analytics routes share: period parameters and access to the tables."""

from __future__ import annotations

import math
import time
from typing import Annotated, Final

from msgspec import Struct

from node.api.call import Call
from node.api.responses.problems import invalid_query
from node.api.shared.times import parse_time_parameter
from node.features.analytics.background import AnalyticsService
from node.features.analytics.query_router import AnalyticsQueryRouter
from node.features.analytics.schema import DAY_S, LOG_PREFIX
from node.language.durations import DurationInvalid, parse_duration_or_days
from node.schema.json_fields import Doc

TAG: Final = "analytics"
DEFAULT_PERIOD_S: Final = 7.0 * DAY_S


def tables_of(call: Call) -> AnalyticsQueryRouter:
    """Return the query router of the node that received the call."""
    return call.node.service(AnalyticsService).tables


class Period(Struct, frozen=True):
    """The query parameters that select executions by their end time."""

    last: Annotated[
        str | None,
        Doc(
            "Include executions that ended within this duration before `until`, such as `90m` or `7d`. "
            "Defaults to 7d if no period is given."
        ),
    ] = None
    since: Annotated[
        str | None,
        Doc(
            "The start of the period, instead of `last`, such as `2026-11-01` or `2026-11-01T08:00+01:00`. "
            "The default time zone is UTC."
        ),
    ] = None
    until: Annotated[str | None, Doc("The end of the period (exclusive). Defaults to now.")] = None

    def bounds(self, *, workflow: str = "", last_s: float = DEFAULT_PERIOD_S) -> tuple[float, float]:
        """Return (since, until) in Unix seconds. Raises ApiError.

        `until` defaults to infinity. For an imported log, the default period covers the whole log.
        """
        if self.last is not None and self.since is not None:
            raise invalid_query("last", "cannot be combined with `since`; give only one of them")
        until = parse_time_parameter("until", self.until) if self.until is not None else math.inf
        if self.since is not None:
            since = parse_time_parameter("since", self.since)
        elif self.last is not None or not workflow.startswith(LOG_PREFIX):
            since = min(until, time.time()) - (
                parse_duration_parameter("last", self.last) if self.last is not None else last_s
            )
        else:
            since = -math.inf
        if since >= until:
            raise invalid_query("since", "must be before `until`")
        return since, until


def parse_duration_parameter(name: str, text: str) -> float:
    """Parse a positive duration with a unit into seconds. Raises ApiError."""
    try:
        seconds = parse_duration_or_days(text.strip()) / 1e9
    except DurationInvalid as error:
        raise invalid_query(name, f"is not a valid duration: {error}") from None
    if seconds <= 0 or text.strip().isdigit():
        raise invalid_query(name, f"must be a duration with a unit, such as 90m or 7d, got {text[:50]!r}")
    return seconds
