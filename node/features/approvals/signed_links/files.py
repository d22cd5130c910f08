"""Reads the values that an approval shows, loading large ones from the payload store, and serves their files."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator
from typing import Final
from urllib.parse import quote

from msgspec.structs import replace

from node.api.call import Call
from node.api.responses.replies import StreamReply, header_lines
from node.api.shared.payload_transfers import PayloadTransferLimits
from node.authorization.caller import acting_as, current_caller
from node.coordinator.leader.operations.approvals import ApprovalRequestView
from node.errors import NotFound
from node.features.approvals.signed_links.value_html import RenderedValue, image_type, size_text
from node.language import codec
from node.language.values import Bytes, Value
from node.values.encrypted_format import from_store
from node.values.json_references import has_json_references, with_json_references
from node.values.references import CHUNK_BYTES, PAYLOAD_BYTES_MAX

read_bytes_max: Final = 2 * PAYLOAD_BYTES_MAX
"""The maximum number of payload bytes read for one request. For further payloads, the page shows only the size."""
_FILE_POSITION: Final = re.compile(r"([0-9]{1,3})\.([0-9]{1,3})", re.ASCII)


async def decrypt_shown_values(call: Call, values: list[bytes]) -> list[bytes]:
    """Decrypt values that the approval shows. The read is audited, and all other values stay masked for a link."""
    caller = current_caller()
    assert caller is not None, "it acts by the link"
    with acting_as(replace(caller, wants_masks=False)):
        return await call.node.opening.values(values)


class ApprovalValueReader:
    """Reads the values of an approval for one request."""

    def __init__(self, call: Call, view: ApprovalRequestView) -> None:
        self._call, self._view = call, view
        self._bytes_left = read_bytes_max

    async def render(self, place: int) -> RenderedValue:
        """Render the value at index `place`."""
        return RenderedValue(place, self._view.names[place], await self.value(self._view.values[place]))

    async def value(self, encoded: bytes) -> Value:
        """Decrypt and decode a value, and load its payloads. Raises Overloaded or Unavailable.

        User data that only looks like a payload reference is left unchanged.
        """
        [encoded] = await decrypt_shown_values(self._call, [with_json_references(encoded)])
        value = await self._call.server.bodies.decode(len(encoded), lambda: codec.decode(encoded))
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
                return f"({size_text(found)}: too large to display)"
            self._bytes_left -= found
            async with self._call.server.singleton(PayloadTransferLimits).converting:
                data = b"".join([piece async for piece in node.payloads.read(name, tenant)])
                (encoded,) = await decrypt_shown_values(self._call, [from_store(data)])
                return await asyncio.to_thread(codec.decode, encoded)
        except NotFound:
            return "(no longer stored)"


async def file_reply(call: Call, view: ApprovalRequestView, place: str) -> StreamReply:
    """Stream a file of the approval. `place` is its position in the URLs of `RenderedValue`. Raises NotFound."""
    found = _FILE_POSITION.fullmatch(place)
    is_value = found is not None and int(found[1]) < len(view.values)
    files = (await ApprovalValueReader(call, view).render(int(found[1]))).files if found and is_value else []
    if found is None or int(found[2]) >= len(files):
        raise NotFound("the approval has no such file")
    file = files[int(found[2])]
    # Always an attachment, because a file shown as a page would run in this server's origin. An <img> still displays
    # it.
    disposition = f"attachment; filename*=UTF-8''{quote(file.name or 'file', safe='', errors='replace')}"
    headers = {"Content-Disposition": disposition, "Content-Security-Policy": "sandbox; default-src 'none'"}
    pieces = _chunks(call.server.singleton(PayloadTransferLimits), file)
    await anext(pieces)  # raises now, with an error status, if there are too many downloads
    kind = image_type(file) or "application/octet-stream"
    return StreamReply(pieces, content_type=kind, headers=header_lines(headers))


async def _chunks(transfers: PayloadTransferLimits, file: Bytes) -> AsyncIterator[bytes]:
    """Yield a file in chunks. The first is empty, and only acquires the download slot."""
    with transfers.downloads.reserve():
        yield b""
        for at in range(0, len(file.data), CHUNK_BYTES // 4):
            yield file.data[at : at + CHUNK_BYTES // 4]
