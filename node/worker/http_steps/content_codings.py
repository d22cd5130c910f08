"""Decompresses response bodies incrementally, up to a size limit (RFC 9110, section 8.4).

aiohttp's own decompression is not used, because it accepts a truncated gzip stream as a complete response.
"""

from __future__ import annotations

import re
import zlib
from typing import Final

_COMPRESSED: Final = frozenset(("gzip", "x-gzip", "deflate"))
_UNSUPPORTED: Final = frozenset(("br", "zstd", "dcb", "dcz", "compress", "x-compress"))
"""Codings that the client never requests and cannot decode.

Unknown values are ignored, because servers also send `utf-8`, `none` or `aws-chunked` for plain bodies.
"""

_GZIP_FIRST_BYTE: Final = 0x1F


class BodyUnreadable(ValueError):
    """The body is not what its headers say."""


class ContentDecoder:
    """Decodes a response body chunk by chunk."""

    def __init__(self, content_encoding: str) -> None:
        codings = [coding for coding in re.split(r"[,\s]+", content_encoding.lower()) if coding]
        compressed = [coding for coding in codings if coding in _COMPRESSED]
        self._unreadable = (
            content_encoding if len(compressed) > 1 or not _UNSUPPORTED.isdisjoint(codings) else ""
        )
        self._coding = compressed[0] if compressed else ""
        self._stream: zlib._Decompress | None = None
        self._has_started = self._is_over = False

    def feed(self, data: bytes, bytes_left: int) -> bytes:
        """Decode a chunk, stopping once the output exceeds `bytes_left`. Raises `BodyUnreadable`."""
        if self._unreadable:
            raise BodyUnreadable(f"it is encoded as {self._unreadable[:80]!r}, which was not asked for")
        if not self._coding:
            return data
        content = bytearray()
        while data and not self._is_over and len(content) <= bytes_left:
            if self._stream is None:
                self._stream = self._next_stream(data[0])
                if self._stream is None:
                    break
            try:
                content += self._stream.decompress(data, bytes_left + 1 - len(content))
            except zlib.error as error:
                raise BodyUnreadable(f"it is not valid {self._coding}: {error}") from None
            data = self._stream.unconsumed_tail
            if self._stream.eof:
                data, self._stream = self._stream.unused_data, None
        return bytes(content)

    def _next_stream(self, first_byte: int) -> zlib._Decompress | None:
        """Return a decompressor for the next stream, or None for trailing data. gzip allows several streams."""
        is_first, self._has_started = not self._has_started, True
        if self._coding != "deflate" and (is_first or first_byte == _GZIP_FIRST_BYTE):
            return zlib.decompressobj(16 + zlib.MAX_WBITS)
        if self._coding == "deflate" and is_first:
            has_header = first_byte & 15 == 8  # Many servers send raw deflate, contrary to the standard.
            return zlib.decompressobj(zlib.MAX_WBITS if has_header else -zlib.MAX_WBITS)
        self._is_over = True
        return None

    def end(self) -> None:
        """Finish decoding. Raises `BodyUnreadable` if the compressed stream is truncated."""
        if self._stream is not None:
            raise BodyUnreadable("unexpected EOF")
