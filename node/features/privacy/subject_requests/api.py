"""Routes under /v1/data that find and export a person's data, list its readers, and detect unclassified PII.

All use POST, so that a data subject never appears in a URL, and therefore not in an access log.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from typing import Annotated, Any, Final

from msgspec import Meta, Struct
from msgspec.structs import asdict, replace

from node.api.call import Call
from node.api.requests.bodies import ShortText, reader_of
from node.api.responses.problems import ApiError, invalid_value, problem_object
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, StreamReply, as_json
from node.api.router import Route
from node.authorization.caller import ANY_EPOCH, acting_as
from node.authorization.evaluator import TENANT
from node.authorization.permissions import Permission, permits
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.cluster.rpc.queries import LeaderCaller
from node.errors import OutsideRegion, Overloaded, ThaiyyalError
from node.features.privacy.protection.state import ClassifiedDataRead
from node.features.privacy.subject_requests import unclassified
from node.features.privacy.subject_requests.archive import ExportArchive
from node.features.privacy.subject_requests.document import ByteStream, ExportDocument
from node.features.privacy.subject_requests.export import (
    PersonExport,
    SubjectExportFilter,
    stream_login_export,
)
from node.features.privacy.subject_requests.pii_patterns import subject_matcher
from node.features.privacy.subject_requests.queries import (
    DataLocationPage,
    GetDataReads,
    GetLoginRecords,
    reads_max,
)
from node.features.privacy.subject_requests.reader import (
    DataLocationTotals,
    SubjectDataReader,
    location_identity,
    location_view,
)
from node.features.privacy.subject_requests.responses import (
    DataChecked,
    PersonFound,
    PersonRead,
    PersonReads,
    PersonSearched,
)
from node.schema.json_fields import from_fields
from node.values.data_subjects import SubjectInvalid
from thaiyyal.api.privacy.subject_requests import EXPORT_STOPPED_MARKER

log = logging.getLogger(__name__)

TAG: Final = "data subject requests"
TAG_ABOUT: Final = "Data subject requests: find a person's data, see who has read it, and export it"

scans_max: Final = 4
"""The maximum number of concurrent exports, searches and checks on a node.

Each can hold several copies of a payload in memory.
"""
_ERROR_FLUSH_S: Final = 0.5
"""The time that a client gets to read an error. Clients discard unread data when the connection is reset."""
_READ_ROWS: Final = 100
_PROBLEMS: Final = (400, 408, 409, 413, 415, 429, 503)

Subject = Annotated[str, Meta(description="An email address, a number or another identifier of the person.")]
RowCursor = Annotated[str, Meta(pattern=r"^[0-9a-f]{42}$(?!\n)")]


class FindPersonBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The person to find, for `POST /v1/data/find`. A page has about `limit` items."""

    subject: Subject
    limit: Annotated[int, Meta(ge=1, le=500)] = 100
    cursor: RowCursor | None = None


class PersonReadsBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The person whose data reads to list, for `POST /v1/data/reads`."""

    subject: Subject
    cursor: RowCursor | None = None


class SearchPersonBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The person to search for, for `POST /v1/data/search`."""

    subject: Subject
    cursor: Annotated[str, Meta(max_length=2000)] | None = None


class ExportPersonBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The data to export, for `POST /v1/data/export`: that of a `subject`, or the audit records of a `login`.

    `shared` includes values that are about other people too. `workflow_id` limits the export to one workflow; ""
    selects key-value entries and workflows without an id.
    """

    subject: Subject | None = None
    login: Annotated[str, Meta(min_length=1, max_length=400)] | None = None
    shared: bool = False
    workflow_id: Annotated[str, Meta(max_length=300)] | None = None


class CheckDataBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Options for `POST /v1/data/check`. `sample` is the number of recent executions to check per workflow."""

    workflow_id: ShortText | None = None
    sample: Annotated[int, Meta(ge=1, le=500)] = 50


def _lookup_route(path: str, name: str) -> Route:
    """Declare a route that returns no values, and therefore never needs four-eyes approval."""
    return Route(
        f"POST /v1/data/{path}",
        name,
        Permission.DATA,
        problems=_PROBLEMS,
        is_dry_run=True,
        is_audited=True,
    )


