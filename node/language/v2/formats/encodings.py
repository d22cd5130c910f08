"""Decodes the bytes of a file to text."""

from __future__ import annotations

import codecs
import re
from typing import Final

from node.language.v2.steps.http_response_bodies import charset
from node.language.values import Bytes

_HEAD_LENGTH: Final = 1024  # the part of a file that is searched for zero bytes and an XML declaration
# UTF-32 comes before UTF-16, because its byte-order mark starts with that of UTF-16.
_BYTE_ORDER_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_DECLARED: Final = re.compile(rb"""<\?xml[^>]*?\sencoding\s*=\s*["']([A-Za-z0-9._-]+)["']""")


class InvalidEncoding(ValueError):
    """The encoding is unknown, or the bytes are not valid in it."""


def text_of(file: Bytes, encoding: str | None) -> str:
    """Decode a file in its declared encoding, or else as UTF-8. Raises `InvalidEncoding`.

    The first of these declares it: a byte-order mark, `encoding`, an XML declaration, the charset of the media type.
    """
    given = None if encoding is None else _codec(encoding)
    mark, codec = next((each for each in _BYTE_ORDER_MARKS if file.data.startswith(each[0])), (b"", "utf-8"))
    data = file.data.removeprefix(mark)
    if not mark:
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
    if "\0" in text[:_HEAD_LENGTH]:
        raise InvalidEncoding(
            "it has zero bytes, so it is not text, or is UTF-16 without a byte-order mark: "
            'save the file as UTF-8, or set "encoding" to "utf-16le" or "utf-16be"'
        )
    return text


def _xml_codec(data: bytes) -> str:
    """Return the codec of an XML declaration, or "". A declaration in ASCII cannot truly declare UTF-16."""
    declared = _DECLARED.match(data[:_HEAD_LENGTH].lstrip())
    codec = "" if declared is None else charset(f";charset={declared[1].decode()}") or "utf-8"
    return "" if codec.startswith(("utf_16", "utf_32")) else codec


def _codec(encoding: str) -> str:
    codec = "utf-8" if re.fullmatch(r"(?i)utf-?8(-sig)?", encoding) else charset(f";charset={encoding}")
    if not codec:
        raise InvalidEncoding(f'unknown encoding {encoding[:40]!r}; use "utf-8", "utf-16", "windows-1252", …')
    return codec
