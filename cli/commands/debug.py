"""Step through an execution, forwards and backwards: its values at any event, and where they came from.

On a terminal it is a dialogue, in which `help` lists the commands. Lines from a pipe are a script, which ends at its
first failure. With --at it shows that event and ends.

--export writes it into one file, a bundle. With such a FILE in the place of the id, no node is needed.
"""

from __future__ import annotations

import contextlib
import sys
from typing import TYPE_CHECKING

import click

from cli.bundle_files import identity_option, names_a_file, open_bundle
from cli.debug import held
from cli.debug.dialogue import Dialogue, say, screen_width, tell_failure
from cli.debug.places import Place
from cli.debug.recorded import Recorded, ask_about, distrusting
from cli.debug.stepper import Stepper
from cli.debug.wording import moment_lines, step_lines
from cli.forks import round_option
from cli.held import held_options
from cli.options import json_option, node_option
from cli.output import note, print_json
from cli.questions import ask
from cli.reasons import why_option
from thaiyyal.client import ApiError, NotRecorded

if TYPE_CHECKING:
    from cli.debug.of_bundle import OfBundle

SECTION = "Look at executions"
ORDER = 65


def _event(context: click.Context, parameter: click.Parameter, text: str | None) -> int | str | None:
    if text is None or text == "last":
        return text
    if not (text.isascii() and text.isdigit() and len(text) < 10 and int(text) > 0):
        raise click.BadParameter(f"{text!r} is no event: give its number in the history, from 1, or `last`")
    return int(text)


@click.command()
@click.argument("execution_id", metavar="ID|FILE")
@click.option("--at", metavar="EVENT|last", callback=_event, help="Show the state after this event, and end.")
@round_option("Look into this round of loops, not into that of the event.")
@click.option("--step", metavar="STEP", help="Show what this step got and gave, too.")
@click.option(
    "--export", metavar="FILE", help="Write the execution into a bundle, such as incident.tnx, and end."
)
@click.option(
    "--values",
    metavar="NAME",
    multiple=True,
    help="Export this value as it is: node.price, inputs.total, or '*' for all. Others are stand-ins.",
)
@click.option(
    "--for",
    "keys",
    metavar="KEY",
    multiple=True,
    help="Seal the export for this public key of age or SSH, or for those in a file.",
)
@click.option("--force", is_flag=True, help="Export over a file that is there.")
@identity_option
@why_option
@held_options
@node_option
@json_option
def command(
    execution_id: str,
    at: int | str | None,
    path: tuple[int, ...] | None,
    step: str | None,
    export: str | None,
    values: tuple[str, ...],
    keys: tuple[str, ...],
    force: bool,
    identities: tuple[str, ...],
    addresses: list[str],
    as_json: bool,
) -> None:
    is_file, has_place = names_a_file(execution_id), (at, path, step) != (None, None, None)
    if export is None and (values or keys or force):
        raise click.UsageError("--values, --for and --force go with --export FILE")
    if identities and not is_file:
        raise click.UsageError("--identity opens a sealed file: name that in the place of the id")
    if export is not None:
        if is_file or has_place or not export:
            raise click.UsageError(
                "--export FILE takes a whole execution out of a cluster: give its id, without --at, --path or --step"
            )
        from cli.debug.exporting import export_to

        export_to(export, addresses, execution_id, values=values, keys=keys, replaces=force, as_json=as_json)
        return
    with contextlib.ExitStack() as stack:
        bundle = None
        if is_file:
            bundle = stack.enter_context(_opened(execution_id, identities))
            execution_id = bundle.bundle.id
        place = Place(execution_id, at if isinstance(at, int) else None, path, step)
        _debug(addresses, bundle, place, shows_once=has_place, as_json=as_json)


def _opened(path: str, identities: tuple[str, ...]) -> OfBundle:
    from cli.debug.about_bundles import opened_lines
    from cli.debug.of_bundle import OfBundle

    bundle = open_bundle(path, identities)
    for line in opened_lines(path, bundle):
        note(line)
    return OfBundle(bundle)


def _debug(
    addresses: list[str], bundle: OfBundle | None, place: Place, *, shows_once: bool, as_json: bool
) -> None:
    context = click.get_current_context()

    async def begin(recorded: Recorded) -> tuple[Stepper, list[str]]:
        moment = await recorded.at(place.execution, place.at or "last", path=place.path, step=place.step)
        stepper = Stepper(place, moment)
        return stepper, [] if as_json else await stepper.heading(recorded)

    try:
        stepper, heading = ask_about(addresses, bundle, begin)
    except ApiError as error:
        if bundle is None and not isinstance(error, NotRecorded):
            raise
        context.exit(tell_failure(error))
    is_held = bundle is None and not shows_once and held.is_held_at(stepper.moment)
    if is_held:
        last = stepper.moment
        stepper, lines = ask(addresses, lambda client: held.at_held(client, last, screen_width()))
        heading += [] if as_json else lines
    say(heading)
    moment, is_person = stepper.moment, sys.stdin.isatty()
    if shows_once or (as_json and is_person):
        if as_json:
            print_json(moment.raw)
            return
        with distrusting(bundle):
            say(moment_lines(moment, screen_width()))
            if moment.step_values is not None:
                say(step_lines(moment.step_values, screen_width()))
    elif is_person:
        note("`help` lists the commands; any other line is an expression")
        if is_held:
            note(held.CHOICES)
        Dialogue(addresses, stepper, as_json=False, bundle=bundle).talk()
    else:
        context.exit(Dialogue(addresses, stepper, as_json=as_json, bundle=bundle).run_script())
