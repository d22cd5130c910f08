"""Step through an execution, forwards and backwards: its values at any event, and where they came from.

On a terminal it is a dialogue, in which `help` lists the commands. Lines from a pipe are a script, which ends at its
first failure. With --at it shows that event and ends.
"""

from __future__ import annotations

import sys

import click

from cli.debug.dialogue import Dialogue, say, screen_width, tell_failure
from cli.debug.places import Place
from cli.debug.stepper import Stepper
from cli.debug.wording import moment_lines, step_lines
from cli.forks import round_option
from cli.held import held_options
from cli.options import json_option, node_option
from cli.output import note, print_json
from cli.questions import ask
from cli.reasons import why_option
from thaiyyal.client import Client, NotRecorded

SECTION = "Look at executions"
ORDER = 65


def _event(context: click.Context, parameter: click.Parameter, text: str | None) -> int | str | None:
    if text is None or text == "last":
        return text
    if not (text.isascii() and text.isdigit() and len(text) < 10 and int(text) > 0):
        raise click.BadParameter(f"{text!r} is no event: give its number in the history, from 1, or `last`")
    return int(text)


@click.command()
@click.argument("execution_id", metavar="ID")
@click.option("--at", metavar="EVENT|last", callback=_event, help="Show the state after this event, and end.")
@round_option("Look into this round of loops, not into that of the event.")
@click.option("--step", metavar="STEP", help="Show what this step got and gave, too.")
@why_option
@held_options
@node_option
@json_option
@click.pass_context
def command(
    context: click.Context,
    execution_id: str,
    at: int | str | None,
    path: tuple[int, ...] | None,
    step: str | None,
    addresses: list[str],
    as_json: bool,
) -> None:
    place = Place(execution_id, at if isinstance(at, int) else None, path, step)

    async def begin(client: Client) -> tuple[Stepper, list[str]]:
        stepper = Stepper(place, await client.at(execution_id, place.at or "last", path=path, step=step))
        return stepper, [] if as_json else await stepper.heading(client)

    try:
        stepper, heading = ask(addresses, begin)
    except NotRecorded as error:
        context.exit(tell_failure(error))
    say(heading)
    moment, is_person = stepper.moment, sys.stdin.isatty()
    if at is not None or path is not None or step is not None or (as_json and is_person):
        if as_json:
            print_json(moment.raw)
            return
        say(moment_lines(moment, screen_width()))
        if moment.step_values is not None:
            say(step_lines(moment.step_values, screen_width()))
    elif is_person:
        note("`help` lists the commands; any other line is an expression")
        Dialogue(addresses, stepper, as_json=False).talk()
    else:
        context.exit(Dialogue(addresses, stepper, as_json=as_json).run_script())
