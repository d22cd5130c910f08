"""The route `/v1/imports`, which converts a file and stores nothing."""

from __future__ import annotations

from typing import Annotated, Final

from node.api.call import Call
from node.api.responses.problems import invalid_query
from node.api.responses.replies import AnyReply, Reply
from node.api.router import Route
from node.authorization.permissions import Permission
from node.errors import RequestInvalid, TooLarge
from node.features.importers.background import ImportService
from node.features.importers.converters.engines import ENGINES
from node.features.importers.converters.report import SOURCE_BYTES_MAX
from node.features.importers.messages import EngineName, Imported, ImportJob
from node.schema.json_fields import Doc, JsonName

TAG: Final = "workflows"


@Route(
    "POST /v1/imports",
    "importWorkflow",
    Permission.WORKFLOWS,
    {200: Imported},
    any_body=True,
    problems=(400, 408, 413, 415, 422, 429, 503),
)
async def import_workflow(
    call: Call,
    *,
    name: Annotated[
        str, Doc("The file name. A workflow that has no name of its own is named after it.")
    ] = "",
    engine: Annotated[
        EngineName,
        JsonName("from"),
        Doc("The engine that the file comes from, if it cannot be detected."),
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
            f"the file to import must be at most {SOURCE_BYTES_MAX >> 20} MiB: export fewer workflows at once"
        )
    job = ImportJob(content, name, engine or None)
    response = await call.node.service(ImportService).import_file(
        job, who=f"{call.caller.tenant} {call.caller.subject}"
    )
    if not response.json:
        raise RequestInvalid(f"the file cannot be imported: {response.refusal}")
    return Reply(response.json)
