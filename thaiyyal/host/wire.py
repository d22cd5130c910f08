"""What passes between a node and a host. Both are started from the same files, so it has no version.

A frame is its length, a kind, a number and a body, which is packed data (contract/plain.py). The number names a call, a
connection or a question. What belongs to the call of a step is handed on to or from its runner.
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

# ---- to a host
CALL: Final = 1  # CALL_HEAD, then [step type, inputs, data, StepFacts or None]
DO: Final = 2  # [what, connection, arguments…]: see server.py
CANCEL: Final = 3  # a CALL or DO, which is answered all the same
ANSWER: Final = 4  # of the runner to a step: [question, value, Failure or None]
KEEP: Final = 5  # a connection: [type, fields]
RELEASE: Final = 6  # it is used no more
REACHED: Final = 7  # [question, value, Failure or None]
CANCELLING: Final = 8  # The execution of a CALL is cancelled. The step may finish, but must not start.

# ---- from a host
RESULT: Final = 11  # of a CALL or DO; of number 0: the package is loaded
FAILED: Final = 12  # … a Failure
LATE: Final = 13  # The CALL did not start, because it was too late or its execution was cancelled.
SAY: Final = 14  # [what, arguments…] of a step; an event of a reading, or None at its end
REACH: Final = 15  # of a connection: [question, host, port], or [question, path, None]
OPENED: Final = 16  # of a connection: a Failure, or None

HEAD: Final = struct.Struct("<IBQ")
CALL_HEAD: Final = struct.Struct("<Qd?")
"""Its connection (0: none); the time (CLOCK_BOOTTIME) from which on it must not start; has it marked values?"""

body_bytes_max: Final = 63 * 1024 * 1024
"""Of what a package's step is given, of its result, and of a trigger's event."""
unacknowledged_bytes_max: Final = 32 * 1024 * 1024
"""A trigger is asked for no more while its events that are not acknowledged have so many."""
message_values_max: Final = 600_000
"""A trigger's message of more is refused, and kept as JSON text: a node stands still while it takes values in."""
unacknowledged_values_max: Final = 2_000_000
"""A trigger is asked for no more while its events that are not acknowledged have so many, whatever their bytes."""


class HostSetup(NamedTuple):
    """What a host is started with, as JSON."""

    name: str  # of the package
    folder: str
    parent_pid: int
    address_space_bytes_max: int
    open_files_max: int
    user: tuple[int, int, str] | None  # whom it becomes: uid, gid, home
    hatch: int  # behind a wall: the descriptor by which it hands out its sockets; else -1
    ports: tuple[int, ...]


class Failure(NamedTuple):
    """An exception on its way."""

    message: str
    code: str
    retryable: bool = True
    type: str = "StepFailed"
    field: str = ""
    retry_after_s: int = 0


class StepFacts(NamedTuple):
    """See `StepContext`."""

    execution_id: str
    step_id: str
    attempt: int
    idempotency_key: str
    traceparent: str
    tracestate: str
    heartbeat_details: object


def take_frames(buffer: bytearray) -> list[tuple[int, int, bytes]]:
    """Takes those out of it that are complete: (kind, number, body). Raises ValueError for one that is too long."""
    found = []
    start, end, size = 0, len(buffer), HEAD.size
    while end - start >= size:
        length, kind, number = HEAD.unpack_from(buffer, start)
        if length > body_bytes_max + CALL_HEAD.size:
            raise ValueError(f"a frame of {length} bytes")
        if end - start - size < length:
            break
        start += size + length
        found.append((kind, number, bytes(buffer[start - length : start])))
    del buffer[:start]
    return found
