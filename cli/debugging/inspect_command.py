"""Step through an execution, forwards and backwards.

You can inspect the values at any event and see where they came from. On a terminal, the command is interactive; type
`help` to list its commands. Piped input runs as a script that stops at the first failure. With --at, the command shows
one event and exits.

--export saves the execution as a debug bundle. Give that FILE instead of an id to debug without a node.

An argument that contains a slash, or ends in .tnx, .age or .zip, is always a file name. So is the name of an existing
file, unless it looks like an execution ID.

In a script, `#` starts a comment, and --json prints each result as one line. The exit status is 1 if a command finds no
event or the bundle is invalid, and 4 if the node rejects a request.

\b
Examples:
  thaiyyal-node debug inspect "$ID"
  thaiyyal-node debug inspect "$ID" --at last --step charge
  thaiyyal-node debug inspect "$ID" --export incident.tnx
"""

from __future__ import annotations

import contextlib
import sys
from typing import TYPE_CHECKING

import click

from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.common.read_options import why_option
from cli.debugging.bundle_files import identity_option, is_bundle_path, open_bundle
from cli.debugging.time_travel import paused_steps
from cli.debugging.time_travel.data_source import TimeTravelSource, guard_malformed_bundle, query_source
from cli.debugging.time_travel.formatting import (
    is_code_workflow,
    stack_lines,
    state_lines,
    step_lines,
)
from cli.debugging.time_travel.navigation import DebuggerPosition
from cli.debugging.time_travel.repl import DebugRepl, echo_lines, report_failure, screen_width
from cli.debugging.time_travel.stepper import Stepper
from cli.executions.forks import iteration_option
from cli.ui.output import note, print_json
from thaiyyal.client import ApiError, NotRecorded

if TYPE_CHECKING:
    from cli.debugging.time_travel.bundle_client import BundleClient


def _event(context: click.Context, parameter: click.Parameter, text: str | None) -> int | str | None:
    if text is None or text == "last":
        return text
    if not (text.isascii() and text.isdigit() and len(text) < 10 and int(text) > 0):
        raise click.BadParameter(
            f"{text!r} is not an event: give its number in the history, starting at 1, or `last`"
        )
    return int(text)


@click.command("inspect", help=__doc__)
@click.argument("execution_id", metavar="ID|FILE")
@click.option(
    "--at", metavar="EVENT|last", callback=_event, help="Show the state after this event, and exit."
)
@iteration_option("Inspect this loop iteration instead of the event's own.")
@click.option("--step", metavar="STEP", help="Also show this step's input and result.")
@click.option(
    "--export", metavar="FILE", help="Save the execution as a debug bundle, such as incident.tnx, and exit."
)
@click.option(
    "--values",
    metavar="NAME",
    multiple=True,
    help="Export this value unredacted: node.price, inputs.total, or '*' for all. "
    "Other values are replaced with placeholders.",
)
@click.option(
    "--for",
    "keys",
    metavar="KEY",
    multiple=True,
    help="Encrypt the export for this age or SSH public key, or for the keys in this file.",
)
@click.option("--force", is_flag=True, help="Overwrite an existing export file.")
@identity_option
@why_option
@change_request_options
@node_option
@json_option
def inspect_command(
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
    is_file, has_position = is_bundle_path(execution_id), (at, path, step) != (None, None, None)
    if export is None and (values or keys or force):
        raise click.UsageError("--values, --for and --force require --export FILE")
    if identities and not is_file:
        raise click.UsageError("--identity decrypts a debug bundle: give a file instead of an id")
    if export is not None:
        if is_file or has_position or not export:
            raise click.UsageError(
                "--export FILE exports a whole execution from a cluster: give its id, without --at, --path or --step"
            )
        from cli.debugging.time_travel.bundle_export import export_to

        export_to(export, addresses, execution_id, values=values, keys=keys, replaces=force, as_json=as_json)
        return
    with contextlib.ExitStack() as stack:
        bundle = None
        if is_file:
            bundle = stack.enter_context(_open_bundle_source(execution_id, identities))
            execution_id = bundle.bundle.id
        position = DebuggerPosition(execution_id, at if isinstance(at, int) else None, path, step)
        _debug(addresses, bundle, position, shows_once=has_position, as_json=as_json)


def _open_bundle_source(path: str, identities: tuple[str, ...]) -> BundleClient:
    from cli.debugging.time_travel.bundle_client import BundleClient
    from cli.debugging.time_travel.bundle_messages import bundle_notice_lines

    bundle = open_bundle(path, identities)
    for line in bundle_notice_lines(path, bundle):
        note(line)
    return BundleClient(bundle)


def _debug(
    addresses: list[str],
    bundle: BundleClient | None,
    position: DebuggerPosition,
    *,
    shows_once: bool,
    as_json: bool,
) -> None:
    context = click.get_current_context()

    async def begin(recorded: TimeTravelSource) -> tuple[Stepper, list[str]]:
        moment = await recorded.at(
            position.execution, position.at or "last", path=position.path, step=position.step
        )
        stepper = Stepper(position, moment)
        return stepper, [] if as_json else await stepper.heading(recorded)

    try:
        stepper, heading = query_source(addresses, bundle, begin)
    except ApiError as error:
        if bundle is None and not isinstance(error, NotRecorded):
            raise
        context.exit(report_failure(error))
    is_paused = bundle is None and not shows_once and paused_steps.is_paused_at(stepper.state)
    if is_paused:
        last = stepper.state
        stepper, lines = call_node(
            addresses, lambda client: paused_steps.open_at_paused_step(client, last, screen_width())
        )
        heading += [] if as_json else lines
    echo_lines(heading)
    moment, is_interactive = stepper.state, sys.stdin.isatty()
    if shows_once or (as_json and is_interactive):
        if as_json:
            print_json(moment.raw)
            return
        with guard_malformed_bundle(bundle):
            echo_lines(state_lines(moment, screen_width()))
            if moment.step_values is not None:
                echo_lines(step_lines(moment.step_values, screen_width()))
        if bundle is None and is_code_workflow(moment):
            stack = call_node(addresses, lambda client: client.stack(moment.execution.id, moment.at))
            echo_lines(stack_lines(stack, screen_width()) if stack.tasks else ())
    elif is_interactive:
        note("`help` lists the commands; any other line is an expression")
        if bundle is None and is_code_workflow(moment):
            note("`locals` shows the current line and the local variables of the function")
        if is_paused:
            note(paused_steps.CHOICES)
        DebugRepl(addresses, stepper, as_json=False, bundle=bundle).run_interactive()
    else:
        context.exit(DebugRepl(addresses, stepper, as_json=as_json, bundle=bundle).run_script())
