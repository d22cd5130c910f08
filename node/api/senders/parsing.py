"""The parts of a request as values: headers, fields of queries and forms, bodies.

Senders are other people's systems, and some say a type or a charset that is not the body's. All of it takes a time that
grows with the size of the body alone.
"""

from __future__ import annotations

import re
from binascii import a2b_qp
from codecs import BOM_UTF8
from collections.abc import Iterable, Iterator
from typing import Final

from node.language.charsets import MULTI_BYTE_CODECS, codec_for_charset
from node.language.steps.base import HttpResponse
from node.language.v2.formats.encodings import InvalidEncoding, text_of
from node.language.v2.steps.http_response_bodies import body_value, charset, media_type
from node.language.values import Bytes, Value

_BINARY: Final = "application/octet-stream"
form_fields_max: Final = 1000
"""Of a form or a query: two bytes are enough for a field, and it takes a hundred times the memory."""


class TooManyFormFields(ValueError):
    """More than is read. The text names the limit."""


def header_map(headers: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Headers by their names in lower case; lines of one name are joined by commas.

    Letters beyond ASCII are UTF-8 or Latin-1, and the server leaves what is not UTF-8 as surrogates."""
    lines: dict[str, list[str]] = {}
    for name, value in headers:
        raw = value.encode("utf-8", "surrogateescape")
        lines.setdefault(name.lower(), []).append(raw.decode(_detect_codec(raw, "latin-1")))
    return {name: ", ".join(values) for name, values in lines.items()}


def parse_body(body: bytes, content_type: str) -> Value:
    """What a body says by its type: the value of JSON, a text, or a file as Bytes; None for an empty one.

    Raises ValueError for what is declared as JSON and is none: see `value_anyhow`."""
    kind = media_type(content_type)
    if kind == _BINARY:  # a file, also where all of it could be read as a text
        return Bytes(body, kind)
    if kind.endswith("xml") or body.startswith(b"<?xml"):  # which may name its charset itself
        try:
            return text_of(Bytes(body, content_type), None) or None
        except InvalidEncoding:
            pass  # some letters will be wrong
    value = body_value(HttpResponse(200, {"content-type": content_type}, body))
    return value.removeprefix("\ufeff") if type(value) is str else value


def parse_body_leniently(body: bytes, content_type: str) -> Value:
    """The same, and what is wrongly called JSON is a text, or Bytes without a type."""
    try:
        return parse_body(body, content_type)
    except ValueError:
        return parse_body(body, f";{content_type.partition(';')[2]}")


def begins_as_json(body: bytes) -> bool:
    """Whether it can be nothing but an object or an array, or a broken one."""
    return body[:100].removeprefix(BOM_UTF8).lstrip()[:1] in (b"{", b"[")


# --- fields --------------------------------------------------------------------------------------------------


def parse_urlencoded(encoded: bytes, content_type: str = "") -> dict[str, Value]:
    """`a=1&b=x+y`: a query or a form. A name that comes several times has a list. Raises PostedTooMuch."""
    halves = [
        percent_decoded(half)
        for field in _split(encoded, b"&", form_fields_max)
        if field
        for half in field.replace(b"+", b" ").partition(b"=")[::2]
    ]
    declared = charset(content_type)
    for name, value in zip(halves[::2], halves[1::2], strict=True):
        if name in (b"charset", b"_charset_"):  # PayPal's way to say it, and that of browsers
            declared = declared or codec_for_charset(value.decode("latin-1"))
    codec = _detect_codec(b"&".join(halves), declared)
    texts = [half.decode(codec, "replace") for half in halves]
    return _by_name(zip(texts[::2], texts[1::2], strict=True))


_BARE_PERCENT: Final = re.compile(rb"%(?![0-9A-Fa-f]{2})")


def percent_decoded(data: bytes) -> bytes:
    """As `urllib.parse.unquote_to_bytes`, in a tenth of the time: a form may be JSON of some megabytes, encoded so.

    Quoted-printable is the same with another sign, and Python has that in C."""
    data = _BARE_PERCENT.sub(b"%25", data)
    return a2b_qp(data.replace(b"=", b"=3D").replace(b"%", b"="))


def _detect_codec(data: bytes, declared: str) -> str:
    """UTF-8 where the bytes are that: a text in a charset of one byte for each letter is no UTF-8 by accident."""
    if declared in MULTI_BYTE_CODECS:
        return declared
    try:
        data.decode()
    except UnicodeDecodeError:
        return declared or "cp1252"
    return "utf-8"


def _by_name(fields: Iterable[tuple[str, Value]]) -> dict[str, Value]:
    lists: dict[str, list[Value]] = {}
    for name, value in fields:
        lists.setdefault(name, []).append(value)
    return {name: values[0] if len(values) == 1 else values for name, values in lists.items()}


def _split(data: bytes, separator: bytes, pieces_max: int) -> list[bytes]:
    pieces = data.split(separator, pieces_max)
    if len(pieces) > pieces_max:
        raise TooManyFormFields(
            f"a form may have up to {form_fields_max} fields (limit: form_fields_max); JSON may have more"
        )
    return pieces


# --- multipart/form-data (RFC 7578) ----------------------------------------------------------------------------

_HEAD_END: Final = re.compile(rb"\r?\n\r?\n")
_PARAMETER: Final = re.compile(r';\s*([^=;\s]+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|([^;]*))')
_BACKSLASHED: Final = re.compile(r'\\(["\\])')


def parse_multipart(body: bytes) -> dict[str, Value] | None:
    """Fields and files of a multipart form; a file is Bytes with its type and name, or None where none was chosen.

    None for what is no such form. Raises PostedTooMuch.

    The boundary is taken from the first line: who writes the content type by hand often leaves it out there.
    """
    body = body.removeprefix(b"\r\n")
    first = body[:200].partition(b"\n")
    boundary = first[0].rstrip()
    if not boundary.startswith(b"--") or not first[1]:
        return None
    pieces = _split(body[len(boundary) :], b"\n" + boundary, form_fields_max + 1)  # the last is the end
    return _by_name(_parts(pieces))


def _parts(pieces: Iterable[bytes]) -> Iterator[tuple[str, Value]]:
    for piece in pieces:
        end = _HEAD_END.search(piece)
        if end is not None and not piece.startswith(b"--"):
            yield _part(piece[: end.start()], piece[end.end() :].removesuffix(b"\r"))


def _part(head: bytes, data: bytes) -> tuple[str, Value]:
    lines = [line.partition(":") for line in head.decode(_detect_codec(head, "")).split("\n")]
    headers = {name.strip().lower(): value.strip() for name, _, value in lines}
    disposition = {
        name.lower(): quoted or plain.strip()
        for name, quoted, plain in _PARAMETER.findall(headers.get("content-disposition", ""))
    }
    name, kind = _unescaped(disposition.get("name", "")), headers.get("content-type", "")
    if "filename" not in disposition and "filename*" not in disposition:
        return name, parse_body_leniently(data, kind or "text/plain") if data else ""
    file_name = _file_name(disposition)
    return name, Bytes(data, kind or None, file_name) if data or file_name else None


def _unescaped(text: str) -> str:
    """Browsers write `"` as a percent code, aiohttp all that is not ASCII, and old clients have backslashes."""
    return percent_decoded(_BACKSLASHED.sub(r"\1", text).encode()).decode("utf-8", "replace")


def _file_name(disposition: dict[str, str]) -> str | None:
    """Without the folders that some clients send along."""
    encoded = disposition.get("filename*", "").split("'", 2)  # RFC 8187: utf-8'de'M%C3%BCll.csv
    if len(encoded) == 3:
        name = percent_decoded(encoded[2].encode()).decode(
            codec_for_charset(encoded[0]) or "utf-8", "replace"
        )
    else:
        name = _unescaped(disposition.get("filename", ""))
    return re.split(r"[/\\]", name)[-1] or None
