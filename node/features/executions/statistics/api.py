"""The routes /v1/statistics, /v1/usage and /v1/executions/{id}/definition."""

from __future__ import annotations

from datetime import date
from typing import Annotated, Final, NotRequired, TypedDict

from msgspec import Meta, Raw, Struct

from node.api.call import Call
from node.api.openapi.schema import Json
from node.api.openapi.type_schemas import SchemaBuilder
from node.api.requests.query_parameters import IfInvalid, Parse
from node.api.requests.short_ids import execution_id_of
from node.api.responses.problems import invalid_query
from node.api.responses.render import value_json
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.shared.partitions import query_partitions
from node.authorization.permissions import Permission
from node.coordinator.engine import usage_object
from node.features.executions.statistics.queries import GetExecutionDefinition, GetStatistics, GetUsage
from node.features.executions.statistics.summary import (
    ExecutionStatistics,
    GroupBy,
    UsageLine,
    merge_usage_reports,
)
from node.schema.json_fields import (
    Convert,
    Count,
    Doc,
    Flattened,
    OmitIfNone,
    Schema,
    Seconds,
    from_fields,
    schema_name,
)

TAG: Final = "executions"

_EPOCH_ORDINAL: Final = date(1970, 1, 1).toordinal()


class ExecutionDefinition(Struct, frozen=True):
    """The definition and the inputs of an execution, as JSON texts."""

    workflow: Annotated[Raw, Schema(type=["object", "null"])]
    inputs: Annotated[Raw, Schema(type="object")]


@Route(
    "GET /v1/executions/{id}/definition",
    "getExecutionDefinition",
    Permission.READ,
    problems=(404, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def definition(call: Call) -> ExecutionDefinition:
    """Get the workflow definition of an execution, as it was submitted, and its inputs.

    The definition includes the editor's layout.
    """
    call.query()
    found = await call.call_leader(GetExecutionDefinition(await execution_id_of(call)))
    inputs = b"{}" if found.inputs is None else value_json(found.inputs)
    return ExecutionDefinition(Raw(found.payload), Raw(inputs))


@Route(
    "GET /v1/statistics",
    "getStatistics",
    Permission.READ,
    problems=(400, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def statistics(
    call: Call,
    *,
    window_s: Annotated[
        int, Meta(ge=60, le=2_592_000), Doc("The length of the period in seconds. Defaults to one hour.")
    ] = 3600,
    parts: Annotated[
        int,
        Meta(ge=1, le=500),
        Doc("The number of equal intervals to divide the period into. Defaults to 60."),
    ] = 60,
    workflow: Annotated[str | None, Doc("Include only this workflow.")] = None,
) -> ExecutionStatistics:
    """Get the numbers of recently accepted, completed and failed executions, and their durations."""
    return await call.call_leader(GetStatistics(window_s, parts, workflow))


def _parse_day(text: str) -> int:
    """Parse an ISO date into days since 1970."""
    day = date.fromisoformat(text).toordinal() - _EPOCH_ORDINAL
    if day < 0:
        raise ValueError("is before 1970")
    return day


Day = Annotated[
    int | None,
    Parse(_parse_day),
    Schema(format="date"),
    IfInvalid("must be a date such as 2026-05-31, got {got}"),
]


def _date_text(day: int) -> Annotated[str, Schema(format="date")]:
    return date.fromordinal(_EPOCH_ORDINAL + day).isoformat()


_Date = Annotated[int, Convert(_date_text)]


class UsageAmounts(TypedDict):
    """The resources that attempts have used, as `usage_object` returns them."""

    wall_s: Seconds
    cpu_s: Seconds
    memory_peak_bytes: Annotated[
        Count, Doc("The peak memory of the runner process. 0 if the run was too short to be measured.")
    ]
    bytes_in: Count
    bytes_out: Count
    calls: Annotated[Count, Doc("The number of requests sent by `http` steps.")]


class MeteredUsage(UsageAmounts):
    """The usage of an execution or a step."""

    meters: NotRequired[
        Annotated[
            dict[str, float],
            Doc(
                "The amounts that steps reported with `ctx.meter`, summed by name. Omitted if there are none."
            ),
        ]
    ]


SCHEMAS: Final[dict[str, Json]] = {"Usage": SchemaBuilder().schema(MeteredUsage)}


class UsageGroup(Struct, frozen=True):
    """The usage of one day, tenant or workflow, or the total."""

    day: OmitIfNone[_Date]
    tenant: OmitIfNone[str]
    workflow_id: OmitIfNone[str]
    executions: Annotated[Count, Doc("The number of executions that have started running.")]
    attempts: Count
    usage: Flattened[UsageAmounts]


@schema_name("UsageReport")
class UsageResponse(Struct, frozen=True, kw_only=True):
    """The usage on the days from `since` to `until`, inclusive."""

    since: _Date
    until: _Date
    usage: list[UsageGroup]
    total: Annotated[UsageGroup, Doc("The total of all matching usage, including rows beyond the limit.")]
    truncated: Annotated[bool, Doc("Whether there are rows beyond the limit.")]


@Route(
    "GET /v1/usage",
    "getUsage",
    Permission.READ,
    problems=(400, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def usage(
    call: Call,
    *,
    by: Annotated[GroupBy, Doc("How to group the usage. Defaults to `workflow`.")] = "workflow",
    since: Annotated[Day, Doc("The first day (UTC). By default, the report covers 30 days.")] = None,
    until: Annotated[Day, Doc("The last day (inclusive). Defaults to today.")] = None,
    tenant: Annotated[
        str | None, Doc("Include only this tenant. A caller who belongs to one tenant cannot see others.")
    ] = None,
    workflow: Annotated[str | None, Doc("Include only this workflow.")] = None,
    limit: Annotated[int, Meta(ge=1, le=1000), Doc("The maximum number of rows. Defaults to 100.")] = 100,
) -> UsageResponse:
    """Get the time, memory, bytes and calls that attempts have used, by workflow, tenant or day.

    A caller who belongs to one tenant sees only that tenant's usage.
    """
    if since is not None and until is not None and since > until:
        raise invalid_query("since", "must not be after `until`")
    tenant = tenant if call.caller.everywhere else call.caller.tenant
    query = GetUsage(by, since, until, tenant, workflow, limit + 1)
    found = merge_usage_reports(
        [*(await query_partitions(call, query, tenant=tenant)).complete().values()], query
    )
    return UsageResponse(
        since=found.since,
        until=found.until,
        usage=[_usage_group(line) for line in found.lines[:limit]],
        total=_usage_group(found.total),
        truncated=len(found.lines) > limit,
    )


def _usage_group(line: UsageLine) -> UsageGroup:
    return from_fields(UsageGroup, line, usage=usage_object(line.usage))
