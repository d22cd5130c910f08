"""Routes for /v1/analytics/export, /v1/analytics/logs and /v1/analytics/files."""

from __future__ import annotations

import contextlib
import json
import re
from collections import Counter
from collections.abc import AsyncGenerator, Callable, Iterator
from datetime import date
from pathlib import Path
from typing import Annotated, Final

import msgspec
from msgspec import Struct

from node.api.call import Call
from node.api.openapi.schema import (
    CREATE_PROBLEMS,
    UPDATE_PROBLEMS,
)
from node.api.requests.query_parameters import BooleanFlag, IfInvalid, Parse
from node.api.requests.uploads import receive_to_file
from node.api.responses.json_types import render
from node.api.responses.problems import ApiError, invalid_query
from node.api.responses.replies import AnyReply, StreamReply, header_lines
from node.api.router import Route
from node.api.shared.analytics import (
    ANALYTICS_PROBLEMS,
    tenant_scope_of,
    with_other_partitions,
)
from node.api.shared.analytics_query import AnalyticsQuery, AnalyticsResult, Freshness, TenantScope
from node.authorization.evaluator import PolicyResource
from node.authorization.permissions import Permission
from node.errors import (
    NotFound,
    OutcomeUnknown,
    Overloaded,
    RequestInvalid,
    StorageFull,
    ThaiyyalError,
    TooLarge,
)
from node.features.analytics.api_helpers import Period, tables_of
from node.features.analytics.background import AnalyticsService
from node.features.analytics.exchange import limits
from node.features.analytics.exchange.analytics_queries import (
    UPLOAD_FILE,
    ExportExecutions,
    ExportSummary,
    Format,
    GetPartFile,
    ListParts,
    ReadXes,
    TableName,
)
from node.features.analytics.exchange.case_converter import NOTES
from node.features.analytics.exchange.log_replicator import is_majority
from node.features.analytics.exchange.queries import (
    DeleteImportedLogMutation,
    ListImportedLogs,
    PutImportedLogMutation,
)
from node.features.analytics.exchange.state import ConvertedLog, ImportedLog
from node.features.analytics.process.supervisor import work_folder
from node.features.analytics.schema import LOG_PREFIX
from node.features.analytics.store.parts import day_text
from node.schema.json_fields import Count, Doc, Envelope, Flattened, Timestamp, from_fields, schema_name
from thaiyyal.api.analytics.files import EXPORT_HEADER

__all__ = ["delete_log", "export", "get_file", "get_files", "get_logs", "put_log"]


_PARQUET: Final = "application/vnd.apache.parquet"
_TYPES: Final = {
    "parquet": (_PARQUET, "parquet"),
    "csv": ("text/csv; charset=utf-8", "csv"),
    "xes": ("application/xml", "xes"),
    "ocel": ("application/json", "ocel.json"),
}
_FORMATS_BY_PARAMETER: Final = {"table": ("parquet", "csv"), "tags": ("ocel",), "starts": ("xes",)}
_LOG_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,99}", re.ASCII)
_FILE_NAME: Final = re.compile(r"([0-9a-f]{16})\.([a-z]{1,20})\.parquet", re.ASCII)
_WITHHELD_IN_HEADER_MAX: Final = 3
_GAPS_IN_HEADER_MAX: Final = 8  # Proxies accept 4 KiB of headers.


AllTenants = Annotated[BooleanFlag, Doc("Include all tenants. Requires a role for all tenants.")]


class _TransferLimiter:
    """Limits the exports, downloads and imports that run on this node, per tenant and in total."""

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()

    @contextlib.contextmanager
    def acquire(self, tenant: str) -> Iterator[None]:
        """Hold a transfer slot while the block runs. Raises Overloaded if none is free."""
        for count, count_max, limit in (
            (self._counts[tenant], limits.transfers_of_tenant_max, "transfers_of_tenant_max"),
            (self._counts.total(), limits.transfers_max, "transfers_max"),
        ):
            if count >= count_max:
                text = f"{count_max} exports, copies and imports are already running on this node (limit: {limit})"
                raise Overloaded(text, limit=limit, retry_after_s=5.0)
        self._counts[tenant] += 1
        try:
            yield
        finally:
            self._counts -= Counter([tenant])


