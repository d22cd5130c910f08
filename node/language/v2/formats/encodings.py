"""Decodes the bytes of a file to text."""

from __future__ import annotations

import re
from typing import Final

from node.language.loading.source import NUL_CHECK_CHARS, NUL_REASON, encoding_of
from node.language.v2.steps.http_response_bodies import charset
from node.language.values import Bytes

_DECLARED: Final = re.compile(rb"""<\?xml[^>]*?\sencoding\s*=\s*["']([A-Za-z0-9._-]+)["']""")


class InvalidEncoding(ValueError):
    """The encoding is unknown, or the bytes are not valid in it."""


def text_of(file: Bytes, encoding: str | None) -> str:
    """Decode a file in its declared encoding, or else as UTF-8. Raises `InvalidEncoding`.

    The first of these declares it: a byte-order mark, `encoding`, an XML declaration, the charset of the media type.
    """
    given = None if encoding is None else _codec(encoding)
    codec, mark_length = encoding_of(file.data)
    data = file.data[mark_length:]
    if not mark_length:
        if given == "utf_16":
            raise InvalidEncoding(
                'the file has no byte-order mark: set "encoding" to "utf-16le" or "utf-16be"'
            )
        codec = given or _xml_codec(data) or charset(file.type or "") or codec
    try:
        text = data.decode(codec)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise InvalidEncoding(
            f"line {line} is not valid {codec.upper().replace('_', '-')} (byte 0x{data[error.start]:02x}): "
            'save the file as UTF-8, or set "encoding", such as "windows-1252" (Western), '
            '"windows-1251" (Cyrillic) or "windows-874" (Thai)'
        ) from None
    if "\0" in text[:NUL_CHECK_CHARS]:
        raise InvalidEncoding(
            f'{NUL_REASON}: save the file as UTF-8, or set "encoding" to "utf-16le" or "utf-16be"'
        )
    return text


def _xml_codec(data: bytes) -> str:
    """Return the codec of an XML declaration, or "". A declaration in ASCII cannot truly declare UTF-16."""
    declared = _DECLARED.match(data[:NUL_CHECK_CHARS].lstrip())
    codec = "" if declared is None else charset(f";charset={declared[1].decode()}") or "utf-8"
    return "" if codec.startswith(("utf_16", "utf_32")) else codec


def _codec(encoding: str) -> str:
    codec = "utf-8" if re.fullmatch(r"(?i)utf-?8(-sig)?", encoding) else charset(f";charset={encoding}")
    if not codec:
        raise InvalidEncoding(f'unknown encoding {encoding[:40]!r}; use "utf-8", "utf-16", "windows-1252", …')
    return codec
