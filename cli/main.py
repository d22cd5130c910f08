"""The CLI's entry point and root command group. All errors become a message and an exit status here."""

from __future__ import annotations

import errno
import io
import os
import re
import sys
from collections.abc import Iterable, Sequence
from typing import Any, Final

import click

from cli.command_registry import CommandGroup, commands_by_section, load_command
from cli.common import exits
from cli.project.layout import find_project
from cli.ui.hints import ARGUMENTS_KEY, program_name, with_node, with_program_name
from node.system.interpreter import single_file
from node.system.startup import permanent_objects

EPILOG: Final = f"""{exits.TEXT}

\b
Shell completion, for bash (zsh and fish are similar):
  eval "$(_THAIYYAL_NODE_COMPLETE=bash_source thaiyyal-node)"
"""


class HelpFormatter(click.HelpFormatter):
    """A help formatter that never wraps text in backticks, so that it can be copied."""

    def write_text(self, text: str) -> None:
        """Write a paragraph without wrapping its code spans."""
        super().write_text(_protect_code_spans(text))

    def write_dl(self, rows: Iterable[tuple[str, str]], col_max: int = 30, col_spacing: int = 2) -> None:
        """Write a definition list without wrapping its code spans."""
        super().write_dl([(name, _protect_code_spans(text)) for name, text in rows], col_max, col_spacing)

    def getvalue(self) -> str:
        """Return the help text, with the program name that the user invoked."""
        return with_program_name(super().getvalue().translate(_FROM_NONBREAKING))


# click does not wrap at non-breaking spaces and hyphens.
_TO_NONBREAKING: Final = str.maketrans(" \n-", "\u00a0\u00a0\u2011")
_FROM_NONBREAKING: Final = str.maketrans("\u00a0\u2011", " -")
click.Context.formatter_class = HelpFormatter


def _protect_code_spans(text: str) -> str:
    return re.sub(r"`[^`]{1,70}`", lambda found: found[0].translate(_TO_NONBREAKING), text)


class _OutputClosed(Exception):
    """The process that was reading standard output has closed it."""


class RootGroup(CommandGroup):
    """The root group, which lists its commands in sections and reports their errors."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, and save them for commands that suggest a follow-up command."""
        ctx.meta[ARGUMENTS_KEY] = tuple(args)
        return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command and report its errors while the context still knows which node was called.

        A closed pipe (`head`, `less`) is passed on as `_OutputClosed`, because click would treat it as a failure.
        """
        try:
            return super().invoke(ctx)
        except BrokenPipeError:
            raise _OutputClosed from None
        except click.ClickException, click.exceptions.Exit, click.Abort:
            raise
        except Exception as error:
            return _report_client_error(error)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands by section."""
        for title, section in commands_by_section().items():
            if section:
                with formatter.section(title):
                    formatter.write_dl(
                        [(name, command.get_short_help_str(200)) for name, command in section.items()]
                    )


def _show_version(context: click.Context, parameter: click.Parameter, requested: bool) -> None:
    if requested:
        from cli.about.commands.version import version_line

        click.echo(version_line())
        context.exit()


@click.group(
    cls=RootGroup,
    epilog=EPILOG,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110},
    no_args_is_help=True,
)
@click.option(
    "--version",
    is_flag=True,
    expose_value=False,
    is_eager=True,
    callback=_show_version,
    help="Show the version and exit.",
)
def commands() -> None:
    """Run durable workflows on one machine or on a cluster, with no database or broker.

    \b
    First steps:
      thaiyyal-node init shop && cd shop   # Create a project
      thaiyyal-node dev                    # Run it, and reload it on each save
      thaiyyal-node COMMAND --help         # Show options and examples
    """


def main(arguments: Sequence[str] | None = None) -> None:
    """Run the CLI and exit. This is the entry point of `thaiyyal-node` and `python -m cli.main`."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:  # The stream was closed at startup.
            setattr(sys, name, open(os.devnull, mode))  # noqa: SIM115 - until the process ends
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.encoding.lower() != "utf-8":
        sys.stdout.reconfigure(errors="replace")
    try:
        status = _run(arguments)
        sys.stdout.flush()
    except _OutputClosed, BrokenPipeError:
        _discard_stdout()
        status = exits.OK
    except OSError as error:
        status = _report_output_error(error)
    sys.exit(status)


def _discard_stdout() -> None:
    """Redirect standard output to the null device, so that the interpreter's final flush cannot fail."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def _report_output_error(error: OSError) -> int:
    """Report a failure to write the output, usually a full disk with `> FILE`. Re-raise any other error."""
    if error.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO) or error.filename is not None:
        raise error
    _discard_stdout()
    click.echo(f"Error: the output cannot be written: {error.strerror}", err=True)
    return exits.NOT_OK


