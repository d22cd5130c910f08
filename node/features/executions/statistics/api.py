"""The routes /v1/statistics, /v1/usage and /v1/executions/{id}/definition."""

from __future__ import annotations

from datetime import date
from typing import Any, Final, get_args

from msgspec.structs import asdict

from node.api.openapi.schema import COUNT, SECONDS, TEXT, TIME, Json, object_of, query
from node.api.requests.short_ids import execution_id_of
from node.api.responses.problems import invalid_query
from node.api.responses.render import time_text, value_json
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import CHECKED_ON_LOOKUP, Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.coordinator.engine import usage_object
from node.features.executions.statistics.queries import GetExecutionDefinition, GetStatistics, GetUsage
from node.features.executions.statistics.summary import GroupBy, UsageLine

TAG: Final = "executions"

_EPOCH_ORDINAL: Final = date(1970, 1, 1).toordinal()


@Route(
    "GET /v1/executions/{id}/definition",
    "getExecutionDefinition",
    Permission.READ,
    {200: "ExecutionDefinition"},
    problems=(404, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def definition(call: Call) -> AnyReply:
    """Get the workflow definition of an execution, as it was submitted, and its inputs.

    The definition includes the editor's layout.
    """
    call.query()
    found = await call.call_leader(GetExecutionDefinition(await execution_id_of(call)))
    inputs = b"{}" if found.inputs is None else value_json(found.inputs)
    return Reply(b'{"workflow":%b,"inputs":%b}\n' % (found.payload, inputs))


@Route(
    "GET /v1/statistics",
    "getStatistics",
    Permission.READ,
    {200: "Statistics"},
    parameters=(
        query("window_s", {"type": "integer", "minimum": 60, "maximum": 2_592_000}, "An hour without."),
        query("parts", {"type": "integer", "minimum": 1, "maximum": 500}, "Equal parts of it; 60 without."),
        query("workflow", TEXT, "Only this one."),
    ),
    problems=(400, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def statistics(call: Call) -> AnyReply:
    """Get the numbers of recently accepted, completed and failed executions, and their durations."""
    query = call.query()
    found = await call.call_leader(
        GetStatistics(
            query.integer("window_s", 3600),
            query.integer("parts", 60),
            query.get("workflow"),
        )
    )
    document = {
        "since": time_text(found.since),
        "part_s": found.part_s,
        "accepted": found.accepted,
        "completed": found.completed,
        "failed": found.failed,
        "is_sample": found.is_sample,
        "workflows": [asdict(workflow) for workflow in found.workflows],
    }
    return Reply(as_json(document))


@Route(
    "GET /v1/usage",
    "getUsage",
    Permission.READ,
    {200: "UsageReport"},
    parameters=(
        query("by", {"enum": list(get_args(GroupBy))}, "By workflow without."),
        query("since", {"type": "string", "format": "date"}, "First day (UTC); 30 days without."),
        query("until", {"type": "string", "format": "date"}, "Last day; today without."),
        query("tenant", TEXT, "Only this one; who belongs to one tenant sees no other."),
        query("workflow", TEXT, "Only this one."),
        query("limit", {"type": "integer", "minimum": 1, "maximum": 1000}, "Lines; 100 without."),
    ),
    problems=(400, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def usage(call: Call) -> AnyReply:
    """Get the time, memory, bytes and calls that attempts have used, by workflow, tenant or day.

    A caller who belongs to one tenant sees only that tenant's usage.
    """
    query = call.query()
    by = query.get("by", "workflow")
    if by not in get_args(GroupBy):
        raise invalid_query("by", f"must be one of {', '.join(get_args(GroupBy))}, got {by[:50]!r}")
    since, until = _parse_day(query.get("since"), "since"), _parse_day(query.get("until"), "until")
    if since is not None and until is not None and since > until:
        raise invalid_query("since", "is after `until`")
    found = await call.call_leader(
        GetUsage(
            by,  # type: ignore[arg-type]
            since,
            until,
            query.get("tenant") if call.caller.everywhere else call.caller.tenant,
            query.get("workflow"),
            query.integer("limit", 100),
        )
    )
    document = {
        "since": _date_text(found.since),
        "until": _date_text(found.until),
        "usage": [_usage_line_object(line) for line in found.lines],
        "total": _usage_line_object(found.total),
    }
    return Reply(as_json(document))


def _usage_line_object(line: UsageLine) -> dict[str, Any]:
    group: dict[str, Any] = {}
    if line.day is not None:
        group["day"] = _date_text(line.day)
    if line.tenant is not None:
        group["tenant"] = line.tenant
    if line.workflow_id is not None:
        group["workflow_id"] = line.workflow_id
    return group | {"executions": line.executions, "attempts": line.attempts} | usage_object(line.usage)


def _date_text(day: int) -> str:
    return date.fromordinal(_EPOCH_ORDINAL + day).isoformat()


def _parse_day(text: str | None, name: str) -> int | None:
    """Parse an ISO date into days since 1970."""
    if text is None:
        return None
    try:
        day = date.fromisoformat(text).toordinal() - _EPOCH_ORDINAL
    except ValueError:
        day = -1
    if day < 0:
        raise invalid_query(name, f"must be a date such as 2026-05-31, got {text[:50]!r}")
    return day


_COUNTS: Final[Json] = {"type": "array", "items": COUNT}
_USAGE_FIELDS: Final[dict[str, Json]] = {
    "wall_s": SECONDS,
    "cpu_s": SECONDS,
    "memory_peak_bytes": {**COUNT, "description": "Of the runner's process; 0: too short to be measured."},
    "bytes_in": COUNT,
    "bytes_out": COUNT,
    "calls": {**COUNT, "description": "Requests of http steps."},
}
_USAGE_LINE = object_of(
    {
        "day": {"type": "string", "format": "date"},
        "tenant": TEXT,
        "workflow_id": TEXT,
        "executions": {**COUNT, "description": "That have begun to run."},
        "attempts": COUNT,
        **_USAGE_FIELDS,
    },
    optional=("day", "tenant", "workflow_id"),
)

SCHEMAS: Final[dict[str, Json]] = {
    "Statistics": object_of(
        {
            "since": TIME,
            "part_s": {
                "type": "number",
                "description": "Seconds of one part; every list has one count for each.",
            },
            "accepted": _COUNTS,
            "completed": _COUNTS,
            "failed": _COUNTS,
            "is_sample": {
                "type": "boolean",
                "description": "There were more than are looked at: the newest count.",
            },
            "workflows": {
                "type": "array",
                "description": "Executions that ended in this period. The percentiles are of the `duration_s` "
                "of the completed ones.",
                "items": object_of(
                    {
                        "workflow_id": TEXT,
                        "completed": COUNT,
                        "failed": COUNT,
                        "others": COUNT,
                        "p50_s": SECONDS,
                        "p95_s": SECONDS,
                        "p99_s": SECONDS,
                    }
                ),
            },
        }
    ),
    "Usage": object_of(
        {
            **_USAGE_FIELDS,
            "meters": {
                "type": "object",
                "additionalProperties": {"type": "number"},
                "description": "What steps have told `ctx.meter`, summed by name; left out where there is none.",
            },
        },
        optional=("meters",),
    ),
    "UsageReport": object_of(
        {
            "since": {"type": "string", "format": "date"},
            "until": {"type": "string", "format": "date"},
            "usage": {"type": "array", "items": _USAGE_LINE},
            "total": {**_USAGE_LINE, "description": "Of everything asked for, lines that were left out too."},
        }
    ),
    "ExecutionDefinition": object_of(
        {"workflow": {"type": ["object", "null"]}, "inputs": {"type": "object"}}
    ),
}
