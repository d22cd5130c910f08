"""Routes for time, paths, comparison and anomalies under /v1/analytics.

A workflow that the caller may not read appears to have no executions.
"""

from __future__ import annotations

import math
import re
import time
from typing import Annotated, Final

from msgspec import Meta, Struct
from msgspec.structs import asdict

from node.api.call import Call
from node.api.requests.query_parameters import IfInvalid
from node.api.responses.json_types import render
from node.api.responses.problems import invalid_query
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.shared.analytics import ANALYTICS_PROBLEMS, query_analytics
from node.authorization.permissions import Permission
from node.features.analytics.api_helpers import Period
from node.features.analytics.insights import responses
from node.features.analytics.insights.analytics_queries import (
    CompareScopes,
    FindAnomalies,
    FindPaths,
    GetTimeBreakdown,
)
from node.features.analytics.insights.anomalies import anomalies_max, period_s_max
from node.features.analytics.insights.paths import variants_max
from node.features.analytics.insights.periods import PERIOD_FORMATS, parse_named_period
from node.features.analytics.insights.scope import InsightScope
from node.features.analytics.schema import DAY_S, LOG_PREFIX
from node.schema.json_fields import Doc

__all__ = ["get_anomalies", "get_comparison", "get_paths", "get_time"]


_YEAR_1: Final = -62_135_596_800
_TWO_VERSIONS: Final = re.compile(r" *([1-9]\d{0,8}) *, *([1-9]\d{0,8}) *", re.ASCII)


Workflow = Annotated[
    str,
    IfInvalid("is required; GET /v1/analytics/workflows lists the workflows"),
    Doc("The workflow id, or `log/NAME` for an imported log."),
]
Version = Annotated[int | None, Meta(ge=1, le=2**31 - 1), Doc("Include only this version.")]


@Route(
    "GET /v1/analytics/time",
    "getAnalyticsTime",
    Permission.READ,
    {200: responses.AnalyticsTime},
    problems=ANALYTICS_PROBLEMS,
    resource="Some",
)
async def get_time(call: Call, *, workflow: Workflow, period: Period, version: Version = None) -> AnyReply:
    """Break down a workflow's critical-path time by category, by step and over the period."""
    scope = InsightScope(workflow, *period.bounds(workflow=workflow), version)
    found = await query_analytics(call, GetTimeBreakdown(scope))
    return _rounded_reply(responses.time_response(found.value, scope, found.freshness))


@Route(
    "GET /v1/analytics/paths",
    "getAnalyticsPaths",
    Permission.READ,
    {200: responses.AnalyticsPaths},
    problems=ANALYTICS_PROBLEMS,
    resource="Some",
)
async def get_paths(
    call: Call,
    *,
    workflow: Workflow,
    period: Period,
    version: Version = None,
    limit: Annotated[
        int,
        Meta(ge=1, le=variants_max),
        Doc(
            "The number of most frequent variants to return. Defaults to 20. The rest are counted in `rare`."
        ),
    ] = 20,
) -> AnyReply:
    """List the paths that a workflow's executions took, with their frequency, duration and failures."""
    scope = InsightScope(workflow, *period.bounds(workflow=workflow), version)
    found = await query_analytics(call, FindPaths(scope, limit))
    return _rounded_reply(responses.paths_response(found.value, scope, found.freshness))


