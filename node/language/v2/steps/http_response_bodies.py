"""Decodes an HTTP response body as JSON, as text in its charset, or as the bytes of a file."""

from __future__ import annotations

import re
from codecs import BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE
from contextlib import suppress
from typing import Final
from urllib.parse import unquote_to_bytes

from node.language.charsets import MULTI_BYTE_CODECS, codec_for_charset
from node.language.codec import CodecError, encode
from node.language.steps.base import HttpResponse
from node.language.steps.json_text import decode_whole
from node.language.values import Bytes, Value

PREVIEW_CHARS: Final = 200
"""The length of a response preview in error messages."""
ERROR_PART_BYTES_MAX: Final = 32 * 1024
"""The size limit for the body of an HTTP error, and for its headers. The Raft log stores both."""
_NAME_CHARS_MAX: Final = 255
_PARAMETER: Final = re.compile(r';\s*([^=;\s]+)\s*=\s*("(?:[^"\\]|\\.)*"|[^;]*)')
_IS_FILE: Final = re.compile(
    r"(?:image|audio|video|font)/(?!.*(?:xml|mpegurl)$)|application/(?:pdf|zip|gzip)$"
)
"""Media types that are always bytes. A type that is neither this nor `_IS_TEXT` is text if it decodes as text."""
_IS_TEXT: Final = re.compile(r"text/|.*[/+](?:json|xml|javascript|yaml|csv|x-www-form-urlencoded)$")
_CONTROL_BYTE: Final = re.compile(rb"[\x00-\x08\x0e-\x1a\x1c-\x1f]")


def body_value(response: HttpResponse) -> Value:
    """Return the response body as a JSON value, text or bytes. Raises `ValueError` for invalid JSON.

    An empty body gives None, unless the response is an empty file.
    """
    kind = media_type(response.headers.get("content-type", ""))
    if not response.body and (
        response.status != 200 or response.method == "HEAD" or not _IS_FILE.match(kind)
    ):
        return None
    value = _text_or_bytes(response)
    if kind != "application/json" and not kind.endswith("+json"):
        return value
    if isinstance(value, Bytes):
        raise ValueError("it is not valid text in UTF-8, or in the charset that its content type names")
    try:
        # RFC 8259 allows parsers to ignore a byte-order mark.
        return decode_whole(value.removeprefix("\ufeff"))
    except RecursionError as error:
        raise ValueError(str(error)) from None


def error_response(response: HttpResponse) -> dict[str, Value]:
    """Return the `status`, `headers` and `body` of an HTTP error. A body that is invalid JSON is given as text.

    A part that is too large is omitted instead of truncated, because a secret that is cut in two cannot be redacted.
    """
    body: Value = None
    if len(response.body) <= ERROR_PART_BYTES_MAX:
        try:
            body = body_value(response)
            encode([[[body]]])  # The error value adds levels of nesting.
        except ValueError, CodecError:
            body = _text_or_bytes(response)
    headers = dict(response.headers)
    fits = sum(len(name) + len(value) for name, value in headers.items()) <= ERROR_PART_BYTES_MAX
    return {"status": float(response.status), "headers": headers if fits else {}, "body": body}


def preview_body(response: HttpResponse) -> str:
    """Return the start of a text body, or the size of a binary one, for error messages."""
    value = _text_or_bytes(response)
    if isinstance(value, Bytes):
        return f"{len(value.data)} bytes{f' of {value.type}' if value.type else ''}"
    return value[:PREVIEW_CHARS]


def media_type(content_type: str) -> str:
    """Return `text/html` for `Text/HTML; charset=utf-8`. If the header is repeated, the first one wins."""
    return re.split("[;,]", content_type)[0].strip().lower()


def _text_or_bytes(response: HttpResponse) -> str | Bytes:
    """Decode the body in its declared charset, or else as UTF-8. Return it as `Bytes` if it is not such text."""
    body, content_type = response.body, response.headers.get("content-type", "")
    kind, codec = media_type(content_type), charset(content_type)
    if body.startswith(BOM_UTF8):
        codec = ""
    elif body.startswith((BOM_UTF16_LE, BOM_UTF16_BE)) and not codec:
        codec = "utf_16"
    # Any bytes are valid in a single-byte charset, which some servers add to every content type.
    is_binary = (
        codec and codec not in MULTI_BYTE_CODECS and not _IS_TEXT.match(kind) and _CONTROL_BYTE.search(body)
    )
    if not _IS_FILE.match(kind) and not is_binary:
        with suppress(UnicodeDecodeError):
            return body.decode(codec or "utf-8")
    return Bytes(body, kind or None, _file_name(response.headers.get("content-disposition", "")))


def _file_name(disposition: str) -> str | None:
    """Return the file name from `Content-Disposition` (RFC 6266) without directories, or None."""
    found = {
        name.lower(): _unquoted(value) for name, value in reversed(_PARAMETER.findall(f";{disposition}"))
    }
    name = found.get("filename", "")
    encoded = re.fullmatch(r"(?i)(utf-8|iso-8859-1)'[^']*'(.*)", found.get("filename*", ""))
    if encoded:
        name = unquote_to_bytes(encoded[2]).decode(encoded[1], "replace")
    name = "".join(char for char in re.split(r"[/\\]", name)[-1] if char.isprintable()).strip()
    return name[-_NAME_CHARS_MAX:] if name.strip(".") else None


def charset(content_type: str) -> str:
    """Return the codec for the `charset` parameter, which may be in single or double quotes.

    Returns "" if the charset is missing, unsupported or UTF-8.
    """
    for name, value in _PARAMETER.findall(content_type):
        if name.lower() == "charset":
            return codec_for_charset(re.sub(r"\\(.)", r"\1", value).strip(" \t\"'"))
    return ""


def _unquoted(value: str) -> str:
    value = value.strip()
    return re.sub(r"\\(.)", r"\1", value[1:-1]) if value[:1] == '"' and len(value) > 1 else value
