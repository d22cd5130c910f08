"""The options of `fork` and what it does with them: as a command, and in the dialogue of `debug`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import click

from cli.changes import by_option, reason_option, show_changed
from cli.debug.orders import Named, path_of, step_of
from cli.debug.wording import escaped
from cli.files import json_value, read_workflow_file, tell_warnings
from cli.held import held_options
from cli.options import Command, parse_pairs, workflow_files, yes_option
from cli.output import print_json
from cli.questions import ask
from cli.write_advice import fork_warning, warn_first
from thaiyyal.client import Client
from thaiyyal.forks import ForkOptions


@dataclass(frozen=True, slots=True)
class Wish:
    """What `fork_options` give, as it was typed."""

    from_step: str | None
    at: int | None
    path: tuple[int, ...] | None
    inputs: str | None
    results: dict[str, Any] | None
    workflow: str | None
    version: int | None
    paused: bool
    dry_run: bool
    reason: str
    by: str
    yes: bool


def round_option(help: str) -> Callable[[Command], Command]:
    """`--path 2,0`."""

    def read(context: click.Context, parameter: click.Parameter, text: str | None) -> tuple[int, ...] | None:
        try:
            return None if text is None else path_of(text)
        except ValueError as error:
            raise click.BadParameter(str(error)) from None

    return click.option("--path", metavar="2,0", callback=read, help=help)


def fork_options(command: Command) -> Command:
    """The fields of a Wish."""
    options: list[Callable[[Command], Command]] = [
        click.argument("from_step", metavar="[STEP]", required=False),
        click.option(
            "--at",
            metavar="EVENT",
            type=click.IntRange(1),
            help="In place of STEP: begin with the state after this event.",
        ),
        round_option("Of a STEP inside loops: its round."),
        click.option(
            "--inputs", metavar="JSON|@FILE", help="An object that replaces the inputs of the execution."
        ),
        click.option(
            "--result",
            "results",
            metavar="STEP=VALUE|STEP=@FILE",
            multiple=True,
            callback=parse_pairs,
            help="Replaces the result of a step that is kept; in a loop 'discount[2]=VALUE'.",
        ),
        click.option(
            "--workflow",
            metavar="FILE",
            shell_complete=workflow_files,
            help="Another definition: from the first step that differs, steps run again.",
        ),
        click.option(
            "--version", type=click.IntRange(1), help="The same by a version of its registered workflow."
        ),
        click.option("--paused", is_flag=True, help="Start it held; `resume` lets it go."),
        click.option(
            "--dry-run",
            is_flag=True,
            help="Start nothing: say what is kept, what runs, and which writes go out again.",
        ),
        yes_option,
        reason_option,
        by_option,
        held_options,
    ]
    for option in reversed(options):
        command = option(command)
    return command


def fork(addresses: list[str], execution_id: str, wish: Wish, *, as_json: bool) -> None:
    """Start it and show it, or show what it would do."""
    options = _options(wish)
    if wish.from_step is not None and wish.from_step.endswith("]") and wish.path is None:
        meant = ask(addresses, partial(_meant, execution_id, wish.from_step))
        wish, options["path"] = replace(wish, from_step=meant.step), meant.path

    async def check(client: Client) -> str:
        return fork_warning(await client.fork(execution_id, wish.from_step, dry_run=True, **options))

    if not wish.dry_run:
        warn_first(addresses, check, yes=wish.yes, masked=False)  # A forecast contains no values.
        execution = ask(addresses, lambda client: client.fork(execution_id, wish.from_step, **options))
        show_changed([(execution.id, execution)], as_json=as_json)
        return
    forecast = ask(
        addresses, lambda client: client.fork(execution_id, wish.from_step, dry_run=True, **options)
    )
    if as_json:
        print_json(forecast.raw)
        return
    for line in forecast.lines:
        click.echo(escaped(line))


async def _meant(execution_id: str, text: str, client: Client) -> Named:
    """`discount[2]` is a step in a round, unless a step has just this id."""
    steps = (await client.get(execution_id, steps=True)).steps or ()
    return Named(text) if any(step.id == text for step in steps) else step_of(text)


def _options(wish: Wish) -> ForkOptions:
    if (wish.from_step is None) == (wish.at is None):
        raise click.UsageError("say where the fork begins: either before a STEP, or --at EVENT")
    if wish.path and wish.from_step is None:
        raise click.UsageError("--path is the round of a STEP; an event has all rounds as they were then")
    if wish.workflow is not None and wish.version is not None:
        raise click.UsageError("give either --workflow or --version")
    inputs = None if wish.inputs is None else json_value(wish.inputs, "--inputs")
    if inputs is not None and not isinstance(inputs, dict):
        raise click.BadParameter("is not an object", param_hint="--inputs")
    workflow = None
    if wish.workflow is not None:
        source = read_workflow_file(wish.workflow)
        tell_warnings(wish.workflow, source)
        workflow = source.json
    return ForkOptions(
        at=wish.at,
        path=wish.path or (),
        inputs=inputs,
        results=wish.results or None,
        workflow=workflow,
        version=wish.version,
        paused=wish.paused,
        reason=wish.reason,
        by=wish.by,
    )
