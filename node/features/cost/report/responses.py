"""The response types of the cost report."""

from __future__ import annotations

from typing import Annotated

from msgspec import Struct

from node.analytics_query import Freshness
from node.features.cost.calendar_days import Day
from node.features.cost.money import format_fixed_point
from node.features.cost.report.aggregation import CostLineKind
from node.json_fields import Convert, Count, Doc, NullIfEmpty, OmitIfNone, Schema, Timestamp, schema_name

_Amount = Annotated[int, Convert(format_fixed_point)]


@schema_name("CostLine")
class CostLine(Struct, frozen=True, kw_only=True):
    """One line of a report. It has only the fields that the report is grouped by."""

    what: Annotated[
        CostLineKind,
        Doc(
            "`rest`: those beyond the limit. `not_in_tables`: of executions that have not ended, or that the "
            "tables of analytics lack."
        ),
    ]
    day: OmitIfNone[Day] = None
    tenant: OmitIfNone[str] = None
    workflow_id: OmitIfNone[str] = None
    tag: Annotated[OmitIfNone[str], Doc("Its value.")] = None
    step: OmitIfNone[str] = None
    execution_id: OmitIfNone[str] = None
    count: Annotated[OmitIfNone[Count], Doc("How many lines the rest stands for.")] = None
    amount: Annotated[_Amount, Doc("A decimal with nine digits behind the point.")]
    rounded: Annotated[str, Doc("Up or down, so that those of the lines add up to the total's.")]


class CostTotal(Struct, frozen=True, kw_only=True):
    """The total of a report, and its notable parts."""

    amount: Annotated[_Amount, Doc("A decimal with nine digits behind the point.")]
    rounded: Annotated[str, Doc("Up or down, so that those of the lines add up to the total's.")]
    idle: Annotated[_Amount | None, Doc("Of it; null where the report has no idle.")]
    lost: Annotated[_Amount, Doc("Of it: attempts that ended without a result.")]
    meters: Annotated[_Amount, Doc("Of it: what steps have metered.")]


class UnpricedNodes(Struct, frozen=True, kw_only=True):
    """The time of the nodes with these labels, which have no price."""

    labels: dict[str, str]
    hours: Annotated[float, Schema(minimum=0)]


class UnpricedMeter(Struct, frozen=True, kw_only=True):
    """The units of a meter that has no price."""

    name: str
    units: Annotated[float, Schema(minimum=0)]


class UnpricedUsage(Struct, frozen=True, kw_only=True):
    """The usage that the price list does not cover."""

    nodes: Annotated[list[UnpricedNodes], Doc("That no row fits; only beside idle.")]
    classes: Annotated[list[str], Doc("Of these lines, where some nodes have no price.")]
    meters: Annotated[list[UnpricedMeter], Doc("That have no price.")]


@schema_name("CostReport")
class CostReportResponse(Struct, frozen=True, kw_only=True):
    """The cost of a period."""

    by: str
    currency: Annotated[NullIfEmpty[str], Doc("Null: there is no price list, and all amounts are 0.")]
    since: Day
    until: Day
    kept_since: Annotated[Day, Doc("Earlier days are not kept, and count as nothing.")]
    as_of: Annotated[Timestamp, Doc("Nodes count up to then: at most to the end of this minute.")]
    lines: Annotated[list[CostLine], Doc("By day; then the dearest first, the rest, and idle.")]
    total: CostTotal
    unpriced: UnpricedUsage
    tables: Annotated[
        Freshness | None, Doc("How fresh the tables were that have split the amounts; null: none were asked.")
    ]