@Route(
    "GET /v1/analytics/comparison",
    "getAnalyticsComparison",
    Permission.READ,
    {200: responses.AnalyticsComparison},
    problems=ANALYTICS_PROBLEMS,
    resource="Some",
)
async def get_comparison(
    call: Call,
    *,
    workflow: Workflow,
    versions: Annotated[
        str | None,
        Doc(
            "The two versions to compare, such as `3,4`. All their executions are included unless a period "
            "is given."
        ),
    ] = None,
    periods: Annotated[
        str | None,
        Doc(
            "Two comma-separated periods to compare instead of versions, in UTC. Each has the form "
            f"{PERIOD_FORMATS}."
        ),
    ] = None,
    period: Period,
    version: Version = None,
) -> AnyReply:
    """Compare two versions of a workflow, or two periods, with confidence intervals.

    If neither is given, the period is compared with the preceding period of the same length.
    """
    if versions is not None:
        _reject_combination("versions", periods=periods, version=version)
        numbers = _two_versions(versions)
        since, until = period.bounds(workflow=workflow, last_s=math.inf)
        a, b = (InsightScope(workflow, since, until, each) for each in numbers)
    elif periods is not None:
        _reject_combination("periods", **asdict(period))
        a, b = (InsightScope(workflow, *each, version) for each in _two_periods(periods))
    else:
        since, until = _finite_period(period, workflow, time.time())
        earlier = since - (until - since)
        if earlier < _YEAR_1:
            raise invalid_query(
                "since", "would make the comparison period start before the year 1; use `periods`"
            )
        a, b = InsightScope(workflow, earlier, since, version), InsightScope(workflow, since, until, version)
    found = await query_analytics(call, CompareScopes(a, b))
    return _rounded_reply(responses.comparison_response(found.value, a, b, found.freshness))


@Route(
    "GET /v1/analytics/anomalies",
    "getAnalyticsAnomalies",
    Permission.READ,
    {200: responses.AnalyticsAnomalies},
    problems=ANALYTICS_PROBLEMS,
    resource="Some",
)
async def get_anomalies(
    call: Call,
    *,
    workflow: Annotated[
        str | None, Doc("The workflow id, or `log/NAME` for an imported log. Defaults to all workflows.")
    ] = None,
    period: Period,
    version: Version = None,
    limit: Annotated[
        int,
        Meta(ge=1, le=anomalies_max),
        Doc("The number of most recent anomalies to return. Defaults to 100."),
    ] = 100,
) -> AnyReply:
    """List the hours in which a step was slower or failed more often than in the same hour of earlier weeks."""
    if workflow is None and version is not None:
        raise invalid_query("version", "requires `workflow`")
    since, until = _finite_period(period, workflow or "", time.time())
    if until - since > period_s_max + 1:  # The start and the end come from two clock readings.
        text = (
            f"gives a period of more than {period_s_max / DAY_S:g} days (limit: period_s_max); request one "
            "month at a time"
        )
        raise invalid_query("since" if period.last is None else "last", text)
    found = await query_analytics(call, FindAnomalies(workflow, since, until, version, limit))
    return _rounded_reply(
        responses.AnalyticsAnomalies(workflow, version, since, until, found.value, found.freshness)
    )


def _two_versions(text: str) -> tuple[int, int]:
    two = _TWO_VERSIONS.fullmatch(text)
    if two is None or two[1] == two[2]:
        raise invalid_query("versions", f"must be two different versions, such as 3,4, got {text[:50]!r}")
    return int(two[1]), int(two[2])


def _two_periods(text: str) -> list[tuple[float, float]]:
    if text.count(",") != 1:
        raise invalid_query("periods", f"must be two periods, such as 2026-11,2026-12, got {text[:50]!r}")
    periods = [parse_named_period("periods", each) for each in text.split(",")]
    (a_since, a_until), (b_since, b_until) = periods
    if a_since < b_until and b_since < a_until:
        raise invalid_query("periods", "must not overlap, because executions would be counted on both sides")
    return periods


def _finite_period(period: Period, workflow: str, now: float) -> tuple[float, float]:
    if workflow.startswith(LOG_PREFIX) and period == Period():
        raise invalid_query(
            "since", "is required for an imported log, whose cases can be from any time; specify a period"
        )
    since, until = period.bounds()
    if until == math.inf and since >= now:
        raise invalid_query("since", "is in the future")
    return since, now if until == math.inf else until


def _reject_combination(name: str, **others: object) -> None:
    for other, value in others.items():
        if value is not None:
            raise invalid_query(other, f"cannot be combined with `{name}`; give only one of them")


def _rounded_reply(response: Struct) -> Reply:
    return Reply(as_json(responses.round_floats(render(response))))
