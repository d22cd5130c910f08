"""Routes for time, paths, comparison and anomalies under /v1/analytics.

A workflow that the caller may not read appears to have no executions.
"""

from __future__ import annotations

import math
import re
import time
from typing import Final

from node.analytics_query import Freshness
from node.api.openapi.schema import TEXT, Json, query
from node.api.responses.problems import invalid_query
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call, QueryParameters
from node.api.shared.analytics import ANALYTICS_PROBLEMS, freshness_object, query_analytics
from node.authorization.permissions import Permission
from node.features.analytics.api_helpers import PERIOD_PARAMETERS, parse_period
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

__all__ = ["get_anomalies", "get_comparison", "get_paths", "get_time"]

SCHEMAS: Final[dict[str, Json]] = responses.SCHEMAS

_WORKFLOW: Final = {**query("workflow", TEXT, "Its id, or `log/NAME` of an imported log."), "required": True}
_VERSION: Final = query("version", {"type": "integer", "minimum": 1, "maximum": 2**31 - 1}, "Only this one.")
_YEAR_1: Final = -62_135_596_800
_PERIOD_PARAMETER_NAMES: Final = tuple(each["name"] for each in PERIOD_PARAMETERS)
_TWO_VERSIONS: Final = re.compile(r" *([1-9]\d{0,8}) *, *([1-9]\d{0,8}) *", re.ASCII)


def _limit(maximum: int, about: str) -> Json:
    return query("limit", {"type": "integer", "minimum": 1, "maximum": maximum}, about)


@Route(
    "GET /v1/analytics/time",
    "getAnalyticsTime",
    Permission.READ,
    {200: "AnalyticsTime"},
    parameters=(_WORKFLOW, *PERIOD_PARAMETERS, _VERSION),
    problems=ANALYTICS_PROBLEMS,
    resource="Some",
)
async def get_time(call: Call) -> AnyReply:
    """Break down a workflow's critical-path time by category, by step and over the period."""
    scope = _scope(call.query())
    found = await query_analytics(call, GetTimeBreakdown(scope))
    return _reply(responses.scope_object(scope) | responses.time_object(found.value), found.freshness)


@Route(
    "GET /v1/analytics/paths",
    "getAnalyticsPaths",
    Permission.READ,
    {200: "AnalyticsPaths"},
    parameters=(
        _WORKFLOW,
        *PERIOD_PARAMETERS,
        _VERSION,
        _limit(variants_max, "So many variants, the most frequent; 20 without. The others are `rare`."),
    ),
    problems=ANALYTICS_PROBLEMS,
    resource="Some",
)
async def get_paths(call: Call) -> AnyReply:
    """List the paths that a workflow's executions took, with their frequency, duration and failures."""
    values = call.query()
    scope = _scope(values)
    found = await query_analytics(call, FindPaths(scope, values.integer("limit", 20)))
    return _reply(responses.scope_object(scope) | responses.paths_object(found.value), found.freshness)


@Route(
    "GET /v1/analytics/comparison",
    "getAnalyticsComparison",
    Permission.READ,
    {200: "AnalyticsComparison"},
    parameters=(
        _WORKFLOW,
        query("versions", TEXT, "Two, as `3,4`: all their executions, unless a period is given."),
        query("periods", TEXT, f"Or two periods with a comma, each as {PERIOD_FORMATS}; in UTC."),
        *PERIOD_PARAMETERS,
        _VERSION,
    ),
    problems=ANALYTICS_PROBLEMS,
    resource="Some",
)
async def get_comparison(call: Call) -> AnyReply:
    """Compare two versions of a workflow, or two periods, with confidence intervals.

    If neither is given, the period is compared with the preceding period of the same length.
    """
    a, b = parse_comparison_scopes(call.query(), time.time())
    found = await query_analytics(call, CompareScopes(a, b))
    return _reply(responses.comparison_object(found.value, a, b), found.freshness)


