"""The options and implementation of `fork`, shared by the command and the `debug` prompt."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import click

from cli.common.approval_options import change_request_options
from cli.common.consent import with_consent
from cli.common.files import json_value, read_workflow_file
from cli.common.node_calls import call_node
from cli.common.options import complete_file_path, option_group, parse_pairs, yes_option
from cli.debugging.time_travel.command_parser import StepTarget, parse_round_path, parse_step_target
from cli.debugging.time_travel.formatting import escape_unprintable
from cli.executions.batch_changes import by_option, reason_option, show_changed
from cli.ui.output import print_json
from cli.ui.text import abbreviate_list
from thaiyyal.api.executions.forks import ForkOptions, ForkPreview
from thaiyyal.client import Client, Execution
from thaiyyal.errors import ApiError


@dataclass(frozen=True, slots=True)
class ForkArguments:
    """The values of `fork_options`, before they are validated."""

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


def iteration_option[Command: Callable[..., Any]](help: str) -> Callable[[Command], Command]:
    """Return the `--path` option, which selects a loop iteration such as `2,0`."""

    def read(context: click.Context, parameter: click.Parameter, text: str | None) -> tuple[int, ...] | None:
        try:
            return None if text is None else parse_round_path(text)
        except ValueError as error:
            raise click.BadParameter(str(error)) from None

    return click.option("--path", metavar="2,0", callback=read, help=help)


def fork_options[Command: Callable[..., Any]](command: Command) -> Command:
    """Add an option or argument for each field of `ForkArguments`."""
    options: list[Callable[[Command], Command]] = [
        click.argument("from_step", metavar="[STEP]", required=False),
        click.option(
            "--at",
            metavar="EVENT",
            type=click.IntRange(1),
            help="Start from the state after this event, instead of from STEP.",
        ),
        iteration_option("Loop iteration, if STEP is inside loops."),
        click.option(
            "--inputs", metavar="JSON|@FILE", help="An object that replaces the inputs of the execution."
        ),
        click.option(
            "--result",
            "results",
            metavar="STEP=VALUE|STEP=@FILE",
            multiple=True,
            callback=parse_pairs,
            help="Replace the result of a reused step. In a loop: 'discount[2]=VALUE'.",
        ),
        click.option(
            "--workflow",
            metavar="FILE",
            shell_complete=complete_file_path,
            help="Use this definition. Steps run again from the first one that differs.",
        ),
        click.option(
            "--version",
            type=click.IntRange(1),
            help="Like --workflow, with a version of the registered workflow.",
        ),
        click.option("--paused", is_flag=True, help="Start the fork paused, until `executions resume`."),
        click.option(
            "--dry-run",
            is_flag=True,
            help="Show which steps would be reused or run, and which writes would repeat.",
        ),
        yes_option,
        reason_option,
        by_option,
        change_request_options,
    ]
    return option_group(*options)(command)


def fork(addresses: list[str], execution_id: str, arguments: ForkArguments, *, as_json: bool) -> None:
    """Start the fork and print it, or print its forecast for a dry run."""
    options = _options(arguments)
    if arguments.from_step is not None and arguments.from_step.endswith("]") and arguments.path is None:
        resolved = call_node(addresses, partial(_resolve_step, execution_id, arguments.from_step))
        arguments, options["path"] = replace(arguments, from_step=resolved.step), resolved.path

    def send(is_confirmed: bool) -> Execution:
        given: ForkOptions = {**options, "repeat_writes": is_confirmed}
        return call_node(addresses, lambda client: client.fork(execution_id, arguments.from_step, **given))

    def preview() -> ForkPreview:
        return call_node(
            addresses, lambda client: client.fork(execution_id, arguments.from_step, dry_run=True, **options)
        )

    if not arguments.dry_run:
        if arguments.inputs is not None or arguments.results:
            with suppress(ApiError):  # The fork itself reports the error.
                _warn_of_stale_results(preview())
        execution = with_consent(send, arguments.yes)
        show_changed([(execution.id, execution)], as_json=as_json)
        return
    forecast = preview()
    if as_json:
        print_json(forecast.raw)
        return
    for line in forecast.lines:
        click.echo(escape_unprintable(line))


def _warn_of_stale_results(forecast: ForkPreview) -> None:
    """Print a warning if the fork reuses results that were computed from a value that it changes."""
    if stale := [each for each in forecast.reused if each.stale]:
        values = abbreviate_list(dict.fromkeys(name for each in stale for name in each.stale))
        steps = abbreviate_list(each.step + "".join(f"[{index}]" for index in each.path) for each in stale)
        text = (
            f"Warning: these steps used the old value of {values}, and do not run again: {steps}. "
            "To apply your change to them, fork from an earlier point."
        )
        click.echo(escape_unprintable(text), err=True)


async def _resolve_step(execution_id: str, text: str, client: Client) -> StepTarget:
    """Interpret `discount[2]` as an iteration of a step, unless a step has exactly that id."""
    steps = (await client.get(execution_id, steps=True)).steps or ()
    return StepTarget(text) if any(step.id == text for step in steps) else parse_step_target(text)


def _options(arguments: ForkArguments) -> ForkOptions:
    if (arguments.from_step is None) == (arguments.at is None):
        raise click.UsageError("specify where the fork starts: either a STEP or --at EVENT")
    if arguments.path and arguments.from_step is None:
        raise click.UsageError("--path selects an iteration of STEP, so it cannot be used with --at")
    if arguments.workflow is not None and arguments.version is not None:
        raise click.UsageError("give either --workflow or --version")
    inputs = None if arguments.inputs is None else json_value(arguments.inputs, "--inputs")
    if inputs is not None and not isinstance(inputs, dict):
        raise click.BadParameter("is not an object", param_hint="--inputs")
    workflow = None
    if arguments.workflow is not None:
        source = read_workflow_file(arguments.workflow)
        workflow = source.json
    return ForkOptions(
        at=arguments.at,
        path=arguments.path or (),
        inputs=inputs,
        results=arguments.results or None,
        workflow=workflow,
        version=arguments.version,
        paused=arguments.paused,
        reason=arguments.reason,
        by=arguments.by,
    )
