"""The updates and signals for the handlers of a workflow function, and the replies to its updates.

The rules are in node/coordinator/run/calls/mailbox.py. Field order is the on-disk format. Since feature level 21.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec import Struct

WAITING, RUNNING, COMPLETED, FAILED, REJECTED = "waiting", "running", "completed", "failed", "rejected"
INTERRUPTED: Final = "interrupted"
"""The status of an update whose handler was cancelled. A retry of the execution may still complete it."""
DROPPED: Final = "dropped"
"""The status of an update that never ran, because its execution ended or its handler was removed."""


class Message(Struct, array_like=True, frozen=True, gc=False):
    """An update or signal that no handler has taken yet. Its payload is in `Execution.signals`, in the same order."""

    name: str
    at: float
    key: str = ""  # The idempotency key of an update.
    by: str = ""


class Update(Struct, array_like=True, gc=False):
    """An update that an execution has received."""

    name: str
    digest: str  # See `Signal.digest`.
    status: str = WAITING
    reply: bytes = b""  # A loop item, whose `item` is the result or the error.


class Mailbox(Struct, array_like=True):
    """The state of a function's handlers."""

    waiting: list[Message] = []  # oldest first
    blocked: list[str] = []  # The handlers that could not start after the latest turn.
    updates: dict[str, Update] = {}  # by idempotency key
    refused: list[str] = []  # The keys of the latest rejected updates, which alone are retained.
    taken: int = 0  # The number of messages in the history.
    reply_bytes: int = 0  # The size of the replies to the updates among them.
    served: dict[str, str] = {}
    """The senders of the running updates that block a handler here and there, by key."""
    earlier: dict[str, str] = {}
    """The predecessor that has each of the latest updates, if the execution has no business key."""

    @property
    def is_due(self) -> bool:
        """Whether the function can take a waiting message."""
        return any(each.name not in self.blocked for each in self.waiting)

    def values(self) -> Iterator[bytes]:
        """Yield the replies."""
        return (each.reply for each in self.updates.values())
