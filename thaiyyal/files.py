"""The `File` type for binary inputs and results, and its JSON encoding."""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from typing import Any


class File(bytes):
    """Bytes with an optional MIME type and file name. Plain `bytes` are accepted wherever a file is."""

    type: str | None
    name: str | None

    def __new__(cls, data: bytes = b"", type: str | None = None, name: str | None = None) -> File:
        file = super().__new__(cls, data)
        file.type, file.name = type, name
        return file

    def __repr__(self) -> str:
        return f"File({len(self)} bytes, {self.type!r}, {self.name!r})"


def to_json(value: Any, *, ascii_only: bool = False) -> str:
    """Encode a value as JSON, with files as `{"$bytes": …}`. NaN and infinity raise `ValueError`."""
    return json.dumps(value, ensure_ascii=ascii_only, allow_nan=False, default=in_json)


def in_json(value: Any) -> dict[str, str]:
    """Return the JSON object that represents bytes. Use this as the `default` of `json.dumps`."""
    if not isinstance(value, bytes | bytearray | memoryview):
        raise TypeError(f"a value of type {type(value).__name__} cannot be converted to JSON")
    labels = {key: label for key in ("type", "name") if (label := getattr(value, key, None)) is not None}
    return {"$bytes": b64encode(value).decode(), **labels}


def from_json(content: str | bytes) -> Any:
    """Decode JSON, and convert each `{"$bytes": …}` object to a `File`."""
    marker = b'"$bytes"' if isinstance(content, bytes) else '"$bytes"'
    return json.loads(content, object_hook=_decode_file if marker in content else None)  # type: ignore[operator]


def _decode_file(item: dict[str, Any]) -> Any:
    text, kind, name = item.get("$bytes"), item.get("type"), item.get("name")
    if not isinstance(text, str) or not {"$bytes", "type", "name"}.issuperset(item):
        return item
    if not isinstance(kind, str | None) or not isinstance(name, str | None):
        return item
    try:
        return File(b64decode(text, validate=True), kind, name)
    except ValueError:
        return item
