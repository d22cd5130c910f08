"""Reads debugger commands from a terminal or a pipe.

On a terminal, an error is printed and the session continues. A script stops at its first error, because later commands
would run at the wrong event.
"""

from __future__ import annotations

import io
import os
import shutil
import sys
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, cast

import click

from cli.approvals.change_request_output import next_steps_text, print_pending_approval
from cli.common import exits
from cli.common.consent import with_consent
from cli.common.files import take_standard_input
from cli.common.node_calls import FAIL_FAST, call_node
from cli.debugging.time_travel import formatting, paused_steps
from cli.debugging.time_travel.command_parser import (
    DebugCommand,
    DebugCommandError,
    ExpressionCommand,
    ForkCommand,
    MoveCommand,
    ResumeCommand,
    completions,
    parse_command,
    step_result_hint,
    suggest_command,
)
from cli.debugging.time_travel.data_source import TimeTravelSource, query_source
from cli.debugging.time_travel.stepper import DebugReply, Stepper
from cli.executions.forks import ForkArguments, fork, fork_options
from cli.ui.hints import with_node
from cli.ui.output import note, print_json_line
from node.language.loading.source import SAVE_AS_UTF8
from thaiyyal.client import ApiError, ApprovalRequired, ClientError, Unreachable

_line_chars_max: Final = 1 << 20  # per script line; a node accepts far shorter expressions


def screen_width() -> int | None:
    """Return the usable terminal width, or None if the output is not a terminal."""
    return max(20, shutil.get_terminal_size().columns - 1) if sys.stdout.isatty() else None


def echo_lines(lines: Iterable[str]) -> None:
    """Print lines to standard output."""
    for line in lines:
        click.echo(line)


def script_lines(stream: io.BufferedReader) -> Iterator[str]:
    """Yield a script's lines as they arrive, skipping blank lines and comments.

    The script must be UTF-8. Raises `DebugCommandError`.
    """
    text = io.TextIOWrapper(stream, "utf-8-sig", errors="replace")
    try:
        for number, line in enumerate(iter(lambda: text.readline(_line_chars_max + 1), ""), 1):
            if len(line) > _line_chars_max:
                raise DebugCommandError(f"line {number} has more than {_line_chars_max} characters")
            if not (line := line.strip().removeprefix("\ufeff")) or line.startswith("#"):
                continue
            if "\ufffd" in line or "\0" in line:
                raise DebugCommandError(f"line {number} is not UTF-8 text: {SAVE_AS_UTF8}")
            yield line
    finally:
        text.detach()


def report_failure(error: Exception, order: DebugCommand | None = None, steps: Collection[str] = ()) -> int:
    """Print an error to standard error and return its exit status. `steps` is used for suggestions."""
    if isinstance(error, click.ClickException):
        lines, status = [formatting.escape_unprintable(error.format_message())], error.exit_code
    elif isinstance(error, ApprovalRequired):
        print_pending_approval(error)
        lines, status = next_steps_text(error).splitlines(), exits.WAITS
    elif isinstance(error, ApiError):
        expression = order.expression if isinstance(order, ExpressionCommand) else None
        lines, status = formatting.api_error_lines(error, expression, screen_width()), exits.REFUSED
        if (
            isinstance(order, ExpressionCommand)
            and error.position == 0
            and (hint := step_result_hint(order.expression, steps))
        ):
            lines.append(hint)
        elif (
            isinstance(order, ExpressionCommand)
            and order.what == "value"
            and (suggestion := suggest_command(order.expression))
        ):
            lines.append(f"did you mean the command `{suggestion}`?")
    else:
        lines = [formatting.escape_unprintable(str(error))]
        status = exits.UNREACHABLE if isinstance(error, Unreachable) else exits.NOT_OK
    click.echo(with_node("Error: " + "\n".join(lines)), err=True)
    return status


