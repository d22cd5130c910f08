"""Exports the values of a person, or the audit records of a login.

Values are filtered while they are still encrypted, so other people's values are never decrypted. The rest goes through
the node's `ValueCrypto` in batches, because each call waits until the read is audited.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

from msgspec import json as msgspec_json
from msgspec.structs import replace

from node.api.responses.json_types import render
from node.api.responses.render import time_or_null
from node.api.shared.step_logs import StepLogSource
from node.cluster.rpc.queries import LeaderCaller
from node.features.privacy.subject_requests.document import ByteStream, ExportDocument
from node.features.privacy.subject_requests.execution_values import ExecutionValues, LocatedValue
from node.features.privacy.subject_requests.locations import DataLocation, rows_per_query_max
from node.features.privacy.subject_requests.queries import (
    AuthorizeExport,
    GetLoginRecords,
    GetRowOwnership,
    GetValueByKeyRow,
    LoginRecordPage,
)
from node.features.privacy.subject_requests.reader import (
    DataLocationTotals,
    SubjectDataReader,
    location_view,
    process_value,
)
from node.features.privacy.subject_requests.subject_filter import extract_own_parts, redact_other_people
from node.language import codec
from node.language.values import from_json
from node.values.classified_format import key_scopes_in
from node.values.references import find_references, replace_references, text_element

opened_bytes_max: Final = 1024 * 1024
"""The size at which the pending values are decrypted and written."""
_LOGS_AT_ONCE: Final = 25
_EXPIRED_PLACEHOLDER: Final = text_element("[no longer kept]")


class SubjectExportFilter(NamedTuple):
    """The scope of an export: the data subject, whether to include shared data, and optionally one workflow."""

    digest: bytes
    shared: bool
    workflow_id: str | None


class _Omission(NamedTuple):
    place: str
    name: str


class PersonExport:
    """One export of a person's data. Call `authorize`, and then `stream`."""

    def __init__(self, reader: SubjectDataReader, export_filter: SubjectExportFilter) -> None:
        self._reader = reader
        self._node = reader.node
        self._filter = export_filter
        self._pending: list[dict[str, Any] | LocatedValue | _Omission] = []  # a dict starts an entry
        self._pending_bytes = 0
        self._rows: dict[bytes, bool] = {}  # key row in the current entry -> whether it is exported

    async def authorize(self) -> None:
        """Raise Forbidden or RequestInvalid if any value would be masked for the caller."""
        totals = DataLocationTotals()
        async for locations in self._locations():
            totals.add(locations)
        if totals.classes:
            await self._node.call_leader(AuthorizeExport(sorted(totals.classes), totals.counts["barred"] > 0))

    async def stream(self, document: ExportDocument) -> ByteStream:
        """Yield the bytes of the archive."""
        totals = DataLocationTotals()
        async for locations in self._locations():
            totals.add(locations)
            async for location, piece in self._pieces([each for each in locations if not each.is_hidden]):
                async for part in self._export_value(document, location, piece):
                    yield part
            async for part in self._flush(document):
                yield part
        retention = await self._node.call_leader(
            AuthorizeExport(sorted(totals.classes), totals.counts["barred"] > 0)
        )
        classes = [
            {"name": name, "keep_s": s, "about": about} for name, (s, about) in retention.classes.items()
        ]
        about = {"totals": render(totals.view()), "history_keep_s": retention.history_s, "classes": classes}
        async for part in document.finish(about):
            yield part

    async def _locations(self) -> AsyncIterator[list[DataLocation]]:
        async for locations in self._reader.locations(self._filter.digest):
            yield [
                each
                for each in locations
                if each.is_hidden or self._filter.workflow_id in (None, each.workflow)
            ]

    async def _pieces(
        self, locations: list[DataLocation]
    ) -> AsyncIterator[tuple[DataLocation, LocatedValue]]:
        """Start an entry for each location, and yield its values."""
        executions = [each for each in locations if each.execution]
        for at in range(0, len(executions), _LOGS_AT_ONCE):
            batch = executions[at : at + _LOGS_AT_ONCE]
            logs = await asyncio.gather(*[self._log(each.execution) for each in batch])
            done, is_first = 0, True
            async for execution, is_last in self._reader.execution_values([each.execution for each in batch]):
                if is_first:
                    self._start_entry(batch[done], execution)
                for piece in execution.pieces + (logs[done] if is_last and not execution.is_hidden else []):
                    yield batch[done], piece
                done, is_first = done + is_last, is_last
        for location in locations:
            if location.kept:
                self._start_entry(location, ExecutionValues(""))
                for piece in await self._node.call_leader(GetValueByKeyRow(location.row)):
                    yield location, piece

    def _start_entry(self, location: DataLocation, execution: ExecutionValues) -> None:
        ending = {
            "status": execution.status or None,
            "finished_at": time_or_null(execution.finished_at or None),
        }
        is_shared = location.is_shared or execution.has_unnamed
        self._pending.append(render(location_view(location)) | ending | {"shared": is_shared})
        self._rows = {location.row: self._filter.shared or not is_shared}

    async def _log(self, execution_id: str) -> list[LocatedValue]:
        pieces = []
        for service in self._node.background.values():
            if not isinstance(service, StepLogSource):
                continue
            for line in await service.read(execution_id):
                content = {"text": line.text, "fields": line.fields} if line.fields else line.text
                value = codec.encode(from_json(msgspec_json.decode(msgspec_json.encode(content))))
                pieces.append(LocatedValue("log", line.step, value, line.path, line.time))
            for line in await service.emitted(execution_id):
                pieces.append(
                    LocatedValue("stream", line.step, codec.encode(line.text), line.path, line.time)
                )
        return pieces

    def _export_value(
        self, document: ExportDocument, location: DataLocation, piece: LocatedValue
    ) -> ByteStream:
        return (
            self._export_whole(document, piece)
            if self._rows[location.row]
            else self._export_own_parts(document, piece)
        )

    async def _export_whole(self, document: ExportDocument, piece: LocatedValue) -> ByteStream:
        """Export a whole value. Each payload becomes a separate file, because a value may refer to thousands."""
        names = {}
        for reference in find_references(piece.value):
            names[reference] = _EXPIRED_PLACEHOLDER
            if (stored := await self._reader.payload(reference)) is not None:
                [value] = await self._node.opening.values([await self._without_others(stored)])
                del stored
                names[reference] = await process_value(document.as_file, value)
                async for part in document.flush_files():
                    yield part
        value = await self._without_others(replace_references(piece.value, names.__getitem__))
        async for part in self._enqueue(document, replace(piece, value=value)):
            yield part

    async def _export_own_parts(self, document: ExportDocument, piece: LocatedValue) -> ByteStream:
        """Export only this person's classified parts of a value that is about several people."""
        for reference in [None, *find_references(piece.value)]:
            stored = piece.value if reference is None else await self._reader.payload(reference)
            value = await self._reader.decrypt_at_rest(stored or _EXPIRED_PLACEHOLDER)
            own = await process_value(
                partial(extract_own_parts, rows=await self._exportable_rows(value)), value
            )
            if reference is None and sum(map(len, own)) < len(value):
                self._pending.append(_Omission(piece.place, piece.name))
            for each in own:
                async for part in self._enqueue(document, replace(piece, value=each)):
                    yield part

    async def _without_others(self, stored: bytes) -> bytes:
        value = await self._reader.decrypt_at_rest(stored)
        return await process_value(
            partial(redact_other_people, rows=await self._exportable_rows(value)), value
        )

    async def _exportable_rows(self, value: bytes) -> set[bytes]:
        """Return the key rows in a value whose data may be exported."""
        key_scopes = await process_value(key_scopes_in, value)
        unknown = list({key_scope.row for key_scope in key_scopes if key_scope.row not in self._rows})
        for at in range(0, len(unknown), rows_per_query_max):
            rows = unknown[at : at + rows_per_query_max]
            ownerships = await self._node.call_leader(GetRowOwnership(self._filter.digest, rows))
            for row, ownership in zip(rows, ownerships, strict=True):
                self._rows[row] = ownership == "own" or (ownership == "shared" and self._filter.shared)
            await asyncio.sleep(0)
        return {key_scope.row for key_scope in key_scopes if self._rows[key_scope.row]}

    async def _enqueue(self, document: ExportDocument, piece: LocatedValue) -> ByteStream:
        self._pending.append(piece)
        self._pending_bytes += len(piece.value) + 1000
        if self._pending_bytes >= opened_bytes_max:
            async for part in self._flush(document):
                yield part

    async def _flush(self, document: ExportDocument) -> ByteStream:
        pending, self._pending, self._pending_bytes = self._pending, [], 0
        decrypted = iter(
            await self._node.opening.values(
                [each.value for each in pending if isinstance(each, LocatedValue)]
            )
        )
        for each in pending:
            if isinstance(each, _Omission):
                document.record_omission(*each)
                continue
            if isinstance(each, LocatedValue):
                value = (
                    await process_value(_body_of, next(decrypted))
                    if each.place == "call"
                    else next(decrypted)
                )
                await document.add_value(replace(each, value=value))
            else:
                await document.start_entry(each)
            async for part in document.flush_files():
                yield part
            await asyncio.sleep(0)


def _body_of(stored: bytes) -> bytes:
    """Return the stored body of a change request as parsed JSON, or else as bytes, with any CloudEvents headers."""
    call: Any = codec.decode(stored)
    body, headers = call if isinstance(call, list) else (call, [])
    with suppress(TypeError, ValueError, OverflowError, RecursionError, codec.CodecError):
        body = from_json(msgspec_json.decode(body))
    attributes = {name: text for name, text in headers if name.lower().startswith("ce-")}
    return codec.encode({"headers": attributes, "body": body} if attributes else body)


async def stream_login_export(
    query: GetLoginRecords, logs: list[tuple[LeaderCaller, LoginRecordPage]], document: ExportDocument
) -> ByteStream:
    """Yield the archive with the audit records of a login. `logs` has each partition's leader and its first page."""
    for call_leader, first in logs:
        page = first
        while True:
            for record in page.items:
                await document.add_record(record)
            async for part in document.flush_files():
                yield part
            if not page.below:
                break
            page = await call_leader(replace(query, below=page.below))
    async for part in document.finish({}):
        yield part
