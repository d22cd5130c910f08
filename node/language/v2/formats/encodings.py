"""Decodes the bytes of a file to text."""

from __future__ import annotations

import re
from typing import Final

from node.language.loading.source import encoding_of
from node.language.v2.steps.http_response_bodies import charset
from node.language.values import Bytes

_DECLARED: Final = re.compile(rb"""<\?xml[^>]*?\sencoding\s*=\s*["']([A-Za-z0-9._-]+)["']""")


class InvalidEncoding(ValueError):
    """The encoding is unknown, or the bytes are not valid in it."""


def text_of(file: Bytes, encoding: str | None) -> str:
    """Decode a file by its byte-order mark, or else by `encoding`.

    Without either, try UTF-8, and then the charset of the XML declaration or media type, which defaults to
    Windows-1252. Raises `InvalidEncoding`.
    """
    data = file.data
    detected, mark_length = encoding_of(data)
    codec = detected if encoding is None else _codec(encoding)
    if encoding is not None and not mark_length and codec != "utf_16":
        return _decoded(data, codec, encoding)
    if mark_length or detected != "utf-8":
        return _decoded(data[mark_length:], detected, detected.upper())
    try:
        return data.decode()
    except UnicodeDecodeError:
        declared = _DECLARED.match(data.lstrip())
        codec = charset(f";charset={declared[1].decode()}" if declared else file.type or "")
        return _decoded(data, codec or "cp1252", codec or "Windows-1252")


def _codec(encoding: str) -> str:
    codec = "utf-8" if re.fullmatch(r"(?i)utf-?8(-sig)?", encoding) else charset(f";charset={encoding}")
    if not codec:
        raise InvalidEncoding(f'unknown encoding {encoding[:40]!r}; use "utf-8", "utf-16", "windows-1252", …')
    return codec


def _decoded(data: bytes, codec: str, shown: str) -> str:
    try:
        return data.decode(codec)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise InvalidEncoding(
            f"line {line} is not valid {shown} (byte 0x{data[error.start]:02x}): set the encoding of the file, as in "
            '"encoding": "windows-1252"'
        ) from None
