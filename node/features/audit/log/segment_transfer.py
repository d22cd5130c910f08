"""Transfers segment files between voters."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Final

import msgspec
from msgspec import Struct

from node.coordinator.coordinator import Coordinator
from node.coordinator.state.store.history_copy import chunks_of
from node.errors import RequestInvalid, Unavailable
from node.features.audit.storage.files import FILE_NAME
from node.features.audit.storage.index import STAMP
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.segment_copy import read_timeout_s
from node.features.audit.storage.segments import AuditSegment
from node.peers import PeerRpc

SEGMENT_RANGE_METHOD: Final = "audit.piece"
_RANGE_BYTES_MAX: Final = 64 << 20
_FOUND: Final = b"\1"


class _RangeRequest(Struct, array_like=True, frozen=True):
    file: str
    start: int
    size: int


@dataclass(frozen=True, slots=True)
class VoterSegmentSource:
    """A `SegmentSource` that reads from another voter."""

    calls: PeerRpc
    node_id: str

    @property
    def where(self) -> str:
        """The name of this source in error messages."""
        return f"node {self.node_id}"

    async def piece(self, segment: AuditSegment, end: str, start: int, size: int) -> bytes | None:
        """Read a byte range of a segment file, or return None if the voter does not have the file."""
        request = msgspec.msgpack.encode(_RangeRequest(segment.file(end), start, size))
        found = bytearray()
        try:
            async with asyncio.timeout(read_timeout_s(size)):
                async for chunk in self.calls.stream(self.node_id, SEGMENT_RANGE_METHOD, request):
                    found += chunk
                    if len(found) > size + len(_FOUND):
                        raise Unavailable("it sent more data than was requested")
        except TimeoutError:
            raise Unavailable(f"it did not respond within {read_timeout_s(size):.0f} s") from None
        return bytes(found[len(_FOUND) :]) if found else None


async def serve_segment_range(
    coordinator: Coordinator, unpackable: set[int], caller: str, payload: bytes
) -> AsyncIterator[bytes]:
    """Stream a byte range of a segment file to another voter.

    An empty stream means that this node has no such file and will not create it. `unpackable` holds the segments that
    cannot be reproduced from the local rows.
    """
    try:
        request = msgspec.msgpack.decode(payload, type=_RangeRequest)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise RequestInvalid(f"invalid request for a segment range: {error}", status=400) from error
    named = FILE_NAME.fullmatch(request.file)
    if named is None or not (0 <= request.start < 1 << 62 and 0 <= request.size <= _RANGE_BYTES_MAX):
        raise RequestInvalid("invalid segment file name or range", status=400)
    log, number = coordinator.singleton(AuditLog), int(request.file[:10])
    start = await log.start()
    found = await log.files.piece_of(request.file, request.start, request.size)
    if found is not None and (named[2] == STAMP or named[1] not in log.files.damaged):
        for chunk in chunks_of(_FOUND + found):
            yield chunk
        return
    segment = log.segments.get(number)
    may_pack = segment is not None and start.number < segment.first and number not in unpackable
    if number > log.segments.newest.number or (may_pack and named[2] != STAMP):
        raise Unavailable("it has not written that segment yet")
