"""Run the Python interpreter that this program uses.

All arguments are passed to Python. Packages that pip installs are available to the steps on nodes that this program
starts. With the single-file executable, they survive updates, in the folder that `thaiyyal-node self version` shows.

\b
Example:
  thaiyyal-node self python -m pip install pandas
  thaiyyal-node self python -m unittest
"""

from __future__ import annotations

import os
import shlex
import sys
from importlib.util import find_spec
from pathlib import Path

import click

from cli.common import exits
from cli.single_file.packages import is_foreign, stale_packages_warning
from cli.ui.hints import program_name
from node.system.interpreter import single_file

PARENT = "self"


class _Verbatim(click.Command):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Pass every argument through, except a lone `--help`. Python's own help is available as `-h`."""
        return super().parse_args(ctx, args if args == ["--help"] else ["--", *args])


@click.command(cls=_Verbatim, context_settings={"help_option_names": ["--help"]})
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def command(arguments: tuple[str, ...]) -> None:
    if arguments[:2] == ("-m", "pip"):
        _check_pip(arguments[2:])
    if single_file() and (warning := stale_packages_warning(Path(sys.prefix), shlex.quote(program_name()))):
        click.echo(f"Warning: {warning}", err=True)
    os.execv(sys.executable, [sys.executable, *arguments])  # noqa: S606 - no shell


def _check_pip(arguments: tuple[str, ...]) -> None:
    if find_spec("pip") is None:
        instead = shlex.join(["uv", "pip", *arguments, "--python", sys.executable])
        raise exits.Stop(
            f"this environment has no pip, which is usual if uv created it. With uv, run: {instead}",
            exits.NOT_OK,
        )
    if single_file() and sys.prefix != sys.base_prefix and is_foreign(Path(sys.prefix)):
        raise exits.Stop(
            f"{sys.prefix} belongs to a different Python. Set THAIYYAL_PACKAGES to a new folder", exits.USAGE
        )