@Route(
    "GET /v1/analytics/anomalies",
    "getAnalyticsAnomalies",
    Permission.READ,
    {200: "AnalyticsAnomalies"},
    parameters=(
        query("workflow", TEXT, "Its id, or `log/NAME` of an imported log; all workflows without."),
        *PERIOD_PARAMETERS,
        _VERSION,
        _limit(anomalies_max, "So many, the newest; 100 without."),
    ),
    problems=ANALYTICS_PROBLEMS,
    resource="Some",
)
async def get_anomalies(call: Call) -> AnyReply:
    """List the hours in which a step was slower or failed more often than in the same hour of earlier weeks."""
    values = call.query()
    workflow, version = values.get("workflow"), values.integer("version", 0) or None
    if workflow is None and version is not None:
        raise invalid_query("version", "is of one workflow; name it with `workflow`")
    since, until = _finite_period(values, workflow or "", time.time())
    if until - since > period_s_max + 1:  # The start and the end come from two clock readings.
        text = (
            f"gives more than {period_s_max / DAY_S:g} days (limit: period_s_max); ask for a month at a time"
        )
        raise invalid_query("last" if "last" in values else "since", text)
    found = await query_analytics(
        call, FindAnomalies(workflow, since, until, version, values.integer("limit", 100))
    )
    requested = {"workflow": workflow, "version": version, **responses.period_object(since, until)}
    return _reply(requested | responses.anomalies_object(found.value), found.freshness)


def parse_comparison_scopes(values: QueryParameters, now: float) -> tuple[InsightScope, InsightScope]:
    """Return the two scopes that a request compares. Raises ApiError."""
    workflow, version = _workflow(values), values.integer("version", 0) or None
    if "versions" in values:
        _reject_combination("versions", values, "periods", "version")
        two = _TWO_VERSIONS.fullmatch(values["versions"])
        if two is None or two[1] == two[2]:
            raise invalid_query(
                "versions", f"must be two different ones, as 3,4, got {values['versions'][:50]!r}"
            )
        since, until = parse_period(values, workflow=workflow, last_s=math.inf)
        return InsightScope(workflow, since, until, int(two[1])), InsightScope(
            workflow, since, until, int(two[2])
        )
    if "periods" not in values:
        since, until = _finite_period(values, workflow, now)
        if since - (until - since) < _YEAR_1:
            raise invalid_query("since", "puts the period to compare with before the year 1; give `periods`")
        return InsightScope(workflow, since - (until - since), since, version), InsightScope(
            workflow, since, until, version
        )
    _reject_combination("periods", values, *_PERIOD_PARAMETER_NAMES)
    if values["periods"].count(",") != 1:
        raise invalid_query("periods", f"must be two, as 2026-11,2026-12, got {values['periods'][:50]!r}")
    a, b = (
        InsightScope(workflow, *parse_named_period("periods", each), version)
        for each in values["periods"].split(",")
    )
    if a.since < b.until and b.since < a.until:
        raise invalid_query(
            "periods", "overlap, so that executions would be on both sides; give two that do not"
        )
    return a, b


def _workflow(values: QueryParameters) -> str:
    if "workflow" not in values:
        raise invalid_query("workflow", "is needed; GET /v1/analytics/workflows lists them")
    return values["workflow"]


def _scope(values: QueryParameters) -> InsightScope:
    workflow = _workflow(values)
    return InsightScope(
        workflow, *parse_period(values, workflow=workflow), values.integer("version", 0) or None
    )


def _finite_period(values: QueryParameters, workflow: str, now: float) -> tuple[float, float]:
    if workflow.startswith(LOG_PREFIX) and not any(name in values for name in _PERIOD_PARAMETER_NAMES):
        raise invalid_query(
            "since", "is needed for an imported log, whose cases may be of any time; give a period"
        )
    since, until = parse_period(values)
    if until == math.inf and since >= now:
        raise invalid_query("since", "is in the future")
    return since, now if until == math.inf else until


def _reject_combination(name: str, values: QueryParameters, *others: str) -> None:
    for other in others:
        if other in values:
            raise invalid_query(other, f"cannot stand beside `{name}`; give one of them")


def _reply(body: responses.ResponseObject, freshness: Freshness) -> Reply:
    return Reply(as_json({**responses.round_floats(body), **freshness_object(freshness)}))
