"""The wire protocol between a node and a package host. It has no version, because both run the same files.

A frame consists of a length, a kind, a number and a body (see `thaiyyal/contract/serialization.py`). The number
identifies an operation or a connection. Runners use the frames about connections too.
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

# ---- to a host
DO: Final = 2  # [operation, connection, arguments…]; see server.py
CANCEL: Final = 3  # cancels a DO, which still gets a response
KEEP: Final = 5  # registers a connection: [type, fields]
RELEASE: Final = 6  # the connection is no longer needed
REACHED: Final = 7  # the response to REACH: [request number, value, Failure or None]

# ---- from a host
RESULT: Final = 11  # a DO succeeded; with number 0, the package has loaded
FAILED: Final = 12  # a DO or loading failed: a Failure
SAY: Final = 14  # an event from a trigger, and None at its end
# a connection requests access: [request number, host, port] or [request number, path, None]
REACH: Final = 15
OPENED: Final = 16  # a connection opened (None) or failed (a Failure)

HEAD: Final = struct.Struct("<IBQ")

body_bytes_max: Final = 63 * 1024 * 1024
"""The size limit for the result of an operation, and for a trigger event."""
unacknowledged_bytes_max: Final = 32 * 1024 * 1024
"""The size of unacknowledged events at which the host stops reading from a trigger."""
message_values_max: Final = 600_000
"""The maximum number of values in a trigger message. The node is blocked while it decodes them.

A larger message is rejected, and stored as JSON text.
"""
unacknowledged_values_max: Final = 2_000_000
"""The number of values in unacknowledged events at which the host stops reading, whatever their size."""


class HostSetup(NamedTuple):
    """The startup configuration of a host, which is passed as JSON."""

    name: str  # the package name
    folder: str
    msgspec_init: str  # the path of the node's `msgspec/__init__.py`
    parent_pid: int
    address_space_bytes_max: int
    open_files_max: int
    user: tuple[int, int, str] | None  # the uid, gid and home directory to switch to
    hatch: int  # the descriptor for passing sockets out of the sandbox, or -1 without a sandbox
    ports: tuple[int, ...]


class Failure(NamedTuple):
    """The serialized form of an exception."""

    message: str
    code: str
    retryable: bool = True
    type: str = "StepFailed"
    field: str = ""
    retry_after_s: int = 0


def take_frames(buffer: bytearray) -> list[tuple[int, int, bytes]]:
    """Remove the complete frames from the buffer, and return them as `(kind, number, body)`.

    An oversized frame raises `ValueError`.
    """
    found = []
    start, end, size = 0, len(buffer), HEAD.size
    while end - start >= size:
        length, kind, number = HEAD.unpack_from(buffer, start)
        if length > body_bytes_max:
            raise ValueError(f"invalid frame length: {length} bytes")
        if end - start - size < length:
            break
        start += size + length
        found.append((kind, number, bytes(buffer[start - length : start])))
    del buffer[:start]
    return found
