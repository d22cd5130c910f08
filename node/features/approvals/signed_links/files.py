"""The values that a question shows, read from the payload store where they are big, and the files in them."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator
from typing import Final
from urllib.parse import quote

from msgspec.structs import replace

from node.api.responses.replies import StreamReply, header_lines
from node.api.server import Call
from node.api.shared.payload_transfers import PayloadTransferLimits
from node.caller import acting_as, current_caller
from node.coordinator.leader.operations.approvals import ApprovalRequestView
from node.errors import NotFound
from node.features.approvals.signed_links.value_html import RenderedValue, image_type, size_text
from node.language import codec
from node.language.values import Bytes, Value
from node.values.encrypted_format import from_store
from node.values.json_references import has_json_references, with_json_references
from node.values.references import CHUNK_BYTES, PAYLOAD_BYTES_MAX

read_bytes_max: Final = 2 * PAYLOAD_BYTES_MAX
"""Out of the store for one request. Of what is beyond the page has the size alone."""
_FILE_POSITION: Final = re.compile(r"([0-9]{1,3})\.([0-9]{1,3})", re.ASCII)


async def decrypt_shown_values(call: Call, values: list[bytes]) -> list[bytes]:
    """Of what the question shows: a link opens this, with a record, and gets masks for all else."""
    caller = current_caller()
    assert caller is not None, "it acts by the link"
    with acting_as(replace(caller, wants_masks=False)):
        return await call.node.opening.values(values)


class ApprovalValueReader:
    """For one request."""

    def __init__(self, call: Call, view: ApprovalRequestView) -> None:
        self._call, self._view = call, view
        self._bytes_left = read_bytes_max

    async def render(self, place: int) -> RenderedValue:
        """One of its values."""
        return RenderedValue(place, self._view.names[place], await self.value(self._view.values[place]))

    async def value(self, encoded: bytes) -> Value:
        """With what it only names; what somebody has written to look like a name stays as it is. Raises
        Overloaded, Unavailable."""
        [encoded] = await decrypt_shown_values(self._call, [with_json_references(encoded)])
        value = await self._call.server.decode(len(encoded), lambda: codec.decode(encoded))
        return await self._resolve_references(value) if has_json_references(encoded) else value

    async def _resolve_references(self, value: Value) -> Value:
        if isinstance(value, list):
            return [await self._resolve_references(item) for item in value]
        if not isinstance(value, dict):
            return value
        if value.keys() == {"$payload", "bytes"} and value["$payload"] in self._view.payloads:
            return await self._read_payload(bytes.fromhex(value["$payload"]))
        return {name: await self._resolve_references(item) for name, item in value.items()}

    async def _read_payload(self, name: bytes) -> Value:
        node, tenant = self._call.node, self._view.tenant
        try:
            found = (await node.payloads.look(name, tenant)).view.size
            if found > self._bytes_left:
                return f"({size_text(found)}: too much to be shown here)"
            self._bytes_left -= found
            async with self._call.server.singleton(PayloadTransferLimits).converting:
                data = b"".join([piece async for piece in node.payloads.read(name, tenant)])
                (encoded,) = await decrypt_shown_values(self._call, [from_store(data)])
                return await asyncio.to_thread(codec.decode, encoded)
        except NotFound:
            return "(this is not kept any more)"


async def file_reply(call: Call, view: ApprovalRequestView, place: str) -> StreamReply:
    """`place`: as `Shown` has it in addresses. Raises NotFound."""
    found = _FILE_POSITION.fullmatch(place)
    is_value = found is not None and int(found[1]) < len(view.values)
    files = (await ApprovalValueReader(call, view).render(int(found[1]))).files if found and is_value else []
    if found is None or int(found[2]) >= len(files):
        raise NotFound("the question has no such file")
    file = files[int(found[2])]
    # An <img> shows it all the same. It is never a page: whoever made the file would speak for this server.
    disposition = f"attachment; filename*=UTF-8''{quote(file.name or 'file', safe='', errors='replace')}"
    headers = {"Content-Disposition": disposition, "Content-Security-Policy": "sandbox; default-src 'none'"}
    pieces = _chunks(call.server.singleton(PayloadTransferLimits), file)
    await anext(pieces)  # too many at once are told so by a status
    kind = image_type(file) or "application/octet-stream"
    return StreamReply(pieces, content_type=kind, headers=header_lines(headers))


async def _chunks(transfers: PayloadTransferLimits, file: Bytes) -> AsyncIterator[bytes]:
    """The first one is empty."""
    with transfers.downloads.reserve():
        yield b""
        for at in range(0, len(file.data), CHUNK_BYTES // 4):
            yield file.data[at : at + CHUNK_BYTES // 4]
