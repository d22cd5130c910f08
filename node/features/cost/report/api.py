"""Routes for /v1/cost and /v1/cost/export."""

from __future__ import annotations

import asyncio
import dataclasses
import re
from collections.abc import AsyncIterator, Callable
from typing import Annotated, Final, Literal, cast, get_args

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import replace

from node.api.call import Call
from node.api.requests.query_parameters import IfInvalid, Parse
from node.api.responses.problems import invalid_query
from node.api.responses.replies import AnyReply, StreamReply, header_lines
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.shared.analytics import ANALYTICS_PROBLEMS, merge_freshness, query_analytics, tenant_scope_of
from node.api.shared.analytics_query import OUTSIDE_REGION, PARTITION_UNAVAILABLE, DataGap, Freshness
from node.api.shared.partitions import query_partitions
from node.authorization.caller import ANY_EPOCH, acting_as
from node.authorization.permissions import Permission
from node.coordinator.state.cost.usage import DAY_S
from node.errors import Conflict
from node.features.cost.calendar_days import day_text, parse_day, parse_month
from node.features.cost.money import DIGITS, format_fixed_point, round_preserving_sum
from node.features.cost.pricing import HOUR_S, BillLine
from node.features.cost.report import focus
from node.features.cost.report.aggregation import CostGrouping, CostReportLine, allocate_cost
from node.features.cost.report.analytics_queries import SplitCharges
from node.features.cost.report.partitions import merge_bill_lines, merge_reports
from node.features.cost.report.queries import (
    CostReport,
    CostScope,
    GetCost,
    GetCostLines,
    GetCostPeriod,
    unpriced_max,
)
from node.features.cost.report.responses import (
    CostLine,
    CostReportResponse,
    CostTotal,
    UnpricedMeter,
    UnpricedNodes,
    UnpricedUsage,
)
from node.schema.json_fields import Doc, JsonName, Schema, from_fields

__all__ = ["export_cost", "get_cost"]


_BY: Final = "workflow, tenant, day, day,workflow, tag:NAME, step or execution"
_NAME_FIELDS: Final = {"tag": "tag", "step": "step", "execution": "execution_id"}
_ROWS_PER_CHUNK: Final = 100


def _parse_day_count(text: str) -> int:
    found = re.fullmatch(r"([1-9][0-9]{0,3})d", text)
    if found is None:
        raise ValueError(
            "must be a whole number of days, such as 30d, or 1d for today, because cost is stored by day; "
            f"got {text[:50]!r}"
        )
    return int(found[1])


def _trimmed(parse: Callable[[str], object]) -> Parse:
    return Parse(lambda text: parse(text.strip()))


_DayParameter = Annotated[int | None, _trimmed(parse_day), Schema(format="date")]


class ScopeParameters(Struct, frozen=True):
    """The query parameters that select the days, tenant and workflow."""

    last: Annotated[
        int | None,
        _trimmed(_parse_day_count),
        Doc("The number of days (UTC) up to and including `until`, such as `7d`. The default period is 30d."),
    ] = None
    month: Annotated[
        range | None, _trimmed(parse_month), Doc("A calendar month to use as the period, such as `2026-12`.")
    ] = None
    since: Annotated[
        _DayParameter, Doc("The first day of the period. Use it instead of `last` or `month`.")
    ] = None
    until: Annotated[_DayParameter, Doc("The last day of the period, inclusive. The default is today.")] = (
        None
    )
    tenant: Annotated[
        str | None, Doc("Filter by tenant. A tenant other than the caller's requires a role for all tenants.")
    ] = None
    workflow: Annotated[str | None, Doc("Filter by workflow ID.")] = None