class DebugRepl:
    """The debugger's command loop. With `as_json`, each response is one line of JSON, and nothing else is printed."""

    def __init__(
        self, addresses: list[str], stepper: Stepper, *, as_json: bool, bundle: TimeTravelSource | None = None
    ) -> None:
        """Create the loop. If `bundle` is given, it is queried instead of a node."""
        self._addresses = addresses
        self._bundle = bundle
        self._stepper = stepper
        self._as_json = as_json
        self._repeated: DebugCommand | None = None
        take_standard_input()

    def run_interactive(self) -> None:
        """Prompt for commands until `quit` or Ctrl-D."""
        self._enable_line_editing()
        while True:
            try:
                line = input(self._stepper.prompt).strip()
                if line == "" and self._repeated is None:
                    continue
                if self._run_line(line) is None:
                    return
            except KeyboardInterrupt:
                self._repeated = None
                click.echo()
            except UnicodeDecodeError:
                report_failure(DebugCommandError("the line is not valid in this terminal's encoding"))
            except EOFError:
                click.echo()
                return

    def run_script(self) -> int:
        """Run the commands on standard input and return the exit status."""
        is_empty = True
        try:
            for line in script_lines(cast(io.BufferedReader, sys.stdin.buffer)):
                is_empty = False
                if not self._as_json:
                    click.echo(self._stepper.prompt + formatting.escape_unprintable(line))
                status = self._run_line(line)
                if status != exits.OK:
                    return status or exits.OK
        except DebugCommandError as error:
            return report_failure(error)
        return (self._run_line("show") or exits.OK) if is_empty else exits.OK

    def _run_line(self, line: str) -> int | None:
        """Run one line and return its exit status, or None to quit. An empty line repeats the last move."""
        debug_command, self._repeated = (None if line else self._repeated), None
        try:
            debug_command = debug_command or parse_command(line)
            if debug_command == "quit":
                return None
            self._execute(debug_command)
        except (DebugCommandError, ClientError, click.ClickException) as error:
            return report_failure(error, debug_command, self._stepper.steps)
        if isinstance(debug_command, MoveCommand):
            self._repeated = debug_command
        return exits.OK

    def _execute(self, debug_command: DebugCommand) -> None:
        stepper = self._stepper
        stepper.width = screen_width()
        if isinstance(debug_command, ForkCommand):
            self._fork(debug_command)
            return
        if isinstance(debug_command, ResumeCommand):
            self._require_cluster(debug_command.what)
            id, value = stepper.position.execution, paused_steps.value_argument(debug_command)

            def send(is_confirmed: bool) -> DebugReply:
                given = {**value, "repeat_writes": True} if is_confirmed and "input" in value else value
                return call_node(
                    self._addresses,
                    lambda client: paused_steps.resume_or_skip(client, id, debug_command, given),
                )

            reply = with_consent(send, debug_command.yes)
        elif debug_command == "out":
            reply = query_source(self._addresses, self._bundle, stepper.out)
        elif debug_command == "locals":
            self._require_cluster("locals")
            reply = call_node(self._addresses, stepper.locals)
        elif isinstance(debug_command, str):
            reply = DebugReply(formatting.help_lines(), {"help": formatting.help_lines()})
        else:
            reply = query_source(
                self._addresses, self._bundle, lambda source: stepper.execute(source, debug_command)
            )
        if self._as_json:
            print_json_line(reply.document)
        else:
            echo_lines(reply.lines)
        if isinstance(debug_command, ExpressionCommand) and not self._as_json:
            for line in formatting.masked_lines(reply.document):
                note(line)

    def _require_cluster(self, debug_command: str) -> None:
        if self._bundle is not None:
            there = f"`thaiyyal-node debug inspect {self._stepper.position.execution}`"
            raise DebugCommandError(
                f"{debug_command} needs a cluster, not a file: use {there} on the cluster that ran it"
            )

    def _fork(self, debug_command: ForkCommand) -> None:
        self._require_cluster("fork")

        @click.command(help="Start a new execution from this event, or from before STEP.")
        @fork_options
        def command(**options: Any) -> None:
            if options["from_step"] is None and options["at"] is None:
                options["at"] = self._stepper.state.at
            if options["workflow"] is not None:  # no shell has expanded `~`
                options["workflow"] = os.path.expanduser(options["workflow"])
            fork_request = ForkArguments(**options)
            try:
                fork(
                    self._addresses,
                    self._stepper.position.execution,
                    self._in_round(fork_request),
                    as_json=self._as_json,
                )
            except KeyboardInterrupt:
                if not fork_request.dry_run:
                    click.echo(
                        with_node("\nthe fork may have started: `thaiyyal-node executions list` shows it"),
                        err=True,
                    )
                raise
            if not fork_request.dry_run:
                self._warn_if_paused()

        outer = click.get_current_context()
        try:
            context = command.make_context("fork", list(debug_command.arguments), parent=outer)
        except click.exceptions.Exit:  # raised after --help
            return
        with context:
            command.invoke(context)

    def _warn_if_paused(self) -> None:
        origin = self._stepper.position.execution
        with suppress(ClientError):  # the fork has already started
            if text := call_node(
                self._addresses,
                lambda client: paused_steps.paused_source_warning(client, origin),
                retry=FAIL_FAST,
            ):
                note(text)

    def _in_round(self, fork_request: ForkArguments) -> ForkArguments:
        """Use the current round for a step that was given without one."""
        moment = self._stepper.state
        if fork_request.path is None:
            for step in moment.execution.steps or ():
                if step.id == fork_request.from_step and step.path == moment.path[: len(step.path)]:
                    return replace(fork_request, path=step.path)
        return fork_request

    def _enable_line_editing(self) -> None:
        """Enable completion. No history file is written, because expressions may contain classified data."""
        try:
            import readline
        except ImportError:
            return

        def complete(prefix: str, number: int) -> str | None:
            before = readline.get_line_buffer()[: readline.get_begidx()]
            inputs = self._stepper.state.inputs
            found = completions(
                before, prefix, steps=self._stepper.steps, inputs=inputs if isinstance(inputs, dict) else ()
            )
            return found[number] if number < len(found) else None

        readline.set_completer(complete)
        readline.set_completer_delims(" \t(),+*/%<>=!&|?:")
        is_libedit = "libedit" in (readline.__doc__ or "")
        readline.parse_and_bind("bind ^I rl_complete" if is_libedit else "tab: complete")
