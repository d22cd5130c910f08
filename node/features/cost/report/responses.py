"""The response types of the cost report."""

from __future__ import annotations

from typing import Annotated

from msgspec import Struct

from node.api.shared.analytics_query import Freshness
from node.features.cost.calendar_days import Day
from node.features.cost.money import format_fixed_point
from node.features.cost.report.aggregation import CostLineKind
from node.schema.json_fields import (
    Convert,
    Count,
    Doc,
    NullIfEmpty,
    OmitIfNone,
    Schema,
    Timestamp,
    schema_name,
)

_Amount = Annotated[int, Convert(format_fixed_point)]


@schema_name("CostLine")
class CostLine(Struct, frozen=True, kw_only=True):
    """One line of a report. It has only the fields that the report is grouped by."""

    what: Annotated[
        CostLineKind,
        Doc(
            "The kind of line. `rest` combines the lines beyond the limit. `not_in_tables` is the cost of "
            "executions that are still running or are missing from the analytics tables."
        ),
    ]
    day: OmitIfNone[Day] = None
    tenant: OmitIfNone[str] = None
    workflow_id: OmitIfNone[str] = None
    tag: Annotated[OmitIfNone[str], Doc("The value of the tag.")] = None
    step: OmitIfNone[str] = None
    execution_id: OmitIfNone[str] = None
    count: Annotated[OmitIfNone[Count], Doc("The number of lines that are combined in the `rest` line.")] = (
        None
    )
    amount: Annotated[_Amount, Doc("The amount, as a decimal string with nine decimal places.")]
    rounded: Annotated[
        str, Doc("The amount, rounded up or down so that the rounded lines add up to the rounded total.")
    ]


class CostTotal(Struct, frozen=True, kw_only=True):
    """The total of a report, and its notable parts."""

    amount: Annotated[_Amount, Doc("The amount, as a decimal string with nine decimal places.")]
    rounded: Annotated[
        str, Doc("The amount, rounded up or down so that the rounded lines add up to the rounded total.")
    ]
    idle: Annotated[
        _Amount | None,
        Doc("The part of the total that is idle capacity. Null if the report does not include idle cost."),
    ]
    lost: Annotated[_Amount, Doc("The part of the total for attempts that ended without a result.")]
    meters: Annotated[_Amount, Doc("The part of the total for usage that steps metered.")]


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

    nodes: Annotated[
        list[UnpricedNodes],
        Doc("The nodes that match no price row. Listed only if the report includes idle cost."),
    ]
    classes: Annotated[list[str], Doc("The node classes in this report that include nodes without a price.")]
    meters: Annotated[list[UnpricedMeter], Doc("The meters that have no price.")]
    truncated: Annotated[
        bool, Doc("Whether a list has reached its limit of 100 entries, so that there may be more.")
    ]


@schema_name("CostReport")
class CostReportResponse(Struct, frozen=True, kw_only=True):
    """The cost of a period."""

    by: str
    currency: Annotated[
        NullIfEmpty[str],
        Doc("The currency. Null if there is no price list, in which case all amounts are 0."),
    ]
    since: Day
    until: Day
    kept_since: Annotated[Day, Doc("The oldest retained day. Earlier days count as zero.")]
    as_of: Annotated[
        Timestamp,
        Doc("The time up to which node costs are counted. It is at most the end of the current minute."),
    ]
    lines: Annotated[
        list[CostLine],
        Doc("The lines, ordered by day and then by descending cost, followed by the `rest` and idle lines."),
    ]
    total: CostTotal
    unpriced: UnpricedUsage
    tables: Annotated[
        Freshness | None,
        Doc(
            "The freshness of the analytics tables that were used to split the amounts. Null if none were used."
        ),
    ]
