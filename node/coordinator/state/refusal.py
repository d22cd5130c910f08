"""The exception that rejects a command which is not valid in the current state."""

from __future__ import annotations


class Refusal(Exception):
    """Raised while a command is applied, before anything has changed.

    The proposer receives a `CommandRefused` with the same `code`. For `overloaded`, `limit` names the limit. With
    `refuses_next`, the next command in the same log entry is rejected too.
    """

    def __init__(self, code: str, message: str, limit: str = "", refuses_next: bool = False) -> None:
        super().__init__(message)
        self.code = code
        self.message = message
        self.limit = limit
        self.bars_next = refuses_next
