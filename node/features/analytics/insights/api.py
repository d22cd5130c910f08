"""/v1/analytics/time, paths, comparison and anomalies. A workflow that the caller may not read has no executions."""

from __future__ import annotations

import math
import re
import time
from typing import Final

from node.api.openapi.schema import TEXT, Json, query
from node.api.problems import invalid_query
from node.api.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call, Query
from node.api.tables import PROBLEMS, asked, freshness_object
from node.features.analytics.asking import PERIOD, period_of
from node.features.analytics.insights import shown
from node.features.analytics.insights.anomalies import anomalies_max, period_s_max
from node.features.analytics.insights.inquiries import CompareSides, FindAnomalies, FindPaths, SplitTime
from node.features.analytics.insights.paths import variants_max
from node.features.analytics.insights.periods import FORMS, period_named
from node.features.analytics.insights.scope import Scope
from node.features.analytics.schema import DAY_S, LOG_PREFIX
from node.inquiry import Freshness
from node.rights.permissions import Permission

__all__ = ["get_anomalies", "get_comparison", "get_paths", "get_time"]

SCHEMAS: Final[dict[str, Json]] = shown.SCHEMAS

_WORKFLOW: Final = {**query("workflow", TEXT, "Its id, or `log/NAME` of an imported log."), "required": True}
_VERSION: Final = query("version", {"type": "integer", "minimum": 1, "maximum": 2**31 - 1}, "Only this one.")
_YEAR_1: Final = -62_135_596_800
_OF_PERIOD: Final = tuple(each["name"] for each in PERIOD)
_TWO_VERSIONS: Final = re.compile(r" *([1-9]\d{0,8}) *, *([1-9]\d{0,8}) *", re.ASCII)


def _limit(most: int, about: str) -> Json:
    return query("limit", {"type": "integer", "minimum": 1, "maximum": most}, about)


@Route(
    "GET /v1/analytics/time",
    "getAnalyticsTime",
    Permission.READ,
    {200: "AnalyticsTime"},
    parameters=(_WORKFLOW, *PERIOD, _VERSION),
    problems=PROBLEMS,
    thing="Some",
)
async def get_time(call: Call) -> AnyReply:
    """Where the time of a workflow goes, along the critical path: by kind, by step, and over the period."""
    scope = _scope(call.query())
    found = await asked(call, SplitTime(scope))
    return _reply(shown.scope_object(scope) | shown.time_object(found.value), found.freshness)


@Route(
    "GET /v1/analytics/paths",
    "getAnalyticsPaths",
    Permission.READ,
    {200: "AnalyticsPaths"},
    parameters=(
        _WORKFLOW,
        *PERIOD,
        _VERSION,
        _limit(variants_max, "So many variants, the most frequent; 20 without. The others are `rare`."),
    ),
    problems=PROBLEMS,
    thing="Some",
)
async def get_paths(call: Call) -> AnyReply:
    """Which ways the executions of a workflow took: how often, how long they took, and how many failed."""
    values = call.query()
    scope = _scope(values)
    found = await asked(call, FindPaths(scope, values.whole("limit", 20)))
    return _reply(shown.scope_object(scope) | shown.paths_object(found.value), found.freshness)


@Route(
    "GET /v1/analytics/comparison",
    "getAnalyticsComparison",
    Permission.READ,
    {200: "AnalyticsComparison"},
    parameters=(
        _WORKFLOW,
        query("versions", TEXT, "Two, as `3,4`: all their executions, unless a period is given."),
        query("periods", TEXT, f"Or two periods with a comma, each as {FORMS}; in UTC."),
        *PERIOD,
        _VERSION,
    ),
    problems=PROBLEMS,
    thing="Some",
)
async def get_comparison(call: Call) -> AnyReply:
    """How two versions of a workflow differ, or two periods, with intervals.

    Without either, the period against one as long before it.
    """
    a, b = sides_of(call.query(), time.time())
    found = await asked(call, CompareSides(a, b))
    return _reply(shown.comparison_object(found.value, a, b), found.freshness)


