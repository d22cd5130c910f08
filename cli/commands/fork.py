"""Start a new execution with the results that another one had before STEP; that one is kept."""

from __future__ import annotations

from typing import Any

import click

from cli.changes import by_option, reason_option, show_changed
from cli.files import json_value
from cli.held import held_options
from cli.options import json_option, node_option, parse_pairs
from cli.questions import ask
from cli.reasons import why_option

SECTION = "Look at executions"
ORDER = 150


@click.command()
@click.argument("execution_id", metavar="ID")
@click.argument("from_step", metavar="STEP")
@click.option("--inputs", metavar="JSON|@FILE", help="An object that replaces the inputs of the execution.")
@click.option(
    "--result",
    "results",
    metavar="STEP=VALUE|STEP=@FILE",
    multiple=True,
    callback=parse_pairs,
    help="Replaces the result of a step before STEP.",
)
@reason_option
@by_option
@held_options
@why_option
@node_option
@json_option
def command(
    execution_id: str,
    from_step: str,
    inputs: str | None,
    results: dict[str, Any] | None,
    reason: str,
    by: str,
    addresses: list[str],
    as_json: bool,
) -> None:
    edited = None if inputs is None else json_value(inputs, "--inputs")
    if edited is not None and not isinstance(edited, dict):
        raise click.BadParameter("is not an object", param_hint="--inputs")
    execution = ask(
        addresses,
        lambda client: client.fork(
            execution_id, from_step, inputs=edited, results=results or None, reason=reason, by=by
        ),
    )
    show_changed([(execution.id, execution)], as_json=as_json)
