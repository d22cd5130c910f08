"""A command that does not fit the state."""

from __future__ import annotations


class Refusal(Exception):
    """Raised where the log is applied, before anything has changed. `code` as in `effects.Refused`, which the proposer
    is answered with; `limit` names the bound of an `overloaded`. `bars_next`: the command behind this one in its entry
    is refused with it."""

    def __init__(self, code: str, message: str, limit: str = "", refuses_next: bool = False) -> None:
        super().__init__(message)
        self.code = code
        self.message = message
        self.limit = limit
        self.bars_next = refuses_next
