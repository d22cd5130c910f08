"""The route `/v1/imports`, which converts a file and stores nothing."""

from __future__ import annotations

from typing import Annotated, Final

from node.api.openapi.schema import TEXT, Json, object_of
from node.api.responses.problems import invalid_query
from node.api.responses.replies import AnyReply, Reply
from node.api.router import Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.errors import RequestInvalid, TooLarge
from node.features.importers.background import ImportService
from node.features.importers.converters.engines import ENGINES
from node.features.importers.converters.report import SOURCE_BYTES_MAX
from node.features.importers.messages import ImportJob
from node.json_fields import Doc, JsonName, Schema

TAG: Final = "workflows"

_ENGINE: Final[Json] = {"type": "string", "enum": list(ENGINES)}
_CONSTRUCT: Final = object_of(
    {
        "name": TEXT,
        "kind": {**TEXT, "description": "Its type, as its engine calls it."},
        "verdict": {"type": "string", "enum": ["same", "different", "not_carried_over"]},
        "how": {**TEXT, "description": "What is different, or why it is not carried over."},
        "workflow": TEXT,
        "steps": {"type": "array", "items": TEXT, "description": "What it has become in `workflow`."},
    }
)
_PREREQUISITE: Final = object_of(
    {
        "kind": {
            "type": "string",
            "enum": ["connection", "secret", "package", "schedule", "trigger", "workflow"],
        },
        "name": TEXT,
        "about": TEXT,
        "type": {**TEXT, "description": "Of a connection."},
    }
)
SCHEMAS: Final[dict[str, Json]] = {
    "Imported": object_of(
        {
            "engine": _ENGINE,
            "whole": {"type": "boolean", "description": "False while something is not carried over."},
            "workflows": {
                "type": "object",
                "additionalProperties": {"type": "object"},
                "description": "By their ids; the first is the main one.",
            },
            "constructs": {"type": "array", "items": _CONSTRUCT},
            "to_make": {
                "type": "array",
                "items": _PREREQUISITE,
                "description": "What the workflows need beside.",
            },
            "files": {
                "type": "object",
                "additionalProperties": TEXT,
                "description": "Other texts, by their paths.",
            },
        }
    )
}


@Route(
    "POST /v1/imports",
    "importWorkflow",
    Permission.WORKFLOWS,
    {200: "Imported"},
    any_body=True,
    problems=(400, 408, 413, 415, 422, 429, 503),
)
async def import_workflow(
    call: Call,
    *,
    name: Annotated[str, Doc("Of the file. A workflow that has none of its own is named after it.")] = "",
    engine: Annotated[
        str,
        Schema(**_ENGINE),
        JsonName("from"),
        Doc("The engine that the file is of, where it does not tell."),
    ] = "",
) -> AnyReply:
    """Convert another engine's file to workflows, with an import report.

    The request body is the unmodified file, up to 10 MiB. It is neither run nor stored.
    """
    if engine and engine not in ENGINES:
        raise invalid_query("from", f"must be one of {', '.join(ENGINES)}, got {engine[:50]!r}")
    content = await call.any_body()
    if len(content) > SOURCE_BYTES_MAX:
        raise TooLarge(
            f"a file to import has at most {SOURCE_BYTES_MAX >> 20} MiB: export fewer workflows at once"
        )
    job = ImportJob(content, name, engine or None)
    response = await call.node.service(ImportService).import_file(
        job, who=f"{call.caller.tenant} {call.caller.subject}"
    )
    if not response.json:
        raise RequestInvalid(f"the file cannot be imported: {response.refusal}")
    return Reply(response.json)
