"""Creates the Rich consoles. Long lines are left for the terminal to wrap, so that they can be copied intact."""

from __future__ import annotations

import sys
from typing import Any, Final

from rich.console import Console

# The table width for files and pipes.
_plain_width: Final = 160


class _Console(Console):
    """A console that treats all text literally, so that user content is never parsed as markup."""

    def __init__(self, **options: Any) -> None:
        super().__init__(highlight=False, markup=False, emoji=False, **options)

    def on_broken_pipe(self) -> None:
        """Raise the error for main.py to handle. By default, Rich would exit with status 1."""
        raise BrokenPipeError


def out_console() -> Console:
    """Return a console for standard output."""
    width = None if sys.stdout.isatty() else _plain_width
    return _Console(soft_wrap=True, width=width)


def err_console() -> Console:
    """Return a console for standard error."""
    return _Console(stderr=True, soft_wrap=True)


def live_console(*, stderr: bool = False) -> Console:
    """Return a console for displays that are redrawn in place, whose lines are cropped to fit the screen."""
    return _Console(stderr=stderr)
