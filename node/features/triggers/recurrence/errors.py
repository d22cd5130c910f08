"""What is wrong with a rule or a calendar, and where."""

from __future__ import annotations


class WhenInvalid(ValueError):
    """The text is for people: what is wrong, and what to write instead."""

    def __init__(self, path: str, text: str) -> None:
        super().__init__(text)
        self.path = path  # as in the body: "when.cron", "closed[3].to"
