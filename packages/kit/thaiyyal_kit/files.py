"""Shared code for steps that read and write files."""

from __future__ import annotations

import json
import mimetypes
import posixpath
from datetime import date
from typing import Any, Final

from thaiyyal import File, StepFailed
from thaiyyal_kit.bounds import invalid

file_bytes_max: Final = 24 << 20  # Well below the message size limit between workers and the leader.

INPUT: Final[Any] = object()
"""A default that means "use the step's input". It is not None, because a template can evaluate to null."""

_OFFICE: Final = "application/vnd.openxmlformats-officedocument"
_TYPES: Final = mimetypes.types_map | {
    ".docx": f"{_OFFICE}.wordprocessingml.document",
    ".xlsx": f"{_OFFICE}.spreadsheetml.sheet",
    ".gz": "application/gzip",
    ".webp": "image/webp",
}


def type_of(name: str) -> str:
    return _TYPES.get(posixpath.splitext(name)[1].lower(), "application/octet-stream")


def what_was_read(value: Any) -> Any:
    """Return the file or text from the result of a `read` step. Any other value is returned unchanged."""
    if isinstance(value, dict) and {"file", "text", "size", "next"} <= value.keys():
        return value["text"] if value["file"] is None else value["file"]
    return value


def content_of(value: Any) -> bytes:
    """Return the bytes to write: a file unchanged, a string as UTF-8, and any other value as JSON.

    The result of a `read` step is replaced with its file or text first.
    """
    if (value := what_was_read(value)) is None:
        raise invalid("there is nothing to write: set content, or connect an edge to this step")
    if isinstance(value, bytes):
        return value
    return (value if isinstance(value, str) else as_json(value, "content")).encode()


def as_json(value: Any, field: str) -> str:
    """Return the value as JSON, with dates in ISO 8601 format."""

    def shown(part: Any) -> str:
        if isinstance(part, date):
            return part.isoformat()
        raise invalid(f"{field} contains a file, which JSON cannot hold: convert it to a string first")

    return json.dumps(value, ensure_ascii=False, allow_nan=False, default=shown, separators=(",", ":"))


def check_range(after: int | None, limit: int | None) -> None:
    if (after or 0) < 0 or (limit is not None and not 1 <= limit <= file_bytes_max):
        raise invalid(f"after and limit count bytes: after from 0, limit from 1 to {file_bytes_max}")


def file_too_large(name: str) -> StepFailed:
    text = f"{name} has more than {file_bytes_max >> 20} MiB: read it in parts, with limit and after"
    return StepFailed(text, code="result_too_large", retryable=False)


def file_or_text(file: File, encoding: str | None) -> tuple[File | None, str | None]:
    """Return `(None, text)` if an encoding is given, and `(file, None)` otherwise."""
    try:
        return (None, file.decode(encoding)) if encoding else (file, None)
    except LookupError:
        raise invalid(f"encoding {encoding!r} is not known: give one such as utf-8 or cp1252") from None
    except UnicodeError as error:
        text = f"{file.name} is not {encoding} ({error}): give its encoding, or none to get a file"
        raise StepFailed(text, code="not_text", retryable=False) from None
