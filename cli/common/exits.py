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
  0    success
  1    invalid workflow, unsuccessful execution or failed check
  2    invalid arguments or settings
  3    no node is reachable
  4    the node refused the request
  5    the node could not start or stopped with an error (a restart may
       help), or a backup is unusable
  6    the node's data is unusable, and an operator must repair it
  7    waiting for approval (`thaiyyal-node approvals list`)
  130  interrupted by Ctrl-C"""


class Stop(click.ClickException):
    """Ends the command with a one-line message and one of the exit statuses above."""

    def __init__(self, message: str, status: int) -> None:
        super().__init__(with_node(message))
        self.exit_code = status  # type: ignore[misc]  # click reads it from the instance
