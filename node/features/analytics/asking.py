"""What all routes of analytics share: the period that is asked for, and how fresh an answer is."""

from __future__ import annotations

import math
import time
from datetime import UTC
from typing import Any, Final, TypeVar

from node.api.openapi.schema import TEXT, TIME, Json, object_of, query, ref
from node.api.problems import invalid_query
from node.api.render import time_text
from node.api.server import Call, Query
from node.errors import Forbidden
from node.features.analytics.background import Analytics
from node.features.analytics.inquiry import WHY_MISSING, Answered, Freshness, Inquiry, Whose
from node.features.analytics.schema import DAY_S, LOG_PREFIX
from node.features.analytics.tables_of_cluster import TablesOfCluster
from workflow.durations import DurationInvalid, parse_duration_or_days
from workflow.moments import read_moment

A = TypeVar("A")

TAG: Final = "analytics"
PROBLEMS: Final = (400, 413, 429, 503, 507)
"""Of whatever asks the tables."""
LAST_S: Final = 7.0 * DAY_S
PERIOD: Final = (
    query(
        "last", TEXT, "Executions that ended within so long before `until`: `90m`, `7d`. Without a period 7d."
    ),
    query("since", TEXT, "Or from this time on: `2026-11-01`, `2026-11-01T08:00+01:00`; UTC unless it says."),
    query("until", TEXT, "And before this one; now without."),
)
FRESH: Final[dict[str, Json]] = {
    "complete_until": {
        **TIME,
        "description": "All that ended up to then is in the answer, but for the gaps.",
    },
    "gaps": {"type": "array", "items": ref("AnalyticsGap")},
    "node": {**TEXT, "description": "The voter that has answered."},
}
"""Properties of every answer."""
GAP: Final = object_of({"since": TIME, "until": TIME, "why": TEXT, "text": TEXT})


def tables_of(call: Call) -> TablesOfCluster:
    """Of the node that is called."""
    return call.node.part(Analytics).tables


def whose(call: Call, *, all_tenants: bool = False) -> Whose:
    """Raises Forbidden."""
    if all_tenants and not call.caller.everywhere:
        text = f"{call.caller.subject} has a role in tenant {call.caller.tenant} alone"
        raise Forbidden(f"{text}; the rows of all tenants need one that holds for all")
    return Whose(None if all_tenants else call.caller.tenant)


async def asked(call: Call, inquiry: Inquiry[A]) -> Answered[A]:
    """Of the caller's tenant."""
    return await tables_of(call).ask(inquiry, whose(call))


def freshness_object(freshness: Freshness) -> dict[str, Any]:
    """See FRESH."""
    gaps = [
        {
            "since": time_text(g.since),
            "until": time_text(g.until),
            "why": g.why,
            "text": WHY_MISSING.get(g.why, g.why),
        }
        for g in freshness.gaps
    ]
    return {"complete_until": time_text(freshness.complete_until), "gaps": gaps, "node": freshness.node}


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
