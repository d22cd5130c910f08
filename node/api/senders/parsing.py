"""Parses the headers, query, form and body of a webhook request into workflow values.

Some third-party senders declare the wrong content type, so parsing is lenient. Text is in its declared charset, or else
UTF-8, and a value that is invalid in that charset stays bytes. The time that parsing takes depends only on the
size of the body.
"""

from __future__ import annotations

import re
from binascii import a2b_qp
from codecs import BOM_UTF8
from collections.abc import Iterable, Iterator
from typing import Final

from node.language.charsets import codec_for_charset
from node.language.steps.base import HttpResponse
from node.language.v2.formats.encodings import InvalidEncoding, text_of
from node.language.v2.steps.http_response_bodies import body_value, charset, media_type
from node.language.values import Bytes, Value

FORM: Final = "application/x-www-form-urlencoded"
_BINARY: Final = "application/octet-stream"
form_fields_max: Final = 1000
"""The most fields in a form or query. A two-byte field takes a hundred times that in memory."""


class TooManyFormFields(ValueError):
    """Raised if a form or query has too many fields. The message names the limit."""


def header_map(headers: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return the headers by lowercase name, with repeated headers joined by commas.

    Values are decoded as UTF-8, or else as Latin-1. The server passes invalid UTF-8 on as surrogates.
    """
    lines: dict[str, list[str]] = {}
    for name, value in headers:
        raw = value.encode("utf-8", "surrogateescape")
        lines.setdefault(name.lower(), []).append(_header_text(raw))
    return {name: ", ".join(values) for name, values in lines.items()}


def parse_body(body: bytes, content_type: str) -> Value:
    """Parse a body by its content type into a JSON value, text or `Bytes`. An empty body becomes None.

    Invalid JSON raises `ValueError`. See also `parse_body_leniently`.
    """
    kind = media_type(content_type)
    if kind == _BINARY:  # a file, even if it is valid text
        return Bytes(body, kind)
    if kind.endswith("xml") or body.startswith(b"<?xml"):  # XML may declare its own charset
        try:
            return text_of(Bytes(body, content_type), None) or None
        except InvalidEncoding:
            return Bytes(body, kind or None)
    value = body_value(HttpResponse(200, {"content-type": content_type}, body))
    return value.removeprefix("\ufeff") if type(value) is str else value


def parse_body_leniently(body: bytes, content_type: str) -> Value:
    """Parse a body like `parse_body`, but return invalid JSON as text or untyped `Bytes`."""
    try:
        return parse_body(body, content_type)
    except ValueError:
        return parse_body(body, f";{content_type.partition(';')[2]}")


def begins_as_json(body: bytes) -> bool:
    """Return whether a body starts like a JSON object or array."""
    return body[:100].removeprefix(BOM_UTF8).lstrip()[:1] in (b"{", b"[")


# --- fields --------------------------------------------------------------------------------------------------


def is_urlencoded_form(body: bytes, content_type: str) -> bool:
    """Return whether a body is a form. The content type is not enough, because `curl -d` labels JSON as a form."""
    return media_type(content_type) == FORM and b"=" in body and not begins_as_json(body)


def urlencoded_pairs(encoded: bytes) -> list[tuple[bytes, bytes]]:
    """Return the unescaped names and values of a query or form, in order. Raises `TooManyFormFields`."""
    fields = [
        each.replace(b"+", b" ").partition(b"=") for each in _split(encoded, b"&", form_fields_max) if each
    ]
    return [(percent_decoded(name), percent_decoded(value)) for name, _, value in fields]


def parse_urlencoded(encoded: bytes, content_type: str = "") -> dict[str, Value]:
    """Parse a query or form such as `a=1&b=x+y`. A repeated name gets a list. Raises `TooManyFormFields`."""
    pairs = urlencoded_pairs(encoded)
    declared = charset(content_type)
    for name, value in pairs:
        if name in (b"charset", b"_charset_"):  # PayPal and browsers declare the charset in a field
            declared = declared or codec_for_charset(value.decode("latin-1"))
    codec = declared or "utf-8"
    return _by_name(
        (name.decode(codec, "backslashreplace"), _field_value(value, codec)) for name, value in pairs
    )


def _field_value(data: bytes, codec: str) -> Value:
    try:
        return data.decode(codec)
    except UnicodeDecodeError:
        return Bytes(data)


_BARE_PERCENT: Final = re.compile(rb"%(?![0-9A-Fa-f]{2})")


def percent_decoded(data: bytes) -> bytes:
    """Decode percent escapes like `urllib.parse.unquote_to_bytes`, but ten times faster.

    A form can hold megabytes of encoded JSON. Quoted-printable differs only in its escape character, and Python
    implements it in C.
    """
    data = _BARE_PERCENT.sub(b"%25", data)
    return a2b_qp(data.replace(b"=", b"=3D").replace(b"%", b"="))


def _header_text(data: bytes) -> str:
    """Decode a header as UTF-8, or else as Latin-1, which HTTP specifies and which preserves each byte."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data.decode("latin-1")


def _by_name(fields: Iterable[tuple[str, Value]]) -> dict[str, Value]:
    lists: dict[str, list[Value]] = {}
    for name, value in fields:
        lists.setdefault(name, []).append(value)
    return {name: values[0] if len(values) == 1 else values for name, values in lists.items()}


def _split(data: bytes, separator: bytes, pieces_max: int) -> list[bytes]:
    pieces = data.split(separator, pieces_max)
    if len(pieces) > pieces_max:
        raise TooManyFormFields(
            f"a form may have up to {form_fields_max} fields (limit: form_fields_max); send JSON if you need more"
        )
    return pieces


# --- multipart/form-data (RFC 7578) ----------------------------------------------------------------------------

_HEAD_END: Final = re.compile(rb"\r?\n\r?\n")
_PARAMETER: Final = re.compile(r';\s*([^=;\s]+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|([^;]*))')
_BACKSLASHED: Final = re.compile(r'\\(["\\])')


def parse_multipart(body: bytes) -> dict[str, Value] | None:
    """Return the fields and files of a multipart form, or None if the body is not one.

    A file is `Bytes` with its type and name, or None if the user chose no file. Raises `TooManyFormFields`.

    The boundary is read from the first line, because manually set content types often omit it.
    """
    body = body.removeprefix(b"\r\n")
    first = body[:200].partition(b"\n")
    boundary = first[0].rstrip()
    if not boundary.startswith(b"--") or not first[1]:
        return None
    # the last piece follows the closing boundary
    pieces = _split(body[len(boundary) :], b"\n" + boundary, form_fields_max + 1)
    return _by_name(_parts(pieces))


def _parts(pieces: Iterable[bytes]) -> Iterator[tuple[str, Value]]:
    for piece in pieces:
        end = _HEAD_END.search(piece)
        if end is not None and not piece.startswith(b"--"):
            yield _part(piece[: end.start()], piece[end.end() :].removesuffix(b"\r"))


def _part(head: bytes, data: bytes) -> tuple[str, Value]:
    lines = [line.partition(":") for line in _header_text(head).split("\n")]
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
    """Unescape a name. Browsers percent-encode quotes, aiohttp all non-ASCII, and old clients use backslashes."""
    return percent_decoded(_BACKSLASHED.sub(r"\1", text).encode()).decode("utf-8", "replace")


def _file_name(disposition: dict[str, str]) -> str | None:
    """Return the file name of a part, without the directories that some clients include."""
    encoded = disposition.get("filename*", "").split("'", 2)  # RFC 8187: utf-8'de'M%C3%BCll.csv
    if len(encoded) == 3:
        name = percent_decoded(encoded[2].encode()).decode(
            codec_for_charset(encoded[0]) or "utf-8", "replace"
        )
    else:
        name = _unescaped(disposition.get("filename", ""))
    return re.split(r"[/\\]", name)[-1] or None
