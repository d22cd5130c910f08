"""Orders from a terminal, or from a pipe.

On a terminal a failure is told and the dialogue goes on. A script ends at its first failure: what follows would be
done at the wrong event.
"""

from __future__ import annotations

import shutil
import sys
from collections.abc import Iterable
from typing import Any, Final

import click

from cli import exits
from cli.agreements import tell_waits, what_next
from cli.debug import wording
from cli.debug.orders import Ask, CannotDo, Fork, Move, Order, completions, near_command, order_of
from cli.debug.stepper import Reply, Stepper
from cli.files import take_standard_input
from cli.forks import Wish, fork, fork_options
from cli.hints import with_node
from cli.output import note, print_json_line
from cli.questions import ask
from thaiyyal.client import ApiError, ClientError, Unreachable, WaitsForAgreement

_line_chars_max: Final = 1 << 20  # of a script; a node takes far less of an expression


def screen_width() -> int | None:
    """None: the output goes to no screen."""
    return max(20, shutil.get_terminal_size().columns - 1) if sys.stdout.isatty() else None


def say(lines: Iterable[str]) -> None:
    """On standard output."""
    for line in lines:
        click.echo(line)


def tell_failure(error: Exception, order: Order | None = None) -> int:
    """On standard error; the exit status that it stands for."""
    if isinstance(error, click.ClickException):
        lines, status = [wording.escaped(error.format_message())], error.exit_code
    elif isinstance(error, WaitsForAgreement):
        tell_waits(error)
        lines, status = what_next(error).splitlines(), exits.WAITS
    elif isinstance(error, ApiError):
        expression = order.expression if isinstance(order, Ask) else None
        lines, status = wording.refusal_lines(error, expression, screen_width()), exits.REFUSED
        if isinstance(order, Ask) and order.what == "value" and (near := near_command(order.expression)):
            lines.append(f"did you mean the command `{near}`?")
    else:
        lines = [wording.escaped(str(error))]
        status = exits.UNREACHABLE if isinstance(error, Unreachable) else exits.NOT_OK
    click.echo(with_node("Error: " + "\n".join(lines)), err=True)
    return status


class Dialogue:
    """With `as_json` each answer is one line of JSON, and nothing else is printed."""

    def __init__(self, addresses: list[str], stepper: Stepper, *, as_json: bool) -> None:
        self._addresses = addresses
        self._stepper = stepper
        self._as_json = as_json
        self._repeated: Order | None = None
        take_standard_input()

    def talk(self) -> None:
        """With a person, until `quit` or Ctrl-D."""
        self._edit_lines()
        while True:
            try:
                line = input(self._stepper.prompt).strip()
                if line == "" and self._repeated is None:
                    continue
                if self._take(line) is None:
                    return
            except KeyboardInterrupt:
                self._repeated = None
                click.echo()
            except UnicodeDecodeError:
                tell_failure(CannotDo("the line is not text in the encoding of this terminal"))
            except EOFError:
                click.echo()
                return

    def run_script(self) -> int:
        """The lines of standard input, but for empty ones and comments. The exit status."""
        is_empty = True
        while raw := sys.stdin.buffer.readline(_line_chars_max + 1):
            if len(raw) > _line_chars_max:
                return tell_failure(CannotDo(f"a line has more than {_line_chars_max} bytes"))
            try:
                line = raw.decode("utf-8-sig").strip()
            except UnicodeDecodeError:
                return tell_failure(CannotDo("the script is not UTF-8 text"))
            if not line or line.startswith("#"):
                continue
            is_empty = False
            if not self._as_json:
                click.echo(self._stepper.prompt + wording.escaped(line))
            status = self._take(line)
            if status != exits.OK:
                return status or exits.OK
        return (self._take("show") or exits.OK) if is_empty else exits.OK

    def _take(self, line: str) -> int | None:
        """Do what a line says, an empty one the last move. Its exit status; None: it ends the dialogue."""
        order, self._repeated = (None if line else self._repeated), None
        try:
            order = order or order_of(line)
            if order == "quit":
                return None
            self._follow(order)
        except (CannotDo, ClientError, click.ClickException) as error:
            return tell_failure(error, order)
        if isinstance(order, Move):
            self._repeated = order
        return exits.OK

    def _follow(self, order: Order) -> None:
        stepper = self._stepper
        stepper.width = screen_width()
        if isinstance(order, Fork):
            self._fork(order)
            return
        if order == "out":
            reply = ask(self._addresses, stepper.out)
        elif isinstance(order, str):
            reply = Reply(wording.help_lines(), {"help": wording.help_lines()})
        else:
            reply = ask(self._addresses, lambda client: stepper.follow(client, order))
        if self._as_json:
            print_json_line(reply.document)
        else:
            say(reply.lines)
        if isinstance(order, Ask) and not self._as_json:
            for line in wording.masked_lines(reply.document):
                note(line)

    def _fork(self, order: Fork) -> None:
        @click.command(help="Start a new execution from this event, or from before STEP.")
        @fork_options
        def command(**options: Any) -> None:
            if options["from_step"] is None and options["at"] is None:
                options["at"] = self._stepper.moment.at
            wish = Wish(**options)
            try:
                fork(self._addresses, self._stepper.place.execution, wish, as_json=self._as_json)
            except KeyboardInterrupt:
                if not wish.dry_run:
                    click.echo(with_node("\nit may have started: `thaiyyal-node list` shows it"), err=True)
                raise

        outer = click.get_current_context()
        try:
            context = command.make_context("fork", list(order.arguments), parent=outer)
        except click.exceptions.Exit:  # after its help
            return
        with context:
            command.invoke(context)

    def _edit_lines(self) -> None:
        """What was typed is kept in no file: expressions may hold what is marked."""
        try:
            import readline
        except ImportError:
            return

        def complete(begun: str, number: int) -> str | None:
            before = readline.get_line_buffer()[: readline.get_begidx()]
            inputs = self._stepper.moment.inputs
            found = completions(
                before, begun, steps=self._stepper.steps, inputs=inputs if isinstance(inputs, dict) else ()
            )
            return found[number] if number < len(found) else None

        readline.set_completer(complete)
        readline.set_completer_delims(" \t(),+*/%<>=!&|?:")
        is_libedit = "libedit" in (readline.__doc__ or "")
        readline.parse_and_bind("bind ^I rl_complete" if is_libedit else "tab: complete")
