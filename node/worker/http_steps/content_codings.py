"""Content codings of answers (RFC 9110, section 8.4): a packed body is unpacked piece by piece, up to a bound.

aiohttp would do it, but takes a gzip stream that was cut off for a whole one, and half an answer for an answer.
"""

from __future__ import annotations

import re
import zlib
from typing import Final

_COMPRESSED: Final = frozenset(("gzip", "x-gzip", "deflate"))
_UNSUPPORTED: Final = frozenset(("br", "zstd", "dcb", "dcz", "compress", "x-compress"))
"""Never asked for. Other words there say nothing about the bytes: servers write `utf-8`, `none` or `aws-chunked`."""

_GZIP_FIRST_BYTE: Final = 0x1F


class BodyUnreadable(ValueError):
    """The body is not what its headers say."""


class ContentDecoder:
    """Takes the body of an answer as it comes, and gives its content."""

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
        """The content of the next piece: all of it, or more than `room` bytes. Raises BodyUnreadable."""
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
                raise BodyUnreadable(f"it is no {self._coding}: {error}") from None
            data = self._stream.unconsumed_tail
            if self._stream.eof:
                data, self._stream = self._stream.unused_data, None
        return bytes(content)

    def _next_stream(self, first_byte: int) -> zlib._Decompress | None:
        """gzip may have several streams. What else stands behind one is no part of the content."""
        is_first, self._has_started = not self._has_started, True
        if self._coding != "deflate" and (is_first or first_byte == _GZIP_FIRST_BYTE):
            return zlib.decompressobj(16 + zlib.MAX_WBITS)
        if self._coding == "deflate" and is_first:
            has_header = first_byte & 15 == 8  # many send the bare stream, against the standard
            return zlib.decompressobj(zlib.MAX_WBITS if has_header else -zlib.MAX_WBITS)
        self._is_over = True
        return None

    def end(self) -> None:
        """The body is over. Raises BodyUnreadable when its content is not."""
        if self._stream is not None:
            raise BodyUnreadable("unexpected EOF")
