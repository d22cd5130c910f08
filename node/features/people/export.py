"""What is handed out: a person's values, or a login's records of the audit log.

Values are sifted while they are still sealed, so those of other people are never opened. The rest goes through the
node's `Opening`, many at a time: each such call waits for the record of the read.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

from msgspec import json as msgspec_json
from msgspec.structs import replace

from node.api.render import time_or_null
from node.api.step_lines import KeepsLines
from node.features.people.document import Document, Parts
from node.features.people.holdings import Holding, Piece
from node.features.people.questions import GetOfRow, GetRecords, GetWhose, MayExport, Records
from node.features.people.reading import Reading, Totals, trace_object, worked
from node.features.people.sifting import parts_under, without_others
from node.features.people.traces import Trace, rows_at_once_max
from node.values.marked import locks_in
from node.values.references import find, replaced, text_element
from workflow import codec
from workflow.values import from_json

opened_bytes_max: Final = 1024 * 1024
"""Then what waits is opened and written."""
_LOGS_AT_ONCE: Final = 25
_GONE: Final = text_element("[no longer kept]")


class Wanted(NamedTuple):
    """Whose data; also what is about others too; only of one workflow."""

    digest: bytes
    shared: bool
    workflow_id: str | None


class _LeftOut(NamedTuple):
    place: str
    name: str


class PersonExport:
    """One export: `check`, and then `parts`."""

    def __init__(self, reading: Reading, wanted: Wanted) -> None:
        self._reading = reading
        self._node = reading.node
        self._wanted = wanted
        self._waiting: list[dict[str, Any] | Piece | _LeftOut] = []  # an object begins an entry
        self._waiting_bytes = 0
        self._rows: dict[bytes, bool] = {}  # met in the present entry -> whether its values are handed out

    async def check(self) -> None:
        """Raises Forbidden and RequestInvalid where the caller would get masks."""
        totals = Totals()
        async for traces in self._traces():
            totals.add(traces)
        if totals.classes:
            await self._node.ask(MayExport(sorted(totals.classes), totals.counts["barred"] > 0))

    async def parts(self, document: Document) -> Parts:
        """The bytes of the archive."""
        totals = Totals()
        async for traces in self._traces():
            totals.add(traces)
            async for trace, piece in self._pieces([each for each in traces if not each.is_hidden]):
                async for part in self._take(document, trace, piece):
                    yield part
            async for part in self._write(document):
                yield part
        keeping = await self._node.ask(MayExport(sorted(totals.classes), totals.counts["barred"] > 0))
        classes = [
            {"name": name, "keep_s": s, "about": about} for name, (s, about) in keeping.classes.items()
        ]
        about = {"totals": totals.as_object(), "history_keep_s": keeping.history_s, "classes": classes}
        async for part in document.end(about):
            yield part

    async def _traces(self) -> AsyncIterator[list[Trace]]:
        async for traces in self._reading.traces(self._wanted.digest):
            yield [
                each for each in traces if each.is_hidden or self._wanted.workflow_id in (None, each.workflow)
            ]

    async def _pieces(self, traces: list[Trace]) -> AsyncIterator[tuple[Trace, Piece]]:
        """Begins an entry for each trace, and gives its pieces."""
        executions = [each for each in traces if each.execution]
        for at in range(0, len(executions), _LOGS_AT_ONCE):
            some = executions[at : at + _LOGS_AT_ONCE]
            logs = await asyncio.gather(*[self._log(each.execution) for each in some])
            done, is_first = 0, True
            async for holding, is_last in self._reading.holdings([each.execution for each in some]):
                if is_first:
                    self._begin(some[done], holding)
                for piece in holding.pieces + (logs[done] if is_last and not holding.is_hidden else []):
                    yield some[done], piece
                done, is_first = done + is_last, is_last
        for trace in traces:
            if trace.kept:
                self._begin(trace, Holding(""))
                for piece in await self._node.ask(GetOfRow(trace.row)):
                    yield trace, piece

    def _begin(self, trace: Trace, holding: Holding) -> None:
        ending = {"status": holding.status or None, "finished_at": time_or_null(holding.finished_at or None)}
        is_shared = trace.is_shared or holding.has_unnamed
        self._waiting.append(trace_object(trace) | ending | {"shared": is_shared})
        self._rows = {trace.row: self._wanted.shared or not is_shared}

    async def _log(self, execution_id: str) -> list[Piece]:
        pieces = []
        for part in self._node.background.values():
            for line in await part.read(execution_id) if isinstance(part, KeepsLines) else ():
                said = {"text": line.text, "fields": line.fields} if line.fields else line.text
                value = codec.encode(from_json(msgspec_json.decode(msgspec_json.encode(said))))
                pieces.append(Piece("log", line.step, value, line.path, line.time))
        return pieces

    def _take(self, document: Document, trace: Trace, piece: Piece) -> Parts:
        return self._take_whole(document, piece) if self._rows[trace.row] else self._take_own(document, piece)

    async def _take_whole(self, document: Document, piece: Piece) -> Parts:
        """Each payload becomes a file by itself: a value may name thousands."""
        names = {}
        for reference in find(piece.value):
            names[reference] = _GONE
            if (stored := await self._reading.payload(reference)) is not None:
                [value] = await self._node.opening.values([await self._without_others(stored)])
                del stored
                names[reference] = await worked(document.as_file, value)
                async for part in document.files():
                    yield part
        value = await self._without_others(replaced(piece.value, names.__getitem__))
        async for part in self._put(document, replace(piece, value=value)):
            yield part

    async def _take_own(self, document: Document, piece: Piece) -> Parts:
        """Of what is about several people: only what is marked as this one's."""
        for reference in [None, *find(piece.value)]:
            stored = piece.value if reference is None else await self._reading.payload(reference)
            value = await self._reading.unsealed(stored or _GONE)
            own = await worked(partial(parts_under, rows=await self._rows_in(value)), value)
            if reference is None and sum(map(len, own)) < len(value):
                self._waiting.append(_LeftOut(piece.place, piece.name))
            for each in own:
                async for part in self._put(document, replace(piece, value=each)):
                    yield part

    async def _without_others(self, stored: bytes) -> bytes:
        value = await self._reading.unsealed(stored)
        return await worked(partial(without_others, rows=await self._rows_in(value)), value)

    async def _rows_in(self, value: bytes) -> set[bytes]:
        """Those whose values are handed out."""
        locks = await worked(locks_in, value)
        unknown = list({lock.row for lock in locks if lock.row not in self._rows})
        for at in range(0, len(unknown), rows_at_once_max):
            rows = unknown[at : at + rows_at_once_max]
            answers = await self._node.ask(GetWhose(self._wanted.digest, rows))
            for row, whose in zip(rows, answers, strict=True):
                self._rows[row] = whose == "own" or (whose == "shared" and self._wanted.shared)
            await asyncio.sleep(0)
        return {lock.row for lock in locks if self._rows[lock.row]}

    async def _put(self, document: Document, piece: Piece) -> Parts:
        self._waiting.append(piece)
        self._waiting_bytes += len(piece.value) + 1000
        if self._waiting_bytes >= opened_bytes_max:
            async for part in self._write(document):
                yield part

    async def _write(self, document: Document) -> Parts:
        waiting, self._waiting, self._waiting_bytes = self._waiting, [], 0
        opened = iter(
            await self._node.opening.values([each.value for each in waiting if isinstance(each, Piece)])
        )
        for each in waiting:
            if isinstance(each, _LeftOut):
                document.leave_out(*each)
                continue
            if isinstance(each, Piece):
                value = await worked(_body_of, next(opened)) if each.place == "call" else next(opened)
                await document.add_value(replace(each, value=value))
            else:
                await document.begin_entry(each)
            async for part in document.files():
                yield part
            await asyncio.sleep(0)


def _body_of(kept: bytes) -> bytes:
    """Of a call as it is kept: its JSON as a value, else its bytes; with the headers of an event's attributes."""
    call: Any = codec.decode(kept)
    body, headers = call if isinstance(call, list) else (call, [])
    with suppress(TypeError, ValueError, OverflowError, RecursionError, codec.CodecError):
        body = from_json(msgspec_json.decode(body))
    attributes = {name: text for name, text in headers if name.lower().startswith("ce-")}
    return codec.encode({"headers": attributes, "body": body} if attributes else body)


async def login_parts(reading: Reading, question: GetRecords, page: Records, document: Document) -> Parts:
    """The bytes of the archive of a login; `page` is the answer to the question."""
    while True:
        for record in page.items:
            await document.add_record(record)
        async for part in document.files():
            yield part
        if not page.below:
            break
        page = await reading.node.ask(replace(question, below=page.below))
    async for part in document.end({}):
        yield part
