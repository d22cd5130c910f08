"""The values that a question shows, read from the payload store where they are big, and the files in them."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator
from typing import Final
from urllib.parse import quote

from msgspec.structs import replace

from node.api.replies import StreamReply, header_lines
from node.api.server import Call
from node.api.transfers import Transfers
from node.caller import acting_as, current_caller
from node.coordinator.leader.asking import QuestionView
from node.errors import NotFound
from node.features.links.shown import Shown, picture_type, size_text
from node.values.names import has_names, with_names
from node.values.references import CHUNK_BYTES, PAYLOAD_BYTES_MAX
from node.values.sealed import from_store
from workflow import codec
from workflow.values import Bytes, Value

read_bytes_max: Final = 2 * PAYLOAD_BYTES_MAX
"""Out of the store for one request. Of what is beyond the page has the size alone."""
_PLACE: Final = re.compile(r"([0-9]{1,3})\.([0-9]{1,3})", re.ASCII)


async def opened(call: Call, values: list[bytes]) -> list[bytes]:
    """Of what the question shows: a link opens this, with a record, and gets masks for all else."""
    caller = current_caller()
    assert caller is not None, "it acts by the link"
    with acting_as(replace(caller, wants_masks=False)):
        return await call.node.opening.values(values)


class Reader:
    """For one request."""

    def __init__(self, call: Call, view: QuestionView) -> None:
        self._call, self._view = call, view
        self._left = read_bytes_max

    async def shown(self, place: int) -> Shown:
        """One of its values."""
        return Shown(place, self._view.names[place], await self.value(self._view.values[place]))

    async def value(self, encoded: bytes) -> Value:
        """With what it only names; what somebody has written to look like a name stays as it is. Raises
        Overloaded, Unavailable."""
        [encoded] = await opened(self._call, [with_names(encoded)])
        value = await self._call.server.decode(len(encoded), lambda: codec.decode(encoded))
        return await self._filled(value) if has_names(encoded) else value

    async def _filled(self, value: Value) -> Value:
        if isinstance(value, list):
            return [await self._filled(item) for item in value]
        if not isinstance(value, dict):
            return value
        if value.keys() == {"$payload", "bytes"} and value["$payload"] in self._view.payloads:
            return await self._stored(bytes.fromhex(value["$payload"]))
        return {name: await self._filled(item) for name, item in value.items()}

    async def _stored(self, name: bytes) -> Value:
        node, tenant = self._call.node, self._view.tenant
        try:
            found = (await node.payloads.look(name, tenant)).view.size
            if found > self._left:
                return f"({size_text(found)}: too much to be shown here)"
            self._left -= found
            async with self._call.server.own(Transfers).converting:
                data = b"".join([piece async for piece in node.payloads.read(name, tenant)])
                (encoded,) = await opened(self._call, [from_store(data)])
                return await asyncio.to_thread(codec.decode, encoded)
        except NotFound:
            return "(this is not kept any more)"


async def file_reply(call: Call, view: QuestionView, place: str) -> StreamReply:
    """`place`: as `Shown` has it in addresses. Raises NotFound."""
    found = _PLACE.fullmatch(place)
    is_value = found is not None and int(found[1]) < len(view.values)
    files = (await Reader(call, view).shown(int(found[1]))).files if found and is_value else []
    if found is None or int(found[2]) >= len(files):
        raise NotFound("the question has no such file")
    file = files[int(found[2])]
    # An <img> shows it all the same. It is never a page: whoever made the file would speak for this server.
    way = f"attachment; filename*=UTF-8''{quote(file.name or 'file', safe='', errors='replace')}"
    headers = {"Content-Disposition": way, "Content-Security-Policy": "sandbox; default-src 'none'"}
    pieces = _pieces(call.server.own(Transfers), file)
    await anext(pieces)  # too many at once are told so by a status
    kind = picture_type(file) or "application/octet-stream"
    return StreamReply(pieces, content_type=kind, headers=header_lines(headers))


async def _pieces(transfers: Transfers, file: Bytes) -> AsyncIterator[bytes]:
    """The first one is empty."""
    with transfers.downloads.taken():
        yield b""
        for at in range(0, len(file.data), CHUNK_BYTES // 4):
            yield file.data[at : at + CHUNK_BYTES // 4]