@Route(
    "GET /v1/cost",
    "getCost",
    Permission.READ,
    problems=(*ANALYTICS_PROBLEMS, 409),
    resource=CHECKED_ON_LOOKUP,
)
async def get_cost(
    call: Call,
    *,
    grouping: Annotated[
        str,
        JsonName("by"),
        Doc(
            "The grouping: `workflow` (the default), `tenant`, `day`, `day,workflow`, `tag:NAME`, `step` or "
            "`execution`."
        ),
    ] = "workflow",
    selection: ScopeParameters,
    limit: Annotated[
        int,
        Meta(ge=1, le=1000),
        Doc(
            "The number of most expensive groups that get their own line; the rest share one line. The "
            "default is 100. The limit does not apply to days."
        ),
    ] = 100,
    digits: Annotated[
        int | None,
        Meta(ge=0, le=DIGITS),
        Doc("The number of decimal places in `rounded`. The default is 2, or more if the total is below 1."),
    ] = None,
) -> CostReportResponse:
    """Get the cost of the resources and meters that steps used. The total is the same for every grouping.

    A caller with a role in one tenant sees only that tenant. A role for all tenants shows every tenant and the idle
    cost.
    """
    (by, tag), scope = _parse_grouping(grouping), _parse_scope(call, selection)
    texts = (await query_partitions(call, GetCost(scope, by, limit), tenant=scope.tenant)).complete()
    reports, tables = {}, list[Freshness]()
    for partition, text in texts.items():
        report = reports[partition] = msgspec.json.decode(text, type=CostReport)
        if report.charges:
            since = max(report.period.since, report.period.kept_since)
            split_query = SplitCharges(report.charges, since, by, tag, limit)
            lines, freshness = await _split(call, partition, split_query, scope, report)
            report.sums[:0] = lines
            tables.append(freshness)
    report = merge_reports(reports, limit)
    period, sums = report.period, report.sums
    sums.sort(key=lambda each: each.day or 0)
    digits = _digits_for(report.totals.whole) if digits is None else digits
    shown = round_preserving_sum([each.billionths for each in sums], digits)
    return from_fields(
        CostReportResponse,
        period,
        by=grouping,
        as_of=min(period.as_of, (period.until + 1) * DAY_S),
        lines=[
            _line(each, by, format_fixed_point(units, digits))
            for each, units in zip(sums, shown, strict=True)
        ],
        total=_total(report, format_fixed_point(sum(shown), digits)),
        unpriced=_unpriced(report),
        tables=merge_freshness(tables) if tables else None,
    )


async def _split(
    call: Call, partition: str, query: SplitCharges, scope: CostScope, report: CostReport
) -> tuple[list[CostReportLine], Freshness]:
    """Split a partition's cost with its analytics tables, which only nodes in the partition's regions can read."""
    amount, server = report.totals.whole - report.totals.idle, call.server.routing.servers.get(partition)
    if server is None:
        node, now = call.node.partitions.default_context(), report.period.as_of
        known = call.node.partitions.directory.partitions.get(partition)
        why = OUTSIDE_REGION if known and not known.allows(node.site.region) else PARTITION_UNAVAILABLE
        gap = DataGap(0.0, now, why, partition)
        return [CostReportLine("not_in_tables", amount)], Freshness(node.node_id, now, (gap,))
    caller = call.caller if server is call.server else replace(call.caller, epoch=ANY_EPOCH)
    with acting_as(caller):
        found = await query_analytics(
            dataclasses.replace(call, server=server), query, all_tenants=scope.tenant != caller.tenant
        )
    return allocate_cost(amount, found.value, by_tag=query.by == "tag"), found.freshness


