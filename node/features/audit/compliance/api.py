"""The /v1/compliance routes, which generate reports for auditors."""

from __future__ import annotations

import asyncio
import re
import unicodedata
import zlib
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final, get_args

from node.api.auth.authentication import TENANT_NAME
from node.api.openapi.schema import (
    COUNT,
    COUNT_OR_NULL,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    TIME_OR_NULL,
    Json,
    object_of,
    query,
    ref,
)
from node.api.responses.problems import ApiError, invalid_query
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call, QueryParameters
from node.authorization.permissions import Permission, permits
from node.coordinator.run.commands.interventions import InterventionKind
from node.coordinator.state.audit.audit_records import DONE, ReportedCall
from node.errors import Conflict
from node.feature_levels import COMPLIANCE_LEVEL, UNANNOUNCED_LEVEL
from node.features.audit.compliance.checks import CHECKS
from node.features.audit.compliance.findings import DAY_MS
from node.features.audit.compliance.queries import GenerateComplianceReport
from node.features.audit.compliance.report import RESULTS, ReportPeriod
from node.features.audit.compliance.standards import STANDARDS

TAG: Final = "compliance"
TAG_ABOUT: Final = "What the audit log and the state show of a period, by the controls of a standard"

organization_chars_max: Final = 200
_DAY: Final[Json] = {"type": "string", "format": "date"}
_PERIOD: Final = (
    {**query("from", _DAY, "The first day, in UTC."), "required": True},
    {**query("to", _DAY, "The last day; it is in the period."), "required": True},
    query("tenant", TEXT, "Only this tenant. Without it: all that the caller is an admin of."),
    query(
        "organization",
        {"type": "string", "maxLength": organization_chars_max},
        "The name of your organization, which the report shows at the top.",
    ),
)
_PROBLEMS: Final = (400, 404, 409, 429, 503)


@Route("GET /v1/compliance/standards", "listStandards", Permission.AUDIT, {200: "Standards"}, problems=(400,))
async def list_standards(call: Call) -> AnyReply:
    """List the supported standards, and all checks with the controls that they map to."""
    call.query()
    standards = [{"id": id, "title": standard.title} for id, standard in STANDARDS.items()]
    checks = [
        {name: getattr(check, name) for name in ("id", "says", "basis", "controls")} for check in CHECKS
    ]
    return Reply(as_json({"standards": standards, "checks": checks}))


@Route(
    "GET /v1/compliance/reports/{standard}",
    "getReport",
    Permission.AUDIT,
    {200: "ReportAnswer"},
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
    {200: "ReportFiles"},
    parameters=_PERIOD,
    problems=_PROBLEMS,
)
async def export_report(call: Call) -> AnyReply:
    """Export a compliance report as signed files.

    While `files` is null, repeat the request. Use `thaiyyal-node compliance verify` to verify the folder of files
    offline.
    """
    return await _report_reply(call, "files", as_files=True)


async def _report_reply(call: Call, name: str, *, as_files: bool) -> Reply:
    standard, parameters = call.parameters["standard"], call.query()
    if standard not in STANDARDS:
        raise ApiError("not_found", f"there is no report {standard[:50]!r}; there are {', '.join(STANDARDS)}")
    period = ReportPeriod(
        _visible_tenant(call, parameters),
        _parse_day(parameters, "from"),
        _parse_day(parameters, "to") + DAY_MS,
    )
    if period.until <= period.since:
        raise invalid_query("to", f"{parameters['to']} is before the first day, {parameters['from']}")
    # An older leader cannot decode the query. Level 1 means not yet known.
    if UNANNOUNCED_LEVEL < call.node.level() < COMPLIANCE_LEVEL:
        raise Conflict(
            f"reports need feature level {COMPLIANCE_LEVEL} of the cluster: upgrade all its members first"
        )
    cluster = str(call.node.facts().get("cluster_id", ""))
    result = await call.call_leader(
        GenerateComplianceReport(standard, cluster, period, as_files, _organization(parameters))
    )
    if not result.packed:
        return Reply(as_json({"progress": result.progress, name: None}))
    target = f"{standard} {parameters['from']} {parameters['to']}"
    call.node.report_call(ReportedCall(call.caller.as_logged(), call.route.name, target, DONE))
    return Reply(
        b'{"progress":1,"%b":%b}\n' % (name.encode(), await asyncio.to_thread(zlib.decompress, result.packed))
    )


def _parse_day(parameters: QueryParameters, name: str) -> int:
    text = parameters.get(name, "")
    if re.fullmatch("2[0-9]{3}-[0-9]{2}-[0-9]{2}", text):
        with suppress(ValueError):
            return int(datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()) * 1000
    raise invalid_query(name, f"must be a day from the year 2000 on, such as 2026-03-31, got {text[:50]!r}")


def _organization(parameters: QueryParameters) -> str:
    name = " ".join(parameters.get("organization", "").split())
    if len(name) > organization_chars_max or any(unicodedata.category(char) == "Cc" for char in name):
        text = f"must have at most {organization_chars_max} characters, and no control characters"
        raise invalid_query("organization", text)
    return name


