"""The routes /v1/statistics, /v1/usage and /v1/executions/{id}/definition."""

from __future__ import annotations

from datetime import date
from typing import Annotated, Final, NotRequired, TypedDict

from msgspec import Meta, Raw, Struct

from node.api.openapi.schema import Json
from node.api.openapi.type_schemas import SchemaBuilder
from node.api.requests.query_parameters import IfInvalid, Parse
from node.api.requests.short_ids import execution_id_of
from node.api.responses.problems import invalid_query
from node.api.responses.render import value_json
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.coordinator.interface.views import usage_object
from node.features.executions.statistics.queries import GetExecutionDefinition, GetStatistics, GetUsage
from node.features.executions.statistics.summary import ExecutionStatistics, GroupBy, UsageLine
from node.json_fields import (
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
    window_s: Annotated[int, Meta(ge=60, le=2_592_000), Doc("An hour without.")] = 3600,
    parts: Annotated[int, Meta(ge=1, le=500), Doc("Equal parts of it; 60 without.")] = 60,
    workflow: Annotated[str | None, Doc("Only this one.")] = None,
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
    memory_peak_bytes: Annotated[Count, Doc("Of the runner's process; 0: too short to be measured.")]
    bytes_in: Count
    bytes_out: Count
    calls: Annotated[Count, Doc("Requests of http steps.")]


class MeteredUsage(UsageAmounts):
    """The usage of an execution or a step."""

    meters: NotRequired[
        Annotated[
            dict[str, float],
            Doc("What steps have told `ctx.meter`, summed by name; left out where there is none."),
        ]
    ]


SCHEMAS: Final[dict[str, Json]] = {"Usage": SchemaBuilder().schema(MeteredUsage)}


class UsageGroup(Struct, frozen=True):
    """The usage of one day, tenant or workflow, or the total."""

    day: OmitIfNone[_Date]
    tenant: OmitIfNone[str]
    workflow_id: OmitIfNone[str]
    executions: Annotated[Count, Doc("That have begun to run.")]
    attempts: Count
    usage: Flattened[UsageAmounts]


@schema_name("UsageReport")
class UsageResponse(Struct, frozen=True, kw_only=True):
    """The usage on the days from `since` to `until`, inclusive."""

    since: _Date
    until: _Date
    usage: list[UsageGroup]
    total: Annotated[UsageGroup, Doc("Of everything asked for, lines that were left out too.")]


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
    by: Annotated[GroupBy, Doc("By workflow without.")] = "workflow",
    since: Annotated[Day, Doc("First day (UTC); 30 days without.")] = None,
    until: Annotated[Day, Doc("Last day; today without.")] = None,
    tenant: Annotated[str | None, Doc("Only this one; who belongs to one tenant sees no other.")] = None,
    workflow: Annotated[str | None, Doc("Only this one.")] = None,
    limit: Annotated[int, Meta(ge=1, le=1000), Doc("Lines; 100 without.")] = 100,
) -> UsageResponse:
    """Get the time, memory, bytes and calls that attempts have used, by workflow, tenant or day.

    A caller who belongs to one tenant sees only that tenant's usage.
    """
    if since is not None and until is not None and since > until:
        raise invalid_query("since", "is after `until`")
    tenant = tenant if call.caller.everywhere else call.caller.tenant
    found = await call.call_leader(GetUsage(by, since, until, tenant, workflow, limit))
    groups = [_usage_group(line) for line in found.lines]
    return UsageResponse(since=found.since, until=found.until, usage=groups, total=_usage_group(found.total))


def _usage_group(line: UsageLine) -> UsageGroup:
    return from_fields(UsageGroup, line, usage=usage_object(line.usage))
