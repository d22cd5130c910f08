"""Routes for /v1/cost and /v1/cost/export."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Callable
from typing import Any, Final, TypeVar, cast, get_args

import msgspec
from msgspec.structs import replace

from node.api.openapi.schema import COUNT, TAGS, TEXT, TEXT_OR_NULL, TIME, Json, object_of, query, ref
from node.api.responses.problems import invalid_query
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, StreamReply, as_json, header_lines
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.server import Call, QueryParameters
from node.api.shared.analytics import (
    ANALYTICS_PROBLEMS,
    FRESHNESS_PROPERTIES,
    freshness_object,
    query_analytics,
    tenant_scope_of,
)
from node.authorization.permissions import Permission
from node.coordinator.state.cost.usage import DAY_S
from node.errors import Conflict
from node.feature_levels import COST_LEVEL
from node.features.cost.calendar_days import day_text, parse_day, parse_month
from node.features.cost.money import DIGITS, format_fixed_point, round_preserving_sum
from node.features.cost.pricing import HOUR_S, BillLine
from node.features.cost.report import focus
from node.features.cost.report.aggregation import CostGrouping, CostLineKind, CostReportLine, allocate_cost
from node.features.cost.report.analytics_queries import SplitCharges
from node.features.cost.report.queries import CostReport, CostScope, GetCost, GetCostLines, GetCostPeriod

__all__ = ["export_cost", "get_cost"]

T = TypeVar("T")

_BY: Final = "workflow, tenant, day, day,workflow, tag:NAME, step or execution"
_NAME_FIELDS: Final = {"tag": "tag", "step": "step", "execution": "execution_id"}
_ROWS_PER_CHUNK: Final = 100
_DAY: Final[Json] = {"type": "string", "format": "date"}
_SCOPE: Final = (
    query(
        "last", TEXT, "So many days (UTC) up to `until`, which is one of them: `7d`. Without a period 30d."
    ),
    query("month", TEXT, "Or a month: `2026-12`."),
    query("since", _DAY, "Or the first day."),
    query("until", _DAY, "The last day; today without."),
    query("tenant", TEXT, "Only this one. Another than the caller's needs a role that holds for all."),
    query("workflow", TEXT, "Only this one."),
)


@Route(
    "GET /v1/cost",
    "getCost",
    Permission.READ,
    {200: "CostReport"},
    parameters=(
        query(
            "by",
            TEXT,
            "`workflow`, as without; `tenant`, `day`, `day,workflow`, `tag:NAME`, `step`, `execution`.",
        ),
        *_SCOPE,
        query(
            "limit",
            {"type": "integer", "minimum": 1, "maximum": 1000},
            "The dearest so many have lines, the others one together; 100 without. All days have theirs.",
        ),
        query(
            "digits",
            {"type": "integer", "minimum": 0, "maximum": DIGITS},
            "Behind the point of `rounded`. Without, 2; or more for a total below 1.",
        ),
    ),
    problems=(*ANALYTICS_PROBLEMS, 409),
    resource=CHECKED_ON_LOOKUP,
)
async def get_cost(call: Call) -> AnyReply:
    """Get the cost of the resources and meters that steps used. The total is the same for every grouping.

    A caller with a role in one tenant sees only that tenant. A role for all tenants shows every tenant and the idle
    cost.
    """
    values = call.query()
    (by, tag), scope, limit = (
        _parse_grouping(values),
        _parse_scope(call, values),
        values.integer("limit", 100),
    )
    digits = values.integer("digits", -1)
    call.check_level(COST_LEVEL, "reports of cost")
    text = await call.call_leader(GetCost(scope, by, limit))
    report = msgspec.json.decode(text, type=CostReport)
    period, sums, tables = report.period, report.sums, None
    if report.charges:
        split_query = SplitCharges(report.charges, max(period.since, period.kept_since), by, tag, limit)
        found = await query_analytics(call, split_query, all_tenants=scope.tenant != call.caller.tenant)
        sums = allocate_cost(report.totals.whole - report.totals.idle, found.value, by_tag=by == "tag") + sums
        tables = freshness_object(found.freshness)
    sums.sort(key=lambda each: each.day or 0)
    digits = _digits_for(report.totals.whole) if digits < 0 else digits
    shown = round_preserving_sum([each.billionths for each in sums], digits)
    document = {
        "by": values.get("by", by),
        "currency": period.currency or None,
        "since": day_text(period.since),
        "until": day_text(period.until),
        "kept_since": day_text(period.kept_since),
        "as_of": time_text(min(period.as_of, (period.until + 1) * DAY_S)),
        "lines": [
            _line(each, by, format_fixed_point(units, digits))
            for each, units in zip(sums, shown, strict=True)
        ],
        "total": _total(report, format_fixed_point(sum(shown), digits)),
        "unpriced": _unpriced(report),
        "tables": tables,
    }
    return Reply(as_json(document))


_FORMAT_ABOUT: Final = (
    "`focus-1.0` has the columns of the FOCUS 1.0 specification. `focus`, the default, has the draft column names that "
    "focus-validator 1.0.0 expects."
)


@Route(
    "GET /v1/cost/export",
    "exportCost",
    Permission.READ,
    {200: ""},
    parameters=(query("format", {"enum": list(focus.COLUMNS)}, _FORMAT_ABOUT), *_SCOPE),
    problems=(400, 409, 413, 429, 503),
    content="text/csv",
    resource=CHECKED_ON_LOOKUP,
    is_audited=True,
)
async def export_cost(call: Call) -> AnyReply:
    """Export the bill as FOCUS 1.0 CSV, with one row for each day, workflow and billed item.

    The file has the lines that `GET /v1/cost` aggregates for the same caller.
    """
    values = call.query()
    if (form := values.get("format", "focus")) not in focus.COLUMNS:
        raise invalid_query("format", f"must be focus-1.0 or focus, got {form[:50]!r}")
    scope = _parse_scope(call, values)
    call.check_level(COST_LEVEL, "exports of cost")
    period = await call.call_leader(GetCostPeriod(scope))
    if not period.currency:
        raise Conflict("there is no price list, and so no bill; set one with `thaiyyal-node cost prices set`")
    if period.since < period.kept_since:
        text = f"the period begins on {day_text(period.since)}, and days before {day_text(period.kept_since)}"
        raise Conflict(f"{text} are not kept, so the bill would lack them; ask for the days since then")
    days = []  # Fetch all days first, because an error cannot be returned once the file has started.
    for day in range(period.since, min(period.until, int(period.as_of // DAY_S)) + 1):
        currency, arrays = await call.call_leader(GetCostLines(replace(scope, since=day, until=day)))
        if currency != period.currency:
            raise Conflict("the currency of the price list has changed meanwhile; ask again")
        days.append(arrays)
    name = f"cost-{day_text(period.since)}-{day_text(period.until)}.csv"
    return StreamReply(
        _stream_csv(days, focus.COLUMNS[form], str(call.node.facts().get("cluster_id", "")), period.currency),
        content_type="text/csv; charset=utf-8",
        headers=header_lines({"Content-Disposition": f'attachment; filename="{name}"'}),
    )


async def _stream_csv(
    days: list[list[str]], columns: tuple[str, ...], cluster_id: str, currency: str
) -> AsyncIterator[bytes]:
    yield focus.format_header(columns)
    for arrays in days:
        lines: list[BillLine] = []
        for array in arrays:
            lines += msgspec.json.decode(array, type=list[BillLine])
            await asyncio.sleep(0)
        lines.sort(key=focus.sort_key)
        for start in range(0, len(lines), _ROWS_PER_CHUNK):
            await asyncio.sleep(0)
            yield focus.format_rows(
                lines[start : start + _ROWS_PER_CHUNK], columns, cluster_id=cluster_id, currency=currency
            )


def _parse_grouping(values: QueryParameters) -> tuple[CostGrouping, str]:
    """Return the grouping, and the tag name if it is by tag."""
    text = values.get("by", "workflow")
    by, colon, tag = text.partition(":")
    by = "day,workflow" if by == "workflow,day" else by
    if by not in get_args(CostGrouping) or not (0 < len(tag) <= 200 if by == "tag" else not colon):
        raise invalid_query("by", f"must be {_BY}, got {text[:50]!r}")
    return cast(CostGrouping, by), tag


def _parse_scope(call: Call, values: QueryParameters) -> CostScope:
    """Return the days, tenant and workflow that a request selects. Raises ApiError or Forbidden."""
    for one, other in (("month", "last"), ("month", "since"), ("month", "until"), ("last", "since")):
        if one in values and other in values:
            raise invalid_query(one, f"and `{other}` both say which days; give one of them")
    since, until = _read(values, "since", parse_day), _read(values, "until", parse_day)
    if (month := _read(values, "month", parse_month)) is not None:
        since, until = month[0], month[-1]
    if since is not None and until is not None and since > until:
        raise invalid_query("since", "is after `until`")
    tenant, caller = values.get("tenant"), call.caller
    if tenant not in (None, caller.tenant):
        tenant_scope_of(call, all_tenants=True)
    days = _read(values, "last", _parse_day_count) or 30
    return CostScope(
        since, until, days, tenant if caller.everywhere else caller.tenant, values.get("workflow")
    )


def _read(values: QueryParameters, name: str, read: Callable[[str], T]) -> T | None:
    try:
        return read(values[name].strip()) if name in values else None
    except ValueError as error:
        raise invalid_query(name, str(error)) from None


def _parse_day_count(text: str) -> int:
    found = re.fullmatch(r"([1-9][0-9]{0,3})d", text)
    if found is None:
        raise ValueError(
            f"must be whole days, as 30d, or 1d for today: cost is kept by day; got {text[:50]!r}"
        )
    return int(found[1])


def _digits_for(total: int) -> int:
    """Return the number of decimal places that shows at least three significant digits."""
    return max(2, min(DIGITS, DIGITS + 3 - len(str(total)))) if total else 2


def _line(each: CostReportLine, by: CostGrouping, shown: str) -> dict[str, Any]:
    about = {
        "what": each.what,
        "day": None if each.day is None else day_text(each.day),
        "tenant": each.tenant,
        "workflow_id": each.workflow,
        _NAME_FIELDS.get(by, ""): each.name,
        "count": each.count,
    }
    fields = {name: value for name, value in about.items() if value is not None}
    return fields | {"amount": format_fixed_point(each.billionths), "rounded": shown}


def _total(report: CostReport, shown: str) -> dict[str, Any]:
    totals = report.totals
    return {
        "amount": format_fixed_point(totals.whole),
        "rounded": shown,
        "idle": format_fixed_point(totals.idle) if report.has_idle else None,
        "lost": format_fixed_point(totals.lost),
        "meters": format_fixed_point(totals.meters),
    }


def _unpriced(report: CostReport) -> dict[str, Any]:
    nodes = [
        {"labels": msgspec.Raw(labels.encode()), "hours": seconds / HOUR_S}
        for labels, seconds in report.unpriced_nodes
    ]
    meters = [{"name": name, "units": units} for name, units in report.unpriced_meters]
    return {"nodes": nodes, "classes": report.unpriced_kinds, "meters": meters}


def _list_of(items: Json, description: str) -> Json:
    return {"type": "array", "items": items, "description": description}


_AMOUNT: Final[Json] = {**TEXT, "description": "A decimal with nine digits behind the point."}
_ROUNDED: Final[Json] = {
    **TEXT,
    "description": "Up or down, so that those of the lines add up to the total's.",
}
_NUMBER: Final[Json] = {"type": "number", "minimum": 0}
SCHEMAS: Final[dict[str, Json]] = {
    "CostLine": object_of(
        {
            "what": {
                "enum": list(get_args(CostLineKind)),
                "description": "`rest`: those beyond the limit. `not_in_tables`: of executions that have not ended, "
                "or that the tables of analytics lack.",
            },
            "day": _DAY,
            "tenant": TEXT,
            "workflow_id": TEXT,
            "tag": {**TEXT, "description": "Its value."},
            "step": TEXT,
            "execution_id": TEXT,
            "count": {**COUNT, "description": "How many lines the rest stands for."},
            "amount": _AMOUNT,
            "rounded": _ROUNDED,
        },
        optional=("day", "tenant", "workflow_id", "tag", "step", "execution_id", "count"),
    ),
    "CostReport": object_of(
        {
            "by": TEXT,
            "currency": {
                **TEXT_OR_NULL,
                "description": "Null: there is no price list, and all amounts are 0.",
            },
            "since": _DAY,
            "until": _DAY,
            "kept_since": {**_DAY, "description": "Earlier days are not kept, and count as nothing."},
            "as_of": {**TIME, "description": "Nodes count up to then: at most to the end of this minute."},
            "lines": _list_of(ref("CostLine"), "By day; then the dearest first, the rest, and idle."),
            "total": object_of(
                {
                    "amount": _AMOUNT,
                    "rounded": _ROUNDED,
                    "idle": {**TEXT_OR_NULL, "description": "Of it; null where the report has no idle."},
                    "lost": {**TEXT, "description": "Of it: attempts that ended without a result."},
                    "meters": {**TEXT, "description": "Of it: what steps have metered."},
                }
            ),
            "unpriced": object_of(
                {
                    "nodes": _list_of(
                        object_of({"labels": TAGS, "hours": _NUMBER}), "That no row fits; only beside idle."
                    ),
                    "classes": _list_of(TEXT, "Of these lines, where some nodes have no price."),
                    "meters": _list_of(object_of({"name": TEXT, "units": _NUMBER}), "That have no price."),
                }
            ),
            "tables": {
                **object_of(FRESHNESS_PROPERTIES),
                "type": ["object", "null"],
                "description": "How fresh the tables were that have split the amounts; null: none were asked.",
            },
        }
    ),
}