async def _stream[A](
    call: Call,
    analytics_query: AnalyticsQuery[A],
    rows: TenantScope,
    kind: str,
    headers: Callable[[AnalyticsResult[A]], bytes],
    at: str = "",
) -> AnyReply:
    """Stream the file that a query produces. An error before the file is complete becomes an HTTP status."""

    async def pieces() -> AsyncGenerator[bytes]:
        with call.server.singleton(_TransferLimiter).acquire(call.caller.tenant):
            response, chunks = await tables_of(call).run_query_with_file(analytics_query, rows, at=at)
            async with contextlib.aclosing(chunks):
                yield headers(response)
                try:
                    async for chunk in chunks:
                        yield chunk
                except ThaiyyalError as error:  # The client must notice that the file is truncated.
                    raise ConnectionResetError(error.message) from error

    stream = pieces()
    lines = await anext(stream)
    if call.request.method == "HEAD":
        await stream.aclose()
    return StreamReply(stream, content_type=kind, headers=lines)


# --- export ----------------------------------------------------------------------------------------------


def _parse_tags(text: str) -> tuple[str, ...]:
    tags = tuple(dict.fromkeys(filter(None, map(str.strip, text.split(",")))))
    if len(tags) > limits.export_tags_max:
        raise ValueError(f"has more than {limits.export_tags_max} tags (limit: export_tags_max)")
    return tags


@Route(
    "GET /v1/analytics/export",
    "exportAnalytics",
    Permission.READ,
    {200: ""},
    problems=ANALYTICS_PROBLEMS,
    content=", ".join(kind.partition(";")[0] for kind, _ in _TYPES.values()),
    resource="Some",
    is_audited=True,
)
async def export(
    call: Call,
    *,
    workflow: Annotated[
        str | None,
        Doc("Export only this workflow's executions. Defaults to all workflows that the caller may read."),
    ] = None,
    format: Annotated[
        Format, Doc("The file format. Defaults to `parquet`. `ocel` is OCEL 2.0 in JSON.")
    ] = "parquet",
    table: Annotated[
        TableName, Doc("The table to export as `parquet` or `csv`. Defaults to `executions`.")
    ] = "executions",
    tags: Annotated[
        tuple[str, ...],
        Parse(_parse_tags),
        Doc("For `ocel`: a comma-separated list of the tags whose values become objects."),
    ] = (),
    starts: Annotated[
        BooleanFlag, Doc("For `xes`: export the start of each attempt as a separate event.")
    ] = False,
    period: Period,
) -> AnyReply:
    """Export ended executions as a Parquet, CSV, XES or OCEL 2.0 file.

    The X-Thaiyyal-Export header contains a JSON object with `counts`, `bytes`, `complete_until`, `gaps`, `withheld` and
    `node`.
    """
    for parameter, formats in _FORMATS_BY_PARAMETER.items():
        if parameter in call.query() and format not in formats:
            raise invalid_query(
                parameter, f"applies only to the format {' or '.join(formats)}, not to {format}"
            )
    since, until = period.bounds(workflow=workflow or "")
    analytics_query = ExportExecutions(format, workflow or None, since, until, table, tags, starts)
    kind, extension = _TYPES[format]
    words = [workflow or "all", *([table] if format in _FORMATS_BY_PARAMETER["table"] else [])]
    name = re.sub(r"[^A-Za-z0-9._-]+", "-", "-".join(words))[:150]

    def headers(response: AnalyticsResult[ExportSummary]) -> bytes:
        about = {"counts": response.value.counts, "bytes": response.value.bytes}
        fresh = render(response.freshness)
        fresh["withheld"] = [render(each) for each in response.freshness.withheld[:_WITHHELD_IN_HEADER_MAX]]
        if rest := fresh["gaps"][_GAPS_IN_HEADER_MAX - 1 :]:
            fresh["gaps"][_GAPS_IN_HEADER_MAX - 1 :] = [
                {**rest[0], "until": max(gap["until"] for gap in rest)}
            ]
        return header_lines(
            {
                "Content-Disposition": f'attachment; filename="{name}.{extension}"',
                "Content-Security-Policy": "sandbox",
                EXPORT_HEADER: json.dumps(about | fresh),
            }
        )

    return await _stream(call, analytics_query, tenant_scope_of(call), kind, headers)


# --- imported logs ---------------------------------------------------------------------------------------


