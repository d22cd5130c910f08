"""The /v1/compliance routes, which generate reports for auditors."""

from __future__ import annotations

import asyncio
import re
import unicodedata
import zlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Annotated, Final

from msgspec import Struct

from node.api.auth.authentication import TENANT_NAME
from node.api.call import Call
from node.api.openapi.schema import (
    TEXT,
    Json,
    query,
)
from node.api.responses.problems import ApiError, invalid_query
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.authorization.permissions import Permission, permits
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.coordinator.state.audit.audit_records import DONE, ReportedCall
from node.features.audit.compliance.checks import CHECKS, ComplianceCheck
from node.features.audit.compliance.findings import DAY_MS
from node.features.audit.compliance.queries import GenerateComplianceReport
from node.features.audit.compliance.report import ComplianceReport, ReportPeriod
from node.features.audit.compliance.standards import STANDARDS
from node.features.audit.log.partitions import chain_leader
from node.schema.json_fields import Doc, Schema, schema_name

TAG: Final = "compliance"
TAG_ABOUT: Final = (
    "Compliance reports, which map evidence from the audit log and the cluster state to the controls of a "
    "standard"
)

organization_chars_max: Final = 200
_DAY: Final[Json] = {"type": "string", "format": "date"}
_PERIOD: Final = (
    {**query("from", _DAY, "The first day of the period, in UTC."), "required": True},
    {**query("to", _DAY, "The last day of the period, inclusive."), "required": True},
    query(
        "tenant",
        TEXT,
        "Limit the report to this tenant. By default, it covers all tenants that the caller administers.",
    ),
    query(
        "organization",
        {"type": "string", "maxLength": organization_chars_max},
        "The name of your organization, which the report shows at the top.",
    ),
)
_PROBLEMS: Final = (400, 404, 409, 429, 503)


_Progress = Annotated[float, Schema(minimum=0, maximum=1)]


class StandardSummary(Struct, frozen=True):
    """A standard for which reports can be generated."""

    id: str
    title: str


class Standards(Struct, frozen=True):
    """The supported standards, and the checks that map to their controls."""

    standards: list[StandardSummary]
    checks: Sequence[ComplianceCheck]


@schema_name("ReportAnswer")
class ReportProgress(Struct, frozen=True):
    """A report, or the progress of its generation."""

    progress: _Progress
    report: ComplianceReport | None


class ReportFiles(Struct, frozen=True):
    """The signed files of a report, or the progress of their generation."""

    progress: _Progress
    files: Annotated[dict[str, str] | None, Doc("The contents of the report's files, keyed by file name.")]


@Route("GET /v1/compliance/standards", "listStandards", Permission.AUDIT, problems=(400,))
async def list_standards(call: Call) -> Standards:
    """List the supported standards, and all checks with the controls that they map to."""
    call.query()
    return Standards([StandardSummary(id, each.title) for id, each in STANDARDS.items()], CHECKS)


@Route(
    "GET /v1/compliance/reports/{standard}",
    "getReport",
    Permission.AUDIT,
    {200: ReportProgress},
    parameters=_PERIOD,
    problems=_PROBLEMS,
)
async def get_report(call: Call) -> AnyReply:
    """Get the compliance report for a period, with each check's exceptions and their audit records.

    Each request works on the report for a few seconds. While `report` is null, repeat the request to continue.
    """
    return await _report_reply(call, "report", as_files=False)


@Route(
    "GET /v1/compliance/reports/{standard}/files",
    "exportReport",
    Permission.AUDIT,
    {200: ReportFiles},
    parameters=_PERIOD,
    problems=_PROBLEMS,
)
async def export_report(call: Call) -> AnyReply:
    """Export a compliance report as signed files.

    While `files` is null, repeat the request. Use `thaiyyal-node audit compliance verify` to verify the folder of files
    offline.
    """
    return await _report_reply(call, "files", as_files=True)


async def _report_reply(call: Call, name: str, *, as_files: bool) -> Reply:
    """Build the reply from the JSON that the leader has already encoded, because a report can be large."""
    standard, parameters = call.parameters["standard"], call.query()
    if standard not in STANDARDS:
        raise ApiError("not_found", f"unknown standard {standard[:50]!r}; use one of {', '.join(STANDARDS)}")
    period = ReportPeriod(
        _visible_tenant(call, parameters),
        _parse_day(parameters, "from"),
        _parse_day(parameters, "to") + DAY_MS,
    )
    if period.until <= period.since:
        raise invalid_query("to", f"{parameters['to']} is before the first day, {parameters['from']}")
    cluster = str(call.node.facts().get("cluster_id", ""))
    has_partitions = period.tenant is None and bool(call.node.partitions.directory.partitions)
    call_leader = await chain_leader(call, DEFAULT_PARTITION if has_partitions else "", period.tenant)
    result = await call_leader(
        GenerateComplianceReport(
            standard, cluster, period, as_files, _organization(parameters), has_partitions
        )
    )
    if not result.packed:
        return Reply(as_json({"progress": result.progress, name: None}))
    target = f"{standard} {parameters['from']} {parameters['to']}"
    call.node.report_call(ReportedCall(call.caller.as_logged(), call.route.name, target, DONE))
    return Reply(
        b'{"progress":1,"%b":%b}\n' % (name.encode(), await asyncio.to_thread(zlib.decompress, result.packed))
    )


def _parse_day(parameters: Mapping[str, str], name: str) -> int:
    text = parameters.get(name, "")
    if re.fullmatch("2[0-9]{3}-[0-9]{2}-[0-9]{2}", text):
        with suppress(ValueError):
            return int(datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()) * 1000
    raise invalid_query(
        name, f"must be a date in the year 2000 or later, such as 2026-03-31, got {text[:50]!r}"
    )


def _organization(parameters: Mapping[str, str]) -> str:
    name = " ".join(parameters.get("organization", "").split())
    if len(name) > organization_chars_max or any(unicodedata.category(char) == "Cc" for char in name):
        text = f"must have at most {organization_chars_max} characters, and no control characters"
        raise invalid_query("organization", text)
    return name


def _visible_tenant(call: Call, parameters: Mapping[str, str]) -> str | None:
    requested, caller = parameters.get("tenant"), call.caller
    if requested is not None and not TENANT_NAME.fullmatch(requested):
        raise invalid_query(
            "tenant", "a tenant name must have at most 63 characters: letters, digits, '.', '_' and '-'"
        )
    if caller.everywhere and permits(caller, Permission.AUDIT):  # A role in one tenant is not enough.
        return requested
    if requested not in (None, caller.tenant):
        raise ApiError("not_found", f"tenant {requested!r} does not exist, or you may not read its records")
    return caller.tenant
