"""Orders from a terminal, or from a pipe.

On a terminal a failure is told and the dialogue goes on. A script ends at its first failure: what follows would be
done at the wrong event.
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

from cli import exits
from cli.agreements import tell_waits, what_next
from cli.debug import held, wording
from cli.debug.orders import (
    Ask,
    CannotDo,
    Fork,
    LetGo,
    Move,
    Order,
    completions,
    near_command,
    order_of,
    step_as_value,
)
from cli.debug.recorded import Recorded, ask_about
from cli.debug.stepper import Reply, Stepper
from cli.files import take_standard_input
from cli.forks import Wish, fork, fork_options
from cli.hints import with_node
from cli.output import note, print_json_line
from cli.questions import IMPATIENT, ask
from cli.write_advice import warn_first
from thaiyyal.client import ApiError, ClientError, Unreachable, WaitsForAgreement
from workflow.source import encoding_of

_line_chars_max: Final = 1 << 20  # of a script; a node takes far less of an expression


def screen_width() -> int | None:
    """None: the output goes to no screen."""
    return max(20, shutil.get_terminal_size().columns - 1) if sys.stdout.isatty() else None


def say(lines: Iterable[str]) -> None:
    """On standard output."""
    for line in lines:
        click.echo(line)


def script_lines(stream: io.BufferedReader) -> Iterator[str]:
    """Each as soon as it has come, in whatever Unicode a shell or an editor writes; but for empty ones and comments.
    Raises CannotDo."""
    encoding, mark_length = encoding_of(stream.peek(4))
    stream.read(mark_length)
    text = io.TextIOWrapper(stream, encoding, errors="replace")
    try:
        for number, line in enumerate(iter(lambda: text.readline(_line_chars_max + 1), ""), 1):
            if len(line) > _line_chars_max:
                raise CannotDo(f"line {number} has more than {_line_chars_max} characters")
            if not (line := line.strip().removeprefix("\ufeff")) or line.startswith("#"):
                continue
            if "\ufffd" in line:
                raise CannotDo(f"line {number} is not {encoding.upper()} text: save the script as UTF-8")
            yield line
    finally:
        text.detach()


def tell_failure(error: Exception, order: Order | None = None, steps: Collection[str] = ()) -> int:
    """On standard error; the exit status that it stands for. `steps`: those that the order may have meant."""
    if isinstance(error, click.ClickException):
        lines, status = [wording.escaped(error.format_message())], error.exit_code
    elif isinstance(error, WaitsForAgreement):
        tell_waits(error)
        lines, status = what_next(error).splitlines(), exits.WAITS
    elif isinstance(error, ApiError):
        expression = order.expression if isinstance(order, Ask) else None
        lines, status = wording.refusal_lines(error, expression, screen_width()), exits.REFUSED
        if (
            isinstance(order, Ask)
            and error.position == 0
            and (hint := step_as_value(order.expression, steps))
        ):
            lines.append(hint)
        elif isinstance(order, Ask) and order.what == "value" and (near := near_command(order.expression)):
            lines.append(f"did you mean the command `{near}`?")
    else:
        lines = [wording.escaped(str(error))]
        status = exits.UNREACHABLE if isinstance(error, Unreachable) else exits.NOT_OK
    click.echo(with_node("Error: " + "\n".join(lines)), err=True)
    return status


class Dialogue:
    """With `as_json` each answer is one line of JSON, and nothing else is printed."""

    def __init__(
        self, addresses: list[str], stepper: Stepper, *, as_json: bool, bundle: Recorded | None = None
    ) -> None:
        """`bundle`: it is asked, and no node."""
        self._addresses = addresses
        self._bundle = bundle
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
        try:
            for line in script_lines(cast(io.BufferedReader, sys.stdin.buffer)):
                is_empty = False
                if not self._as_json:
                    click.echo(self._stepper.prompt + wording.escaped(line))
                status = self._take(line)
                if status != exits.OK:
                    return status or exits.OK
        except CannotDo as error:
            return tell_failure(error)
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
            return tell_failure(error, order, self._stepper.steps)
        if isinstance(order, Move):
            self._repeated = order
        return exits.OK

    def _follow(self, order: Order) -> None:
        stepper = self._stepper
        stepper.width = screen_width()
        if isinstance(order, Fork):
            self._fork(order)
            return
        if isinstance(order, LetGo):
            self._need_cluster(order.what)
            id, value = stepper.place.execution, held.value_of(order)
            if "input" in value:
                warn_first(self._addresses, lambda client: held.edit_warning(client, id, order), yes=False)
            reply = ask(self._addresses, lambda client: held.let_go(client, id, order, value))
        elif order == "out":
            reply = ask_about(self._addresses, self._bundle, stepper.out)
        elif isinstance(order, str):
            reply = Reply(wording.help_lines(), {"help": wording.help_lines()})
        else:
            reply = ask_about(self._addresses, self._bundle, lambda recorded: stepper.follow(recorded, order))
        if self._as_json:
            print_json_line(reply.document)
        else:
            say(reply.lines)
        if isinstance(order, Ask) and not self._as_json:
            for line in wording.masked_lines(reply.document):
                note(line)

    def _need_cluster(self, order: str) -> None:
        if self._bundle is not None:
            there = f"`thaiyyal-node debug {self._stepper.place.execution}`"
            raise CannotDo(f"{order} needs a cluster, and this is a file: use {there} at the one that ran it")

    def _fork(self, order: Fork) -> None:
        self._need_cluster("fork")

        @click.command(help="Start a new execution from this event, or from before STEP.")
        @fork_options
        def command(**options: Any) -> None:
            if options["from_step"] is None and options["at"] is None:
                options["at"] = self._stepper.moment.at
            if options["workflow"] is not None:  # no shell has read this line
                options["workflow"] = os.path.expanduser(options["workflow"])
            wish = Wish(**options)
            try:
                fork(
                    self._addresses,
                    self._stepper.place.execution,
                    self._in_round(wish),
                    as_json=self._as_json,
                )
            except KeyboardInterrupt:
                if not wish.dry_run:
                    click.echo(with_node("\nit may have started: `thaiyyal-node list` shows it"), err=True)
                raise
            if not wish.dry_run:
                self._tell_if_held()

        outer = click.get_current_context()
        try:
            context = command.make_context("fork", list(order.arguments), parent=outer)
        except click.exceptions.Exit:  # after its help
            return
        with context:
            command.invoke(context)

    def _tell_if_held(self) -> None:
        origin = self._stepper.place.execution
        with suppress(ClientError):  # the fork has started all the same
            if text := ask(self._addresses, lambda client: held.after_fork(client, origin), retry=IMPATIENT):
                note(text)

    def _in_round(self, wish: Wish) -> Wish:
        """A STEP without its round is that of the present one."""
        moment = self._stepper.moment
        if wish.path is None:
            for step in moment.execution.steps or ():
                if step.id == wish.from_step and step.path == moment.path[: len(step.path)]:
                    return replace(wish, path=step.path)
        return wish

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