class ImportNote(Struct, frozen=True):
    """One kind of irregularity in an imported file, and how often it occurred."""

    what: str
    count: Count
    text: str


@schema_name("AnalyticsLog")
class AnalyticsLog(Struct, frozen=True):
    """An imported event log."""

    name: str
    workflow: Annotated[str, Doc("The log's name in the `workflow` column of the tables.")]
    cases: Count
    events: Count
    bytes: Count
    since: Annotated[Timestamp, Doc("The time at which the earliest case ended.")]
    until: Annotated[Timestamp, Doc("The last.")]
    by: str
    imported_at: Timestamp
    notes: list[ImportNote]

    @classmethod
    def of(cls, name: str, log: ImportedLog) -> AnalyticsLog:
        """Describe a stored log."""
        part, events = log.converted.part, log.converted.events
        notes = [
            ImportNote(what, count, NOTES.get(what, what)) for what, count in log.converted.notes.items()
        ]
        return from_fields(
            cls,
            part,
            name=name,
            workflow=LOG_PREFIX + name,
            cases=part.executions,
            events=events,
            by=log.by,
            imported_at=log.at,
            notes=notes,
        )


@Route(
    "PUT /v1/analytics/logs/{name}",
    "putAnalyticsLog",
    Permission.WRITE,
    any_body=True,
    problems=CREATE_PROBLEMS,
    resource="Some",
    row="analytics_logs name",
)
async def put_log(
    call: Call, *, replace: Annotated[BooleanFlag, Doc("Replace an existing log of this name.")] = False
) -> AnalyticsLog:
    """Import an XES event log, optionally gzip-compressed, as the workflow `log/NAME`.

    The response is sent once at least a majority of the voters have the log. It is safe to send the same file again.
    """
    name, tables = _log_name(call), tables_of(call)
    await call.check(Permission.WRITE, PolicyResource("Workflow", LOG_PREFIX + name))
    with call.server.singleton(_TransferLimiter).acquire(call.caller.tenant):
        async with work_folder(tables.folder) as work:
            await _receive(call, tables.folder / work / UPLOAD_FILE)
            async with tables.run_without_tables(
                ReadXes(work.name, call.caller.tenant, name), tenant_scope_of(call)
            ) as result:
                converted = msgspec.msgpack.decode(result.value, type=ConvertedLog)
                with call.node.service(AnalyticsService).logs.offering(converted.part, result.work):
                    log = await _register_and_replicate(
                        call, PutImportedLogMutation(name, converted, tables.node.node_id, replace)
                    )
    return AnalyticsLog.of(name, log)


def _log_name(call: Call) -> str:
    name = call.parameters["name"]
    if not _LOG_NAME.fullmatch(name):
        text = (
            "a log name must have at most 100 letters, digits, dots, dashes and underscores, and start with "
            "a letter"
        )
        raise RequestInvalid(f"{text} or a digit; got {name[:120]!r}", status=400)
    return name


async def _receive(call: Call, path: Path) -> None:
    if call.request.headers.get("Content-Type", "").lower().startswith("multipart/"):
        what_to_do = "Send the file as the request body. With curl, use -T FILE instead of -F."
        raise ApiError("unsupported_media_type", "the body is a form", what_to_do=what_to_do)
    text = f"the log is larger than {limits.upload_bytes_max} bytes (limit: upload_bytes_max); compress it with gzip"
    try:
        await receive_to_file(call, path, limits.upload_bytes_max, TooLarge(text))
    except ConnectionError:
        raise
    except OSError as error:
        raise StorageFull(f"the log cannot be written to disk: {error.strerror}; free some space") from error


async def _register_and_replicate(call: Call, put: PutImportedLogMutation) -> ImportedLog:
    """Register an imported log, and wait for the voters to copy it.

    Raises Conflict, or OutcomeUnknown if fewer than a majority of the voters confirm their copy.
    """
    log = await call.call_leader(put)
    reasons = await call.node.service(AnalyticsService).logs.sync_voters(log.id)
    if not is_majority(reasons):
        details = "; ".join(f"{voter}: {reason}" for voter, reason in reasons.items() if reason)
        raise OutcomeUnknown(
            f"the log is listed, but too few voters have stored its rows ({details}); import it again"
        )
    return log