def _visible_tenant(call: Call, parameters: QueryParameters) -> str | None:
    requested, caller = parameters.get("tenant"), call.caller
    if requested is not None and not TENANT_NAME.fullmatch(requested):
        raise invalid_query("tenant", "a tenant's name has letters, digits, '.', '_' and '-', at most 63")
    if caller.everywhere and permits(caller, Permission.AUDIT):  # A role in one tenant is not enough.
        return requested
    if requested not in (None, caller.tenant):
        raise ApiError("not_found", f"there is no tenant {requested!r} that you may see the records of")
    return caller.tenant


def _list(item: Json) -> Json:
    return {"type": "array", "items": item}


_TEXTS: Final = _list(TEXT)
_BASIS: Final[Json] = {"enum": ["log", "state", "none"]}
_PROGRESS: Final[Json] = {"type": "number", "minimum": 0, "maximum": 1}

SCHEMAS: Final[dict[str, Json]] = {
    "Standards": object_of(
        {
            "standards": _list(object_of({"id": TEXT, "title": TEXT})),
            "checks": _list(
                object_of(
                    {
                        "id": TEXT,
                        "says": TEXT,
                        "basis": _BASIS,
                        "controls": {"type": "object", "additionalProperties": _TEXTS},
                    }
                )
            ),
        }
    ),
    "ReportAnswer": object_of(
        {"progress": _PROGRESS, "report": {"anyOf": [ref("Report"), {"type": "null"}]}}
    ),
    "ReportFiles": object_of(
        {
            "progress": _PROGRESS,
            "files": {
                "type": ["object", "null"],
                "additionalProperties": TEXT,
                "description": "Texts by name.",
            },
        }
    ),
    "Report": object_of(
        {
            "organization": {**TEXT_OR_NULL, "description": "The name that the request gave, or null."},
            "author": {**TEXT, "description": "The login that generated the report."},
            "coverage": object_of(
                {
                    "is_whole": {"type": "boolean"},
                    "text": {
                        **TEXT,
                        "description": "Says whether the audit log covers the period.",
                    },
                    "first": COUNT_OR_NULL,
                    "last": COUNT_OR_NULL,
                    "hash": {**TEXT_OR_NULL, "description": "Of the chain, behind the last record."},
                }
            ),
            "standard": {"enum": list(STANDARDS)},
            "title": TEXT,
            "cluster": TEXT,
            "tenant": {**TEXT_OR_NULL, "description": "null: all, and the cluster itself."},
            "from": _DAY,
            "to": _DAY,
            "state_of": {**TEXT_OR_NULL, "description": "The day on which the state was looked at."},
            "notes": _TEXTS,
            "counts": object_of({str(result): COUNT for result in RESULTS}),
            "checks": _list(ref("ReportCheck")),
            "controls": _list(object_of({"id": TEXT, "about": TEXT, "checks": _TEXTS})),
            "processing": {"type": ["array", "null"], "items": ref("ProcessingActivity")},
            "interventions_count": {
                **COUNT,
                "description": "All manual interventions, including unlisted ones.",
            },
            "interventions": _list(ref("ManualIntervention")),
        }
    ),
    "ManualIntervention": object_of(
        {
            "record": {**COUNT, "description": "The number of the audit record."},
            "at": TIME,
            "tenant": TEXT,
            "who": TEXT,
            "kind": {"enum": list(get_args(InterventionKind))},
            "execution": {
                **TEXT_OR_NULL,
                "description": "The execution that was changed or created. Null for a migration or a bulk purge.",
            },
            "what": TEXT,
            "approved_by": {**_TEXTS, "description": "Empty if no second person approved the intervention."},
        }
    ),
    "ExceptionGroup": object_of(
        {
            "what": TEXT,
            "tenant": TEXT,
            "who": TEXT,
            "count": COUNT,
            "first_at": TIME_OR_NULL,
            "last_at": TIME_OR_NULL,
            "records": {
                **_list(COUNT),
                "description": "Audit record numbers. There may be fewer than `count`.",
            },
            "targets": {**_TEXTS, "description": "The objects that the listed records are about."},
        }
    ),
    "ReportCheck": object_of(
        {
            "id": TEXT,
            "topic": TEXT,
            "says": TEXT,
            "result": {"enum": list(RESULTS)},
            "basis": _BASIS,
            "evidence": {
                **TEXT,
                "description": "From what, and how much was looked at; or who has to show it.",
            },
            "limit": {**TEXT, "description": "What it does not show."},
            "shown_by": TEXT,
            "controls": _TEXTS,
            "looked_at": COUNT,
            "exceptions_count": {**COUNT, "description": "May be more than are named."},
            "exceptions": _list(
                object_of(
                    {
                        "record": {**COUNT_OR_NULL, "description": "Its number in the audit log."},
                        "at": TIME_OR_NULL,
                        "tenant": TEXT,
                        "who": TEXT,
                        "what": TEXT,
                    }
                )
            ),
            "exception_groups": {
                **_list(ref("ExceptionGroup")),
                "description": "The exceptions, with the repetitions of each combined into one entry.",
            },
        }
    ),
    "ProcessingActivity": object_of(
        {
            "tenant": TEXT,
            "workflow": TEXT,
            "version": COUNT,
            "purpose": TEXT,
            "data_class": TEXT,
            "subjects": _TEXTS,
            "seen_by": _TEXTS,
            "goes_to": _TEXTS,
            "kept": TEXT,
        }
    ),
}
