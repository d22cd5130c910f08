"""The error for an invalid rule or calendar."""

from __future__ import annotations


class WhenInvalid(ValueError):
    """A schedule's `when` or a calendar is invalid. The message tells the user what to write instead."""

    def __init__(self, path: str, text: str) -> None:
        super().__init__(text)
        self.path = path  # The field in the request body, such as "when.cron" or "closed[3].to".
