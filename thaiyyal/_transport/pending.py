"""Tracks the requests that a client is waiting for, so that a program can explain a long wait to its user."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

from thaiyyal.errors import ClientError

FIRST_WAIT_S: Final = 1.0
"""The wait of a request that starts a test run. It is short, because only the response reveals the execution's ID."""


@dataclass(eq=False, slots=True)
class PendingRequest:
    """A request that has not ended."""

    method: str
    path: str
    is_long_poll: bool
    """True if the request asks the node to wait, which includes event streams."""
    since: float = field(default_factory=time.monotonic)
    """The monotonic time at which the request started or last received data."""
    error: ClientError | None = None
    """The error of the previous attempt, if the client is retrying the request."""


class PendingRequests:
    """Holds the pending requests of one client, oldest first."""

    def __init__(self) -> None:
        self._requests: dict[PendingRequest, None] = {}

    def __iter__(self) -> Iterator[PendingRequest]:
        return iter(self._requests)

    @contextmanager
    def track(self, method: str, path: str, *, is_long_poll: bool = False) -> Iterator[PendingRequest]:
        """List a request as pending until the block ends."""
        request = PendingRequest(method, path, is_long_poll)
        self._requests[request] = None
        try:
            yield request
        finally:
            del self._requests[request]
