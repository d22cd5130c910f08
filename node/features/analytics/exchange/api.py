"""Routes for /v1/analytics/export, /v1/analytics/logs and /v1/analytics/files."""

from __future__ import annotations

import contextlib
import json
import re
from collections import Counter
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from datetime import date
from pathlib import Path
from typing import Any, Final, TypeVar, get_args

import msgspec

from node.analytics_query import AnalyticsQuery, AnalyticsResult, TenantScope
from node.api.openapi.schema import (
    COUNT,
    CREATE_PROBLEMS,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    UPDATE_PROBLEMS,
    Json,
    object_of,
    query,
    ref,
)
from node.api.requests.uploads import receive_to_file
from node.api.responses.problems import ApiError, invalid_query
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, StreamReply, as_json, header_lines
from node.api.router import Route
from node.api.server import Call, QueryParameters
from node.api.shared.analytics import (
    ANALYTICS_PROBLEMS,
    FRESHNESS_PROPERTIES,
    freshness_object,
    tenant_scope_of,
    withheld_objects,
)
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
from node.feature_levels import ANALYTICS_LEVEL
from node.features.analytics.api_helpers import PERIOD_PARAMETERS, parse_period, tables_of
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
from node.features.analytics.schema import LOG_PREFIX, TABLES
from node.features.analytics.store.parts import day_text
from thaiyyal.api.analytics.files import EXPORT_HEADER

__all__ = ["delete_log", "export", "get_file", "get_files", "get_logs", "put_log"]

A = TypeVar("A")

_PARQUET: Final = "application/vnd.apache.parquet"
_TYPES: Final = {
    "parquet": (_PARQUET, "parquet"),
    "csv": ("text/csv; charset=utf-8", "csv"),
    "xes": ("application/xml", "xes"),
    "ocel": ("application/json", "ocel.json"),
}
_FORMATS_BY_PARAMETER: Final = {"table": ("parquet", "csv"), "tags": ("ocel",), "starts": ("xes",)}
_TABLES: Final = [table.name for table in TABLES]
_FLAG: Final[Json] = {"type": "boolean"}
_ALL_TENANTS: Final = query("all_tenants", _FLAG, "Of all tenants; it needs a role that holds for all.")
_LOG_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,99}", re.ASCII)
_FILE_NAME: Final = re.compile(r"([0-9a-f]{16})\.([a-z]{1,20})\.parquet", re.ASCII)
_WITHHELD_IN_HEADER_MAX: Final = 3
_GAPS_IN_HEADER_MAX: Final = 8  # Proxies accept 4 KiB of headers.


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
                text = f"{count_max} exports, copies and imports are under way at this node (limit: {limit})"
                raise Overloaded(text, limit=limit, retry_after_s=5.0)
        self._counts[tenant] += 1
        try:
            yield
        finally:
            self._counts -= Counter([tenant])


async def _stream(
    call: Call,
    analytics_query: AnalyticsQuery[A],
    rows: TenantScope,
    kind: str,
    headers: Callable[[AnalyticsResult[A]], bytes],
    at: str = "",
) -> AnyReply:
    """Stream the file that a query produces. An error before the file is complete becomes an HTTP status."""

    async def pieces() -> AsyncGenerator[bytes, None]:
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


@Route(
    "GET /v1/analytics/export",
    "exportAnalytics",
    Permission.READ,
    {200: ""},
    parameters=(
        query("workflow", TEXT, "Its executions; without it those of all that the caller may read."),
        query("format", {"enum": list(_TYPES)}, "Without it `parquet`. `ocel` is OCEL 2.0 in JSON."),
        query("table", {"enum": _TABLES}, "Of `parquet` and `csv`; without it `executions`."),
        query("tags", TEXT, "Of `ocel`: the tags whose values are objects, with commas between them."),
        query("starts", _FLAG, "Of `xes`: the start of an attempt is an event of its own."),
        *PERIOD_PARAMETERS,
    ),
    problems=ANALYTICS_PROBLEMS,
    content=", ".join(kind.partition(";")[0] for kind, _ in _TYPES.values()),
    resource="Some",
    is_audited=True,
)
async def export(call: Call) -> AnyReply:
    """Export ended executions as a Parquet, CSV, XES or OCEL 2.0 file.

    The X-Thaiyyal-Export header contains a JSON object with `counts`, `bytes`, `complete_until`, `gaps`, `withheld` and
    `node`.
    """
    analytics_query = _parse_export(call.query())
    kind, extension = _TYPES[analytics_query.format]
    words = [
        analytics_query.workflow or "all",
        *([analytics_query.table] if analytics_query.format in _FORMATS_BY_PARAMETER["table"] else []),
    ]
    name = re.sub(r"[^A-Za-z0-9._-]+", "-", "-".join(words))[:150]

    def headers(response: AnalyticsResult[ExportSummary]) -> bytes:
        about = {"counts": response.value.counts, "bytes": response.value.bytes}
        fresh = freshness_object(response.freshness)
        fresh["withheld"] = withheld_objects(response.freshness.withheld[:_WITHHELD_IN_HEADER_MAX])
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


