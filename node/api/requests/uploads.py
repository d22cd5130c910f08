"""Streams a large request body to a file."""

from __future__ import annotations

import asyncio
from pathlib import Path

from aiohttp import web

from node.api.call import Call
from node.api.connections import describe_http_error
from node.api.requests.body_receiver import refuse_encoding
from node.api.responses.problems import ApiError
from node.api.shared.payload_transfers import UPLOAD_S_MAX
from node.cluster.payloads.spool_file import SpoolFile
from node.values.references import CHUNK_BYTES


async def receive_to_file(call: Call, path: Path | SpoolFile, bytes_max: int, too_large: Exception) -> int:
    """Write the request body to `path`, and return its size. Raises `ApiError` or `too_large`."""
    request = call.request
    if (request.content_length or 0) > bytes_max:
        raise too_large
    refuse_encoding(request)
    request.invite_body()
    size = 0
    buffered: list[bytes] = []
    try:
        async with asyncio.timeout(UPLOAD_S_MAX):
            with path.open("wb") as file:
                while chunk := await request.content.readany():
                    size += len(chunk)
                    if size > bytes_max:
                        raise too_large
                    buffered.append(chunk)
                    if sum(map(len, buffered)) >= CHUNK_BYTES:
                        await asyncio.to_thread(file.writelines, buffered)
                        buffered = []
                await asyncio.to_thread(file.writelines, buffered)
    except TimeoutError:
        raise ApiError(
            "request_timeout", f"the body did not arrive within {UPLOAD_S_MAX:g} s (limit: UPLOAD_S_MAX)"
        ) from None
    except web.RequestPayloadError as error:
        raise ApiError(
            "malformed_http",
            f"the body could not be received: {describe_http_error(error.__cause__ or error)}",
        ) from None
    return size