@Route("GET /v1/analytics/logs", "listAnalyticsLogs", Permission.READ, problems=(400, 503), resource="Some")
async def get_logs(call: Call) -> Annotated[list[AnalyticsLog], Envelope("AnalyticsLogs", "logs")]:
    """List the imported event logs by name."""
    call.query()
    logs = await call.call_leader(ListImportedLogs(call.caller.tenant))
    return [AnalyticsLog.of(name, log) for name, log in logs]


@Route(
    "DELETE /v1/analytics/logs/{name}",
    "deleteAnalyticsLog",
    Permission.WRITE,
    problems=UPDATE_PROBLEMS,
    resource="Some",
    row="analytics_logs name",
)
async def delete_log(call: Call) -> None:
    """Delete an imported log and its rows. An offline voter deletes them when it returns."""
    call.query()
    id = await call.call_leader(DeleteImportedLogMutation(call.caller.tenant, _log_name(call)))
    await call.node.service(AnalyticsService).logs.sync_voters(id)


# --- files for external copies ------------------------------------------------------------------------------


class ListedFile(Struct, frozen=True):
    """A Parquet file with rows of one table, tenant and day."""

    name: str
    table: str
    tenant: str
    day: str
    rows: Count
    bytes: Count
    sha256: str


class AnalyticsFiles(Struct, frozen=True):
    """The current files of one voter."""

    cluster_id: str
    tenant: str | None
    files: list[ListedFile]
    freshness: Flattened[Freshness]


@Route(
    "GET /v1/analytics/files",
    "listAnalyticsFiles",
    Permission.READ,
    problems=(*ANALYTICS_PROBLEMS, 404),
    resource="Some",
    is_audited=True,
)
async def get_files(
    call: Call,
    *,
    node: Annotated[str, Doc("The voter whose files are listed. Defaults to any voter.")] = "",
    all_tenants: AllTenants = False,
) -> AnalyticsFiles:
    """List the current Parquet files of one voter. The caller must be allowed to read all workflows."""
    tables = tables_of(call)
    rows = tenant_scope_of(call, all_tenants=all_tenants)
    found = await tables.run_query(ListParts(), rows, at=await _voter(call, node))
    files = [
        from_fields(
            ListedFile, file, name=part.file_name(file.table), tenant=part.tenant, day=day_text(part.day)
        )
        for part in found.value
        for file in part.files
    ]
    freshness = with_other_partitions(call, found.freshness) if all_tenants else found.freshness
    return AnalyticsFiles(tables.node.cluster_id, rows.tenant, files, freshness)


def _not_empty(text: str) -> str:
    if not text:
        raise ValueError("is empty")
    return text


@Route(
    "GET /v1/analytics/files/{name}",
    "getAnalyticsFile",
    Permission.READ,
    {200: ""},
    problems=(*ANALYTICS_PROBLEMS, 404),
    content=_PARQUET,
    resource="Some",
    is_audited=True,
)
async def get_file(
    call: Call,
    *,
    node: Annotated[
        str,
        Parse(_not_empty),
        IfInvalid("is required, because each voter has its own files"),
        Doc("The voter that listed the file."),
    ],
    day: Annotated[
        date,
        Parse(date.fromisoformat),
        IfInvalid("must be the file's date, such as 2026-11-01"),
        Doc("The file's date, as given in the list of files."),
    ],
    all_tenants: AllTenants = False,
) -> AnyReply:
    """Download one of a voter's Parquet files, if it is still current."""
    name = call.parameters["name"]
    rows = tenant_scope_of(call, all_tenants=all_tenants)
    if (found := _FILE_NAME.fullmatch(name)) is None:
        raise NotFound(f"there is no file {name[:100]!r}; `GET /v1/analytics/files` lists them")
    lines = header_lines({"Content-Disposition": f'attachment; filename="{name}"'})
    voter = await _voter(call, node)
    part_file = GetPartFile(found[1], found[2], (day - date(1970, 1, 1)).days)
    return await _stream(call, part_file, rows, _PARQUET, lambda _: lines, voter)


async def _voter(call: Call, voter: str) -> str:
    if voter and voter not in await tables_of(call).voters():
        raise NotFound(f"{voter[:100]!r} is not a voter; `thaiyyal-node cluster members` lists the voters")
    return voter