def _parse_export(values: QueryParameters) -> ExportExecutions:
    form = _one_of(values, "format", get_args(Format))
    for name, forms in _FORMATS_BY_PARAMETER.items():
        if name in values and form not in forms:
            raise invalid_query(name, f"is for the format {' or '.join(forms)}, not for {form}")
    tags = tuple(dict.fromkeys(filter(None, map(str.strip, values.get("tags", "").split(",")))))
    if len(tags) > limits.export_tags_max:
        raise invalid_query("tags", f"names more than {limits.export_tags_max} (limit: export_tags_max)")
    workflow = values.get("workflow") or None
    since, until = parse_period(values, workflow=workflow or "")
    return ExportExecutions(
        form, workflow, since, until, _one_of(values, "table", _TABLES), tags, values.flag("starts")
    )


def _one_of(values: QueryParameters, name: str, known: Sequence[str]) -> Any:
    value = values.get(name, known[0])
    if value not in known:
        raise invalid_query(name, f"must be one of {', '.join(known)}, got {value[:50]!r}")
    return value


# --- imported logs ---------------------------------------------------------------------------------------


@Route(
    "PUT /v1/analytics/logs/{name}",
    "putAnalyticsLog",
    Permission.WRITE,
    {200: "AnalyticsLog"},
    any_body=True,
    parameters=(query("replace", _FLAG, "In the place of another log of this name."),),
    problems=CREATE_PROBLEMS,
    resource="Some",
    row="analytics_logs name",
)
async def put_log(call: Call) -> AnyReply:
    """Import an XES event log, optionally gzip-compressed, as the workflow `log/NAME`.

    The response is sent once at least a majority of the voters have the log. It is safe to send the same file again.
    """
    replaces, name, tables = call.query().flag("replace"), _log_name(call), tables_of(call)
    call.check_level(ANALYTICS_LEVEL, "imported logs")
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
                        call, PutImportedLogMutation(name, converted, tables.node.node_id, replaces)
                    )
    return Reply(as_json(_log_object(name, log)))


def _log_name(call: Call) -> str:
    name = call.parameters["name"]
    if not _LOG_NAME.fullmatch(name):
        text = "a log's name has up to 100 letters, digits, dots, dashes and underscores, and begins with a letter"
        raise RequestInvalid(f"{text} or a digit; got {name[:120]!r}", status=400)
    return name


async def _receive(call: Call, path: Path) -> None:
    if call.request.headers.get("Content-Type", "").lower().startswith("multipart/"):
        what_to_do = "Send the file itself: with curl, -T FILE in the place of -F."
        raise ApiError("unsupported_media_type", "the body is a form", what_to_do=what_to_do)
    text = f"the log has more than {limits.upload_bytes_max} bytes (limit: upload_bytes_max); pack it by gzip"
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
            f"the log is listed, but too few voters have its rows ({details}); import it again"
        )
    return log


@Route(
    "GET /v1/analytics/logs",
    "listAnalyticsLogs",
    Permission.READ,
    {200: "AnalyticsLogs"},
    problems=(400, 503),
    resource="Some",
)
async def get_logs(call: Call) -> AnyReply:
    """List the imported event logs by name."""
    call.query()
    call.check_level(ANALYTICS_LEVEL, "imported logs")
    logs = await call.call_leader(ListImportedLogs(call.caller.tenant))
    return Reply(as_json({"logs": [_log_object(name, log) for name, log in logs]}))


@Route(
    "DELETE /v1/analytics/logs/{name}",
    "deleteAnalyticsLog",
    Permission.WRITE,
    {204: None},
    problems=UPDATE_PROBLEMS,
    resource="Some",
    row="analytics_logs name",
)
async def delete_log(call: Call) -> AnyReply:
    """Delete an imported log and its rows. An offline voter deletes them when it returns."""
    call.query()
    id = await call.call_leader(DeleteImportedLogMutation(call.caller.tenant, _log_name(call)))
    await call.node.service(AnalyticsService).logs.sync_voters(id)
    return Reply(b"", status=204, content_type="")