@Route(
    "GET /v1/analytics/anomalies",
    "getAnalyticsAnomalies",
    Permission.READ,
    {200: "AnalyticsAnomalies"},
    parameters=(
        query("workflow", TEXT, "Its id, or `log/NAME` of an imported log; all workflows without."),
        *PERIOD,
        _VERSION,
        _limit(anomalies_max, "So many, the newest; 100 without."),
    ),
    problems=PROBLEMS,
    thing="Some",
)
async def get_anomalies(call: Call) -> AnyReply:
    """Hours in which a step was slower, or failed more often, than in the same hours of the weeks before."""
    values = call.query()
    workflow, version = values.get("workflow"), values.whole("version", 0) or None
    if workflow is None and version is not None:
        raise invalid_query("version", "is of one workflow; name it with `workflow`")
    since, until = _finite_period(values, workflow or "", time.time())
    if until - since > period_s_max + 1:  # `last` and the end are of two looks at the clock
        text = (
            f"gives more than {period_s_max / DAY_S:g} days (limit: period_s_max); ask for a month at a time"
        )
        raise invalid_query("last" if "last" in values else "since", text)
    found = await asked(call, FindAnomalies(workflow, since, until, version, values.whole("limit", 100)))
    asked_for = {"workflow": workflow, "version": version, **shown.period_object(since, until)}
    return _reply(asked_for | shown.anomalies_object(found.value), found.freshness)


def sides_of(values: Query, now: float) -> tuple[Scope, Scope]:
    """Of a comparison. Raises ApiError."""
    workflow, version = _workflow(values), values.whole("version", 0) or None
    if "versions" in values:
        _refuse_beside("versions", values, "periods", "version")
        two = _TWO_VERSIONS.fullmatch(values["versions"])
        if two is None or two[1] == two[2]:
            raise invalid_query(
                "versions", f"must be two different ones, as 3,4, got {values['versions'][:50]!r}"
            )
        since, until = period_of(values, workflow=workflow, last_s=math.inf)
        return Scope(workflow, since, until, int(two[1])), Scope(workflow, since, until, int(two[2]))
    if "periods" not in values:
        since, until = _finite_period(values, workflow, now)
        if since - (until - since) < _YEAR_1:
            raise invalid_query("since", "puts the period to compare with before the year 1; give `periods`")
        return Scope(workflow, since - (until - since), since, version), Scope(
            workflow, since, until, version
        )
    _refuse_beside("periods", values, *_OF_PERIOD)
    if values["periods"].count(",") != 1:
        raise invalid_query("periods", f"must be two, as 2026-11,2026-12, got {values['periods'][:50]!r}")
    a, b = (Scope(workflow, *period_named("periods", each), version) for each in values["periods"].split(","))
    if a.since < b.until and b.since < a.until:
        raise invalid_query(
            "periods", "overlap, so that executions would be on both sides; give two that do not"
        )
    return a, b


def _workflow(values: Query) -> str:
    if "workflow" not in values:
        raise invalid_query("workflow", "is needed; GET /v1/analytics/workflows lists them")
    return values["workflow"]


def _scope(values: Query) -> Scope:
    workflow = _workflow(values)
    return Scope(workflow, *period_of(values, workflow=workflow), values.whole("version", 0) or None)


def _finite_period(values: Query, workflow: str, now: float) -> tuple[float, float]:
    if workflow.startswith(LOG_PREFIX) and not any(name in values for name in _OF_PERIOD):
        raise invalid_query(
            "since", "is needed for an imported log, whose cases may be of any time; give a period"
        )
    since, until = period_of(values)
    if until == math.inf and since >= now:
        raise invalid_query("since", "is in the future")
    return since, now if until == math.inf else until


def _refuse_beside(name: str, values: Query, *others: str) -> None:
    for other in others:
        if other in values:
            raise invalid_query(other, f"cannot stand beside `{name}`; give one of them")


def _reply(answer: shown.Shown, freshness: Freshness) -> Reply:
    return Reply(as_json({**shown.rounded(answer), **freshness_object(freshness)}))
