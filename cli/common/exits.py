"""The exit statuses of the CLI, and the exception that ends a command with one."""

from __future__ import annotations

from typing import Final

import click

from cli.ui.hints import with_node

OK: Final = 0
NOT_OK: Final = 1  # An invalid workflow, an unsuccessful execution, a failed `doctor` check, or a `no`.
USAGE: Final = 2  # click's own status for bad arguments
UNREACHABLE: Final = 3
REFUSED: Final = 4
CANNOT_START: Final = 5
DATA_UNUSABLE: Final = 6
WAITS: Final = 7
INTERRUPTED: Final = 130

TEXT: Final = """\b
Exit status:
  0    it worked
  1    an invalid workflow, an execution that did not complete, a failed check
  2    bad arguments or settings
  3    no node answers
  4    the node refused the request
  5    the node cannot start now, or ended by an error: starting it again may
       help; or a copy cannot be used
  6    the node's data cannot be used: somebody has to look
  7    not yet: others have to agree first (`thaiyyal-node approvals list`)
  130  interrupted by Ctrl-C"""


class Stop(click.ClickException):
    """Ends the command with a one-line message and one of the exit statuses above."""

    def __init__(self, message: str, status: int) -> None:
        super().__init__(with_node(message))
        self.exit_code = status  # type: ignore[misc]  # click reads it from the instance