def _preload(name: str, options: Sequence[str]) -> None:
    """Import the command that this process was started for, as cheaply as possible."""
    with permanent_objects():
        if isinstance(load_command(name), CommandGroup) and options:
            load_command(f"{name} {options[0]}")


def _run(arguments: Sequence[str] | None) -> int:
    try:
        if arguments is None and len(sys.argv) > 1:
            _preload(sys.argv[1], sys.argv[2:])
        result: Any = commands.main(
            args=None if arguments is None else list(arguments),
            prog_name=program_name() if single_file() else "thaiyyal-node",
            complete_var="_THAIYYAL_NODE_COMPLETE",
            standalone_mode=False,
        )
        return result if isinstance(result, int) else exits.OK
    except click.exceptions.Abort:
        return exits.INTERRUPTED
    except KeyboardInterrupt:
        return exits.INTERRUPTED
    except click.ClickException as error:
        error.show()
        return error.exit_code
    except SystemExit as ended:
        return ended.code if isinstance(ended.code, int) else exits.OK
    except _OutputClosed, BrokenPipeError:
        raise
    except Exception as error:
        return _report_client_error(error)


def _report_client_error(error: Exception) -> int:
    """Print a client error and return its exit status. Any other exception is a bug, and keeps its traceback."""
    from thaiyyal._transport.endpoints import CaUnreadable, ConsistencyUnknown
    from thaiyyal.client import (
        ApiError,
        ApprovalRequired,
        ChangeRequestNotExecuted,
        ResponseLost,
        Unreachable,
        Untrusted,
    )

    if isinstance(error, UnicodeEncodeError) and "surrogates" in error.reason:
        click.echo("Error: an argument or an environment variable is not valid UTF-8", err=True)
        return exits.USAGE
    if isinstance(error, ValueError) and any(
        each in str(error) for each in ("Out of range float", "NaN and infinity")
    ):
        click.echo(
            "Error: a number in the input exceeds the maximum of 1.8e308; for a workflow, "
            "`thaiyyal-node validate FILE` shows its line",
            err=True,
        )
        return exits.NOT_OK
    if isinstance(error, OSError) and not isinstance(error, CaUnreadable):
        return _report_output_error(error)
    if isinstance(error, CaUnreadable | ConsistencyUnknown):
        click.echo(f"Error: {error}", err=True)
        return exits.USAGE
    if isinstance(error, Untrusted):
        click.echo(f"Error: {error}", err=True)
        click.echo(
            "Set THAIYYAL_CA=FILE to the cluster's CA: `security/ca.crt` in any node's data directory, or "
            "`curl -k https://HOST:PORT/v1/ca.crt` (compare the fingerprint: docs/security/authentication.md).",
            err=True,
        )
        return exits.UNREACHABLE
    if isinstance(error, Unreachable):
        click.echo(f"Error: {error}", err=True)
        start = "dev" if find_project() else "start"
        click.echo(
            with_program_name(
                f"Start a node with `thaiyyal-node {start}`, or choose another with --node HOST:PORT."
            ),
            err=True,
        )
        return exits.UNREACHABLE
    if isinstance(error, ApprovalRequired):
        from cli.approvals.change_request_output import next_steps_text, print_pending_approval

        print_pending_approval(error)
        click.echo(with_node(next_steps_text(error)), err=True)
        return exits.WAITS
    if isinstance(error, ChangeRequestNotExecuted | ResponseLost):
        from cli.ui.text import one_line

        click.echo(f"Error: {one_line(str(error))}", err=True)
        return exits.NOT_OK
    if isinstance(error, ApiError):
        click.echo(with_node(f"Error: {error.detail or error.title} ({error.code})"), err=True)
        for problem in error.problems:
            line = f"{problem.get('path') or 'workflow'}: {problem.get('message')}"
            if line != error.detail and str(problem.get("message")) not in error.detail:
                click.echo(f"  {line}", err=True)
        if error.code == "no_such_route":
            click.echo("The node may be older than this program. Upgrade the node first.", err=True)
        elif error.what_to_do:
            click.echo(with_node(error.what_to_do), err=True)
        return exits.REFUSED
    raise error


if __name__ == "__main__":
    main()
