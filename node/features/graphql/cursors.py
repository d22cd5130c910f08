"""Encodes log positions as opaque cursors for clients.

A cursor identifies its cluster, because a restored cluster restarts its log indexes. The format allows for positions in
several logs.
"""

from __future__ import annotations

import base64
import hashlib
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from node.api.responses.problems import ApiError

_CHARS_MAX: Final = 2000
_decode: Final = msgspec.msgpack.Decoder(tuple[bytes, list[Annotated[int, Meta(ge=0)]]]).decode


def log_name(cluster_id: str, epoch: int) -> str:
    """Return what a cursor must name instead of the cluster's ID, because a moved tenant has another log."""
    return f"{cluster_id}/{epoch}" if epoch > 0 else cluster_id


def cursor_of(cluster_id: str, index: int) -> str:
    """Return the cursor that resumes after the log entry `index`."""
    return (
        base64.urlsafe_b64encode(msgspec.msgpack.encode((_cluster_fingerprint(cluster_id), [index])))
        .decode()
        .rstrip("=")
    )


def cursor_bytes(cursor: str) -> bytes:
    """Decode the unpadded, URL-safe Base64 of a cursor. Raises `ValueError` for any other character."""
    return base64.b64decode(cursor, b"-_", padded=False, ignorechars=b"")


def index_of(cluster_id: str, cursor: str) -> int | None:
    """Return a cursor's log index, or None if it is from another cluster or set of logs.

    Raises `ApiError` if the cursor is malformed.
    """
    try:
        fingerprint, indexes = _decode(cursor_bytes(cursor[:_CHARS_MAX]))
    except ValueError, msgspec.MsgspecError:
        advice = "Pass the value of `changesCursor`, or the `cursor` of a message."
        raise ApiError(
            "invalid_value", f"after: {cursor[:100]!r} is not a valid changes cursor", what_to_do=advice
        ) from None
    return int(indexes[0]) if fingerprint == _cluster_fingerprint(cluster_id) and len(indexes) == 1 else None


def _cluster_fingerprint(cluster_id: str) -> bytes:
    return hashlib.sha256(cluster_id.encode()).digest()[:6]