@Route(
    "GET /v1/cost/export",
    "exportCost",
    Permission.READ,
    {200: ""},
    problems=(400, 409, 413, 429, 503),
    content="text/csv",
    resource=CHECKED_ON_LOOKUP,
    is_audited=True,
)
async def export_cost(
    call: Call,
    *,
    format: Annotated[
        Literal["focus", "focus-1.0"],
        IfInvalid("must be focus-1.0 or focus, got {got}"),
        Doc(
            "`focus-1.0` has the columns of the FOCUS 1.0 specification. `focus`, the default, has the draft "
            "column names that focus-validator 1.0.0 expects."
        ),
    ] = "focus",
    selection: ScopeParameters,
) -> AnyReply:
    """Export the bill as FOCUS 1.0 CSV, with one row for each day, workflow and billed item.

    The file has the lines that `GET /v1/cost` aggregates for the same caller.
    """
    scope = _parse_scope(call, selection)
    period = await call.call_leader(GetCostPeriod(scope))
    if not period.currency:
        raise Conflict(
            "there is no price list, so costs cannot be exported; set one with `thaiyyal-node cost prices set`"
        )
    if period.since < period.kept_since:
        text = f"the period starts on {day_text(period.since)}, but days before {day_text(period.kept_since)}"
        raise Conflict(
            f"{text} are no longer stored, so the export would be incomplete; start the period on that day or later"
        )
    days = []  # Fetch all days first, because an error cannot be returned once the file has started.
    for day in range(period.since, min(period.until, int(period.as_of // DAY_S)) + 1):
        query = GetCostLines(replace(scope, since=day, until=day))
        found = (await query_partitions(call, query, tenant=scope.tenant)).complete()
        if any(currency != period.currency for currency, _ in found.values()):
            raise Conflict("the currency of the price list changed during the export; try again")
        days.append({partition: arrays for partition, (_, arrays) in found.items()})
    name = f"cost-{day_text(period.since)}-{day_text(period.until)}.csv"
    return StreamReply(
        _stream_csv(
            days, focus.COLUMNS[format], str(call.node.facts().get("cluster_id", "")), period.currency
        ),
        content_type="text/csv; charset=utf-8",
        headers=header_lines({"Content-Disposition": f'attachment; filename="{name}"'}),
    )


async def _stream_csv(
    days: list[dict[str, list[str]]], columns: tuple[str, ...], cluster_id: str, currency: str
) -> AsyncIterator[bytes]:
    yield focus.format_header(columns)
    for day in days:
        bills: dict[str, list[BillLine]] = {partition: [] for partition in day}
        for partition, arrays in day.items():
            for array in arrays:
                bills[partition] += msgspec.json.decode(array, type=list[BillLine])
                await asyncio.sleep(0)
        lines = merge_bill_lines(bills)
        lines.sort(key=focus.sort_key)
        for start in range(0, len(lines), _ROWS_PER_CHUNK):
            await asyncio.sleep(0)
            yield focus.format_rows(
                lines[start : start + _ROWS_PER_CHUNK], columns, cluster_id=cluster_id, currency=currency
            )


def _parse_grouping(text: str) -> tuple[CostGrouping, str]:
    """Return the grouping, and the tag name if it is by tag."""
    by, colon, tag = text.partition(":")
    by = "day,workflow" if by == "workflow,day" else by
    if by not in get_args(CostGrouping) or not (0 < len(tag) <= 200 if by == "tag" else not colon):
        raise invalid_query("by", f"must be {_BY}, got {text[:50]!r}")
    return cast(CostGrouping, by), tag


def _parse_scope(call: Call, selection: ScopeParameters) -> CostScope:
    """Return the days, tenant and workflow that a request selects. Raises ApiError or Forbidden."""
    for one, other in (("month", "last"), ("month", "since"), ("month", "until"), ("last", "since")):
        if getattr(selection, one) is not None and getattr(selection, other) is not None:
            raise invalid_query(one, f"and `{other}` both specify the period; use only one of them")
    since, until = selection.since, selection.until
    if (month := selection.month) is not None:
        since, until = month[0], month[-1]
    if since is not None and until is not None and since > until:
        raise invalid_query("since", "is after `until`")
    tenant, caller = selection.tenant, call.caller
    if tenant not in (None, caller.tenant):
        tenant_scope_of(call, all_tenants=True)
    days = selection.last or 30
    return CostScope(since, until, days, tenant if caller.everywhere else caller.tenant, selection.workflow)


def _digits_for(total: int) -> int:
    """Return the number of decimal places that shows at least three significant digits."""
    return max(2, min(DIGITS, DIGITS + 3 - len(str(total)))) if total else 2


def _line(each: CostReportLine, by: CostGrouping, shown: str) -> CostLine:
    name = {_NAME_FIELDS[by]: each.name} if by in _NAME_FIELDS else {}
    return from_fields(
        CostLine, each, workflow_id=each.workflow, amount=each.billionths, rounded=shown, **name
    )


def _total(report: CostReport, shown: str) -> CostTotal:
    totals = report.totals
    idle = totals.idle if report.has_idle else None
    return CostTotal(amount=totals.whole, rounded=shown, idle=idle, lost=totals.lost, meters=totals.meters)


def _unpriced(report: CostReport) -> UnpricedUsage:
    nodes = [
        UnpricedNodes(labels=msgspec.json.decode(labels), hours=seconds / HOUR_S)
        for labels, seconds in report.unpriced_nodes
    ]
    meters = [UnpricedMeter(name=name, units=units) for name, units in report.unpriced_meters]
    is_full = max(len(nodes), len(report.unpriced_kinds), len(meters)) >= unpriced_max
    return UnpricedUsage(nodes=nodes, classes=report.unpriced_kinds, meters=meters, truncated=is_full)
