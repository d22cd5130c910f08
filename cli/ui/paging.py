"""Reports on standard error that a command's list is incomplete, and how to see the rest.

Call these functions as soon as the list is fetched. The note is printed when the command ends, so that it follows the
output in every format, and an early return cannot skip it.
"""

from __future__ import annotations

import click

from cli.ui.hints import repeat_command_with
from cli.ui.output import note


def note_truncated(advice: str) -> None:
    """Report that there are more items than the command prints."""
    click.get_current_context().call_on_close(lambda: note(f"more: {advice}"))


def note_next_page(position: str | None, option: str = "--cursor") -> None:
    """Print the command that shows the next page. `position` is None on the last page."""
    if position is not None:
        note_truncated(repeat_command_with(option, position))


def note_limit_reached(is_truncated: bool) -> None:
    """Print the command with its highest `--limit`, for a list that has no cursor."""
    if not is_truncated:
        return
    context = click.get_current_context()
    [kind] = [each.type for each in context.command.params if each.name == "limit"]
    assert isinstance(kind, click.IntRange)
    if context.params["limit"] == kind.max:
        note_truncated(f"only the first {kind.max:,} are shown; use a filter to see the others")
    else:
        note_next_page(str(kind.max), "--limit")
