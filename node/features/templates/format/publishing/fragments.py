"""Extracts every string from a file with its line and path, including from files embedded as base64."""

from __future__ import annotations

import base64
import gzip
import io
import json
import re
import zipfile
import zlib
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from node.features.templates.format.parameters import Path
from node.features.templates.format.template import decode_any_unicode
from node.language.loading.source import SourceInvalid, read_source

unpacked_bytes_max: Final = 16 * 1024 * 1024
"""The limit on the unpacked size of all archives in one file.

Content beyond this limit or beyond `nesting_max` is reported as unreadable.
"""
nesting_max: Final = 4

_TOKEN: Final = re.compile(r'"(?:[^"\\]++|\\.)*+"|[][{},]|[^][{},:"\s]+')
_BASE64: Final = re.compile(r"(?<![\w+/-])[A-Za-z0-9+/_-]{16,}+={0,2}")
_PRINTABLE: Final = re.compile(rb"[\t -~]{10,}")
_UNPACK_ERRORS: Final = (zipfile.BadZipFile, zlib.error, OSError, EOFError, RuntimeError, ValueError)


class TextFragment(NamedTuple):
    """A string found in a file. `text` is None if the content is unreadable.

    In JSON, `path` leads to the value, or ends with the key if the string is a key. `name` is the key that holds the
    value. `is_raw` means that it comes from an archive or binary file, where random-looking strings are normal.
    """

    file: str
    line: int
    path: Path
    text: str | None
    name: str = ""
    is_raw: bool = False


def extract_fragments(file: str, content: bytes) -> Iterator[TextFragment]:
    """Yield the file's name, and then every string in its content."""
    unpacker, whole = _Unpacker(), TextFragment(file, 1, (), file)
    yield whole._replace(is_raw=True)
    text = _text_of(content)
    if text is None:
        yield from unpacker.file_fragments(whole, content, 0)
        return
    for fragment in _text_fragments(whole, text):
        yield from unpacker.with_embedded(fragment, 0)


def leaves(value: Any, path: Path = ()) -> Iterator[tuple[Path, Any]]:
    """Yield (path, value) for each scalar or empty container in `value`."""
    if value and isinstance(value, dict | list):
        for key, each in value.items() if isinstance(value, dict) else enumerate(value):
            yield from leaves(each, (*path, key))
    else:
        yield path, value


class _Unpacker:
    """Unpacks embedded files and archives within the budget of `unpacked_bytes_max`."""

    def __init__(self) -> None:
        self._bytes_left = unpacked_bytes_max

    def with_embedded(self, fragment: TextFragment, depth: int) -> Iterator[TextFragment]:
        text = fragment.text or ""
        if fragment.name == "$bytes" and (content := _decoded("".join(text.split()))) is not None:
            yield from self.file_fragments(fragment, content, depth + 1)
            return
        yield fragment
        for found in _BASE64.finditer(text) if depth < nesting_max else ():
            content = _decoded(found[0]) or b""
            if content.startswith((b"PK\3\4", b"\x1f\x8b\x08")) or _is_plain(content):
                yield from self.file_fragments(fragment, content, depth + 1)

    def file_fragments(self, at: TextFragment, content: bytes, depth: int) -> Iterator[TextFragment]:
        """Yield the strings of an embedded file, all attributed to the location of `at`."""
        at = at._replace(name="")
        if depth > nesting_max:
            yield at._replace(text=None)
        elif content.startswith((b"PK\3\4", b"\x1f\x8b")):
            try:
                for member in self._members(content):
                    yield from self.file_fragments(at._replace(is_raw=True), member, depth + 1)
            except _UNPACK_ERRORS:
                yield at._replace(text=None)
        elif (text := _text_of(content)) is not None:
            for fragment in _text_fragments(at, text):
                yield from self.with_embedded(fragment._replace(line=at.line, path=at.path), depth)
        else:
            for run in _PRINTABLE.findall(content):
                yield at._replace(text=run.decode(), is_raw=True)

    def _members(self, content: bytes) -> Iterator[bytes]:
        if not content.startswith(b"PK"):
            yield self._charge_budget(gzip.GzipFile(fileobj=io.BytesIO(content)).read(self._bytes_left + 1))
            return
        with zipfile.ZipFile(io.BytesIO(content)) as archive:
            for member in archive.infolist():
                if member.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
                    raise ValueError("the other methods unpack without a bound")
                yield member.filename.encode(errors="replace")
                with archive.open(member) as opened:
                    yield self._charge_budget(opened.read(self._bytes_left + 1))

    def _charge_budget(self, content: bytes) -> bytes:
        if len(content) > self._bytes_left:
            self._bytes_left = 0
            raise ValueError("too much")
        self._bytes_left -= len(content)
        return content


def _text_fragments(at: TextFragment, text: str) -> Iterator[TextFragment]:
    if _is_json(text):
        yield from _json_fragments(at, text)
    else:
        for number, line in enumerate(text.split("\n"), 1):
            if line.strip():
                yield at._replace(line=number, text=line)


def _json_fragments(at: TextFragment, text: str) -> Iterator[TextFragment]:
    """Yield the keys and scalars of a JSON text.

    This scans tokens, because a parser gives no line numbers and drops all but the last value of a duplicate key.
    """
    path: list[str | int] = []
    line, seen, wants_key = 1, 0, False
    for token in _TOKEN.finditer(text):
        word = token[0]
        if word in "{[":
            path.append("" if word == "{" else 0)
            wants_key = word == "{"
        elif word in "}]":
            path.pop()
            wants_key = False
        elif word == ",":
            wants_key = isinstance(last := path[-1], str)
            path[-1] = "" if isinstance(last, str) else last + 1
        else:
            line, seen = line + text.count("\n", seen, token.start()), token.start()
            value = json.loads(word) if word[0] == '"' else word
            name = next((each for each in reversed(path) if isinstance(each, str)), "")
            if wants_key:
                path[-1] = value
            is_text = word[0] == '"' and not wants_key
            yield at._replace(line=line, path=tuple(path), text=value, name=name if is_text else "")
            wants_key = False


def _is_json(text: str) -> bool:
    if text.lstrip()[:1] not in ("{", "["):
        return False
    try:
        read_source(text, "json")
    except SourceInvalid:
        return False
    return True


def _text_of(content: bytes) -> str | None:
    """Decode a file in any likely encoding, so that the search misses no secret in an attachment."""
    try:
        text = decode_any_unicode(content)
    except SourceInvalid:
        text = content.decode("latin-1")  # common in spreadsheet exports
        return None if re.search("[\0-\b\x0e-\x1f]", text) else text
    is_misread = (
        not content.startswith((b"\xff\xfe", b"\xfe\xff")) and b"\0" in content[:2] and not text[:4].isascii()
    )
    return None if "\0" in text or is_misread else text


def _decoded(text: str) -> bytes | None:
    try:
        return base64.b64decode(text.replace("-", "+").replace("_", "/"), padded=False)
    except ValueError:
        return None


def _is_plain(content: bytes) -> bool:
    try:
        return bool(content) and "".join(content.decode().split()).isprintable()
    except UnicodeDecodeError:
        return False