@_lookup_route("find", "findPerson")
async def find(call: Call, body: FindPersonBody) -> PersonFound:
    """List the executions and key-value entries that have classified data about a data subject, oldest first.

    The first page includes the totals. An execution whose sub-workflows span several pages may appear on each of them.
    """
    reader = await _create_reader(call)
    digest = reader.digest(body.subject)
    page = await reader.page(digest, bytes.fromhex(body.cursor or ""), body.limit)
    items = [location_view(each) for each in page.items if not each.is_hidden]
    found = PersonFound(items=items, cursor=_next_cursor(page))
    if body.cursor is not None:
        return found
    totals = DataLocationTotals()
    async for locations in reader.locations(digest, page):
        totals.add(locations)
    return replace(found, totals=totals.view(), fingerprint=_fingerprint(digest))


def _next_cursor(page: DataLocationPage) -> str | None:
    return None if page.after is None else page.after.hex()


@_lookup_route("reads", "listPersonReads")
async def reads(call: Call, body: PersonReadsBody) -> PersonReads:
    """List who has read a data subject's data. A page can be empty, so continue while there is a cursor."""
    reader = await _create_reader(call)
    page = await reader.page(reader.digest(body.subject), bytes.fromhex(body.cursor or ""), _READ_ROWS)
    locations = [each for each in page.items if not each.is_hidden]
    found: list[list[ClassifiedDataRead]] = []
    while len(found) < len(locations):
        more = await call.call_leader(GetDataReads([each.row for each in locations[len(found) :]]))
        found += more
    items = [
        from_fields(PersonRead, read, location=location_identity(location))
        for location, each in zip(locations, found, strict=True)
        for read in each[:reads_max]
    ]
    hidden, cut = len(page.items) - len(locations), sum(len(each) > reads_max for each in found)
    return PersonReads(reads=items, hidden=hidden, cut=cut, cursor=_next_cursor(page))


@_lookup_route("search", "searchPerson")
async def search(call: Call, body: SearchPersonBody) -> PersonSearched:
    """Search unclassified values for a data subject. Each page covers a part of them, so continue while there is
    a cursor.
    """
    try:
        contains_subject = subject_matcher(body.subject)
    except SubjectInvalid as error:
        raise invalid_value("subject", str(error)) from None
    with call.server.singleton(_ScanLimiter).slot():
        return await unclassified.search_for_subject(
            await _create_reader(call), contains_subject, body.cursor
        )


@_lookup_route("check", "checkData")
async def check(call: Call, body: CheckDataBody) -> DataChecked:
    """Find recent unclassified values that look like email addresses, bank accounts, card numbers or national ids."""
    with call.server.singleton(_ScanLimiter).slot():
        return await unclassified.detect_pii(await _create_reader(call), body.workflow_id, body.sample)


async def _body_for_approval(call: Call, body: bytes) -> bytes:
    """Return the request as approvers see it: the person's fingerprint, the scope of the export, and the reason."""
    fields, reader = reader_of(ExportPersonBody).decode(body), await _create_reader(call)
    await _prepare_export(call, reader, fields)
    summary = asdict(fields) | {"why": call.caller.reason or None}
    if fields.subject is not None:
        summary["subject"] = _fingerprint(reader.digest(fields.subject))
    return as_json({name: each for name, each in summary.items() if each is not None})


@Route(
    "POST /v1/data/export",
    "exportPerson",
    Permission.DATA,
    {200: ""},
    problems=_PROBLEMS,
    content="application/zip",
    is_secret=True,
    has_secret_body=True,
    redact_body=_body_for_approval,
    is_audited=True,
)
async def export(call: Call, body: ExportPersonBody) -> AnyReply:
    """Export a data subject's data as a ZIP file with index.html, data.json, schema.json, files and large values.

    If the export fails midway, the download is aborted and the ZIP has no central directory.
    """
    reader = await _create_reader(call)
    head, write = await _prepare_export(call, reader, body)
    parts = _stream(call, {"made_at": time_text(time.time())} | head, write)
    await anext(parts)
    headers = b'Content-Disposition: attachment; filename="export.zip"\r\n'
    reply = StreamReply(parts, content_type="application/zip", headers=headers)
    # The server sets these limits only for calls without an approval. `ValueCrypto` still authorizes each value.
    if call.caller.change_request:
        stall_s = call.node.settings.stall_timeout_s
        reply.set_limits(lambda: asyncio.sleep(0, result=True), every_s=stall_s, stall_timeout_s=stall_s)
    return reply


