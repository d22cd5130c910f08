"""A big body of a request, into a file."""

from __future__ import annotations

import asyncio
from pathlib import Path

from aiohttp import web

from node.api.connections import reason_of
from node.api.problems import ApiError
from node.api.server import Call, refuse_encoding
from node.api.transfers import UPLOAD_S_MAX
from node.values.references import CHUNK_BYTES


async def receive(call: Call, path: Path, bytes_max: int, too_large: Exception) -> int:
    """Its size. Raises ApiError, and `too_large`."""
    request = call.request
    if (request.content_length or 0) > bytes_max:
        raise too_large
    refuse_encoding(request)
    request.invite_body()
    size = 0
    held: list[bytes] = []
    try:
        async with asyncio.timeout(UPLOAD_S_MAX):
            with path.open("wb") as file:
                while piece := await request.content.readany():
                    size += len(piece)
                    if size > bytes_max:
                        raise too_large
                    held.append(piece)
                    if sum(map(len, held)) >= CHUNK_BYTES:
                        await asyncio.to_thread(file.writelines, held)
                        held = []
                await asyncio.to_thread(file.writelines, held)
    except TimeoutError:
        raise ApiError(
            "request_timeout", f"the body did not arrive within {UPLOAD_S_MAX:g} s (limit: UPLOAD_S_MAX)"
        ) from None
    except web.RequestPayloadError as error:
        raise ApiError(
            "malformed_http", f"the body's transfer is broken: {reason_of(error.__cause__ or error)}"
        ) from None
    return size