def _log_object(name: str, log: ImportedLog) -> dict[str, Any]:
    part, notes = log.converted.part, log.converted.notes
    return {
        "name": name,
        "workflow": LOG_PREFIX + name,
        "cases": part.executions,
        "events": log.converted.events,
        "bytes": part.bytes,
        "since": time_text(part.since),
        "until": time_text(part.until),
        "by": log.by,
        "imported_at": time_text(log.at),
        "notes": [
            {"what": what, "count": count, "text": NOTES.get(what, what)} for what, count in notes.items()
        ],
    }


# --- files for external copies ------------------------------------------------------------------------------


@Route(
    "GET /v1/analytics/files",
    "listAnalyticsFiles",
    Permission.READ,
    {200: "AnalyticsFiles"},
    parameters=(query("node", TEXT, "The voter whose files are wanted; without it any."), _ALL_TENANTS),
    problems=(*ANALYTICS_PROBLEMS, 404),
    resource="Some",
    is_audited=True,
)
async def get_files(call: Call) -> AnyReply:
    """List the current Parquet files of one voter. The caller must be allowed to read all workflows."""
    values, tables = call.query(), tables_of(call)
    rows = tenant_scope_of(call, all_tenants=values.flag("all_tenants"))
    found = await tables.run_query(ListParts(), rows, at=await _voter(call, values))
    files = [
        {
            "name": part.file_name(file.table),
            "table": file.table,
            "tenant": part.tenant,
            "day": day_text(part.day),
            "rows": file.rows,
            "bytes": file.bytes,
            "sha256": file.sha256,
        }
        for part in found.value
        for file in part.files
    ]
    about = {"cluster_id": tables.node.cluster_id, "tenant": rows.tenant}
    return Reply(as_json({**about, "files": files, **freshness_object(found.freshness)}))


@Route(
    "GET /v1/analytics/files/{name}",
    "getAnalyticsFile",
    Permission.READ,
    {200: ""},
    parameters=(
        {**query("node", TEXT, "The voter that has listed it."), "required": True},
        {**query("day", TEXT, "As it was listed."), "required": True},
        _ALL_TENANTS,
    ),
    problems=(*ANALYTICS_PROBLEMS, 404),
    content=_PARQUET,
    resource="Some",
    is_audited=True,
)
async def get_file(call: Call) -> AnyReply:
    """Download one of a voter's Parquet files, if it is still current."""
    values, name = call.query(), call.parameters["name"]
    rows = tenant_scope_of(call, all_tenants=values.flag("all_tenants"))
    if not values.get("node"):
        raise invalid_query("node", "is needed: each voter has files of its own")
    try:
        day = (date.fromisoformat(values.get("day", "")) - date(1970, 1, 1)).days
    except ValueError:
        raise invalid_query("day", "must be the file's day, as 2026-11-01") from None
    if (found := _FILE_NAME.fullmatch(name)) is None:
        raise NotFound(f"there is no file {name[:100]!r}; `GET /v1/analytics/files` lists them")
    lines = header_lines({"Content-Disposition": f'attachment; filename="{name}"'})
    voter = await _voter(call, values)
    return await _stream(call, GetPartFile(found[1], found[2], day), rows, _PARQUET, lambda _: lines, voter)


async def _voter(call: Call, values: QueryParameters) -> str:
    voter = values.get("node", "")
    if voter and voter not in await tables_of(call).voters():
        raise NotFound(f"{voter[:100]!r} is no voter; `thaiyyal-node members` shows them")
    return voter


_LOG: Final = object_of(
    {
        "name": TEXT,
        "workflow": {**TEXT, "description": "What the tables call it."},
        "cases": COUNT,
        "events": COUNT,
        "bytes": COUNT,
        "since": {**TIME, "description": "The first end of a case."},
        "until": {**TIME, "description": "The last."},
        "by": TEXT,
        "imported_at": TIME,
        "notes": {"type": "array", "items": object_of({"what": TEXT, "count": COUNT, "text": TEXT})},
    }
)
_FILE: Final = object_of(
    {"name": TEXT, "table": TEXT, "tenant": TEXT, "day": TEXT, "rows": COUNT, "bytes": COUNT, "sha256": TEXT}
)
SCHEMAS: Final[dict[str, Json]] = {
    "AnalyticsLog": _LOG,
    "AnalyticsLogs": object_of({"logs": {"type": "array", "items": ref("AnalyticsLog")}}),
    "AnalyticsFiles": object_of(
        {
            "cluster_id": TEXT,
            "tenant": TEXT_OR_NULL,
            "files": {"type": "array", "items": _FILE},
            **FRESHNESS_PROPERTIES,
        }
    ),
}