async def _prepare_export(
    call: Call, reader: SubjectDataReader, fields: ExportPersonBody
) -> tuple[dict[str, Any], Callable[[ExportDocument], ByteStream]]:
    """Validate and authorize an export. Return its header, and the function that writes it."""
    if fields.subject is not None and fields.login is None:
        export_filter = SubjectExportFilter(reader.digest(fields.subject), fields.shared, fields.workflow_id)
        if subject_matcher(fields.subject)(call.caller.reason):
            text = "the reason is stored permanently, so it must not identify the person; use a date or a case number"
            raise ApiError("invalid_value", text)
        person = PersonExport(reader, export_filter)
        await person.authorize()
        return {"subject": fields.subject, "workflow_id": fields.workflow_id}, person.stream
    if fields.login is None or fields != ExportPersonBody(login=fields.login):
        raise invalid_value("subject", "specify either a subject, or a login with no other fields")
    await call.check(Permission.AUDIT, TENANT)
    is_everywhere = call.caller.everywhere and permits(call.caller, Permission.AUDIT)
    query = GetLoginRecords(fields.login, None if is_everywhere else call.caller.tenant)
    leaders, omitted = await _other_leaders(call) if is_everywhere else ([], [])
    logs = [(each, await each(query)) for each in (call.call_leader, *leaders)]
    return {"login": fields.login, "omitted_partitions": omitted}, partial(stream_login_export, query, logs)


async def _other_leaders(call: Call) -> tuple[list[LeaderCaller], list[str]]:
    """Return the leaders of the other partitions, and the names of those whose records must not reach this node."""
    leaders, omitted = list[LeaderCaller](), list[str]()

    async def call_without_epoch(call_leader: LeaderCaller, query: Any) -> Any:
        with acting_as(replace(call.caller, epoch=ANY_EPOCH, change_request=0)):
            return await call_leader(query)

    for name in (DEFAULT_PARTITION, *call.node.partitions.directory.partitions):
        if name != call.node.partition.name:
            try:
                server = await call.server.routing.server_of(name)
            except OutsideRegion:
                omitted.append(name)
            else:
                leaders.append(partial(call_without_epoch, server.node.call_leader))
    return leaders, omitted


def _fingerprint(digest: bytes) -> str:
    """Return the fingerprint of a digest, which matches that in an erasure of the same person."""
    return f"fingerprint:{digest.hex()}"


async def _stream(
    call: Call, head: dict[str, Any], write: Callable[[ExportDocument], ByteStream]
) -> AsyncIterator[bytes]:
    """Yield the archive. The first chunk is empty, so that errors before it can still set the HTTP status."""
    caller = replace(call.caller, wants_masks=False, change_request=0)  # this response is never stored
    with (
        call.server.singleton(_ScanLimiter).slot(),
        closing(ExportArchive(call.node.payloads.spool)) as archive,
    ):
        yield b""
        parts = write(ExportDocument(archive, head))
        try:
            while True:
                with acting_as(caller):
                    part = await anext(parts, None)
                if part is None:
                    return
                if part:
                    yield part
        except ThaiyyalError as error:
            log.warning(
                "an export was stopped", extra={"event": "people.export_stopped", "error": error.message}
            )
            yield EXPORT_STOPPED_MARKER + as_json(problem_object(error))
            await asyncio.sleep(_ERROR_FLUSH_S)
            raise ConnectionResetError("the export was stopped") from error


async def _create_reader(call: Call) -> SubjectDataReader:
    call.query()
    return await SubjectDataReader.of(call.node, call.caller.tenant)


class _ScanLimiter:
    """Limits the number of exports, searches and checks that run at once."""

    def __init__(self) -> None:
        self._count = 0

    @contextmanager
    def slot(self) -> Iterator[None]:
        if self._count >= scans_max:
            text = (
                f"{scans_max} exports, searches or scans are already running on this node (limit: scans_max)"
            )
            raise Overloaded(text, limit="scans_max", retry_after_s=5.0)
        self._count += 1
        try:
            yield
        finally:
            self._count -= 1
