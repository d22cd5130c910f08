"""Receives request bodies within the limits on size, time and total memory."""

from __future__ import annotations

import asyncio
import contextvars
import zlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from gzip import GzipFile
from io import BytesIO
from typing import Final

from aiohttp import web

from node.api.connections import describe_http_error
from node.api.requests.request import ApiRequest
from node.api.responses.problems import ApiError
from node.api.settings import ApiSettings
from node.errors import (
    Overloaded,
)
from node.worker.shared_limit import SharedCount

_GZIP: Final = ("gzip", "x-gzip")

INLINE_DECODE_BYTES_MAX: Final = 32 * 1024
"""The largest body that is decoded on the event loop: about 4 ms for typical JSON, and 15 ms at worst."""


class BodyReceiver:
    """Reads and decodes the request bodies of one partition, which share a memory limit and a decoding thread."""

    def __init__(self, settings: ApiSettings) -> None:
        self._settings = settings
        self.memory = SharedCount()
        self._reader = ThreadPoolExecutor(1, thread_name_prefix="bodies")

    def close(self) -> None:
        """Stop the decoding thread, without waiting for it."""
        self._reader.shutdown(wait=False, cancel_futures=True)

    async def read(self, request: ApiRequest, *, is_open: bool = False, allows_gzip: bool = False) -> bytes:
        """Read a body within the size and time limits. Raises `ApiError` or `Overloaded`.

        With `allows_gzip`, a compressed body is returned as it was sent. `decompress` expands it.
        """
        if request.taken is not None:  # The call is being repeated in another partition.
            return request.taken
        content = request.content
        limit = "open_body_bytes_max" if is_open else "body_bytes_max"
        if content.is_eof():
            request.taken = data = content.read_nowait(-1)
            if len(data) > getattr(self._settings, limit):
                raise self._too_large(limit)
            if "Content-Encoding" in request.headers:
                refuse_encoding(request, allows_gzip=allows_gzip)
            return data
        refuse_encoding(request, allows_gzip=allows_gzip)
        declared = request.content_length or 0
        if declared > getattr(self._settings, limit):
            raise self._too_large(limit)
        request.invite_body()
        request.taken = data = await self._read_in_chunks(request, declared, limit)
        return data

    async def decompress(self, request: ApiRequest, body: bytes) -> bytes:
        """Return the content of an unauthenticated request's body. The size limit applies to the result."""
        if not body or _encoding_of(request) not in _GZIP:
            return body
        size_max = self._settings.open_body_bytes_max
        try:
            content = await self.decode(size_max, lambda: GzipFile(fileobj=BytesIO(body)).read(size_max + 1))
        except OSError, EOFError, zlib.error:
            text = "the body has `Content-Encoding: gzip`, but is not valid gzip data, or is truncated"
            raise ApiError("malformed_http", text) from None
        if len(content) > size_max:
            raise self._too_large("open_body_bytes_max")
        return content

    async def _read_in_chunks(self, request: ApiRequest, declared: int, limit: str) -> bytes:
        body = bytearray()
        reserved = 0
        try:
            async with asyncio.timeout(self._settings.body_timeout_s):
                reserved = self._reserve(declared)
                while chunk := await request.content.readany():
                    body += chunk
                    if len(body) > getattr(self._settings, limit):
                        raise self._too_large(limit)
                    if len(body) > reserved:
                        reserved += self._reserve(len(body) - reserved)
        except TimeoutError:
            raise ApiError(
                "request_timeout",
                f"the body did not arrive within {self._settings.body_timeout_s:g} s (limit: body_timeout_s)",
            ) from None
        except web.RequestPayloadError as error:
            raise ApiError(
                "malformed_http",
                f"the body could not be received: {describe_http_error(error.__cause__ or error)}",
            ) from None
        finally:
            self.memory.used -= reserved
        return bytes(body)

    def _reserve(self, size: int) -> int:
        limit = self.memory.part_of(self._settings.bodies_bytes_total_max)
        if self.memory.used + size > limit:
            raise Overloaded(
                f"the request bodies being received already use {limit} bytes (limit: bodies_bytes_total_max)",
                limit="bodies_bytes_total_max",
            )
        self.memory.used += size
        return size

    def _too_large(self, limit: str) -> ApiError:
        text = f"the body is larger than {getattr(self._settings, limit)} bytes (limit: {limit})"
        return ApiError("too_large", text)

    async def decode[T](self, size: int, work: Callable[[], T]) -> T:
        """Run `work`, which decodes `size` bytes of a body, and return its result. Raises `Overloaded`.

        Large bodies are decoded in a single thread, because that thread competes with the event loop for the CPU. They
        run one at a time, even if a client disconnects during its turn.
        """
        if size <= INLINE_DECODE_BYTES_MAX:
            return work()
        reserved = self._reserve(size)
        try:
            context = contextvars.copy_context()
            return await asyncio.get_running_loop().run_in_executor(self._reader, context.run, work)
        finally:
            self.memory.used -= reserved


def _encoding_of(request: ApiRequest) -> str:
    return ", ".join(request.headers.getall("Content-Encoding", ["identity"])).lower()


def refuse_encoding(request: ApiRequest, *, allows_gzip: bool = False) -> None:
    """Raise `ApiError` if the request body is compressed in a way that the route does not accept."""
    encoding = _encoding_of(request)
    if encoding != "identity" and not (allows_gzip and encoding in _GZIP):
        raise ApiError(
            "unsupported_media_type",
            f"the body is compressed ({encoding[:50]}); send it uncompressed{' or as gzip' * allows_gzip}",
            headers={"Accept-Encoding": "gzip" if allows_gzip else "identity"},
        )
