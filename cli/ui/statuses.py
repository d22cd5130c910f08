"""The colours and symbols of the statuses of executions and steps."""

from __future__ import annotations

from typing import Final

from rich.text import Text

COLOURS: Final = {
    "completed": "green",
    "failed": "red",
    "terminated": "red",
    "outcome_unknown": "red",
    "cancelled": "yellow",
    "cancelling": "yellow",
    "running": "cyan",
    "waiting": "blue",
    "paused": "blue",
    "skipped": "bright_black",
    "pending": "bright_black",
    "queued": "bright_black",
}
SYMBOLS: Final = {
    "completed": "✓",
    "failed": "✗",
    "outcome_unknown": "?",
    "cancelled": "■",
    "running": "▶",
    "waiting": "◷",
    "skipped": "–",
}


def status_text(status: str) -> Text:
    """Return the status styled with its colour."""
    return Text(status, style=COLOURS.get(status, ""))
