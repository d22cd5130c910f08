"""The route `/v1/workflows:validate`, which checks a definition before it is used."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, Final

import msgspec
from msgspec import Struct

from node.api.openapi.schema import COUNT, TEXT, TEXT_OR_NULL, Json, object_of, ref
from node.api.requests.bodies import WorkflowObject
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.coordinator.payload_validation import CheckReport
from node.errors import Problem
from node.features.workflows.validation.locations import ValidationFinding
from node.features.workflows.validation.preflight import PreflightResult, run_preflight
from node.language.loading.json_positions import TextPosition
from node.language.loading.source import SourceInvalid, decode_text, read_source
from node.language.packages.pins import versions_of

TAG: Final = "workflows"

# The registered media type for YAML, and its older unofficial names.
_YAML_TYPES: Final = frozenset(("application/yaml", "application/x-yaml", "text/yaml", "text/x-yaml"))


class ValidateBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The definition to validate. With `cluster`, it is also checked against the current cluster."""

    workflow: WorkflowObject
    cluster: bool = False


@Route(
    "POST /v1/workflows:validate",
    "validateWorkflow",
    Permission.WORKFLOWS,
    {200: "CheckReport"},
    body=ValidateBody,
    text_body="application/yaml",
    problems=(400, 408, 413, 415, 429),
)
async def validate(call: Call) -> AnyReply:
    """Validate a definition, and list every problem with its location.

    A YAML body is treated as the workflow itself, and the response includes it as JSON. With `cluster`, the response
    also lists what currently prevents this cluster from running it for the caller.
    """
    kind = call.request.headers.get("Content-Type", "").partition(";")[0].strip().lower()
    check = partial(call.node.check, packages=await call.node.catalog.shelf())
    if kind in _YAML_TYPES:
        response = await asyncio.to_thread(_validate_yaml, await call.any_body(), check)
        return Reply(as_json(response))
    fields = await call.read(ValidateBody)
    if fields.cluster:
        return Reply(as_json(_preflight_object(await run_preflight(call, bytes(fields.workflow)))))
    report = await asyncio.to_thread(check, bytes(fields.workflow))
    return Reply(as_json(report_object(report)))


def _preflight_object(result: PreflightResult) -> dict[str, Any]:
    report = report_object(result.report)
    report["warnings"] += [{"path": found.path, "message": found.message} for found in result.warnings]
    return report | {
        "runs": result.report.valid and not result.obstacles,
        "problems": [_finding_object(found) for found in result.faults],
        "obstacles": [_finding_object(found) for found in result.obstacles],
        "unchecked": [_finding_object(found) for found in result.unchecked],
    }


def _finding_object(found: ValidationFinding) -> dict[str, Any]:
    shown = {"path": found.path, "message": found.message, "code": found.code or "workflow_invalid"}
    advice = {"advice": found.advice} if found.advice else {}
    return {**shown, **advice, **({} if found.position is None else {"position": found.position})}


def _validate_yaml(body: bytes, check: Callable[[bytes], CheckReport]) -> dict[str, Any]:
    """Return the report for a YAML text, with lines and columns.

    The report also has `workflow`, which is null if the text is not valid YAML.
    """
    try:
        source = read_source(decode_text(body), "yaml")
    except SourceInvalid as error:
        unread = CheckReport(False, str(error), (Problem("", str(error)),), loads=False)
        report = report_object(unread)
        report["problems"][0] |= _location_object(error.position)
        return {**report, "workflow": None}
    report = report_object(check(source.json.encode()))
    for found in (*report["problems"], *report["warnings"]):
        found |= _location_object(source.position_of(found["path"]))
    report["warnings"] += [
        {"path": found.path, "message": found.message, **_location_object(found.position)}
        for found in source.warnings
    ]
    return {**report, "workflow": msgspec.Raw(source.json.encode())}


def _location_object(location: TextPosition | None) -> dict[str, int | None]:
    return {"line": location.line if location else None, "column": location.column if location else None}


def report_object(report: CheckReport) -> dict[str, Any]:
    """Return the response body of the validate route."""
    pins = report.plan.definition.packages if report.plan is not None else ()
    return {
        "valid": report.valid,
        "error": report.error or None,
        "problems": [
            {"path": problem.path, "message": problem.message, "code": problem.code or "workflow_invalid"}
            for problem in report.problems
        ],
        "warnings": [{"path": found.path, "message": found.message} for found in report.warnings],
        "steps_total": report.steps_total,
        **({"packages": versions_of(pins)} if pins else {}),
    }


_LINE: Final[Json] = {"type": ["integer", "null"]}

SCHEMAS: Final[dict[str, Json]] = {
    "CheckReport": object_of(
        {
            "valid": {"type": "boolean"},
            "error": TEXT_OR_NULL,
            "problems": {"type": "array", "items": ref("ProblemItem")},
            "warnings": {
                "type": "array",
                "items": object_of(
                    {"path": TEXT, "message": TEXT, "line": _LINE, "column": _LINE},
                    optional=("line", "column"),
                ),
                "description": "What runs, and hardly does what was meant.",
            },
            "steps_total": COUNT,
            "packages": {
                "type": "object",
                "additionalProperties": TEXT,
                "description": "The versions that it would be registered with now, if it has steps of packages.",
            },
            "runs": {"type": "boolean", "description": "With `cluster`: it is valid, and has no obstacle."},
            "obstacles": {
                "type": "array",
                "items": ref("ProblemItem"),
                "description": "With `cluster`: what keeps it from running at present.",
            },
            "unchecked": {
                "type": "array",
                "items": ref("ProblemItem"),
                "description": "With `cluster`: what could not be told.",
            },
            "workflow": {
                "description": "Of a text of YAML: the JSON that it means; null when it cannot be read."
            },
        },
        optional=("packages", "workflow", "runs", "obstacles", "unchecked"),
    ),
}
