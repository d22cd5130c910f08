"""Pause running executions before a step, to inspect them.

A breakpoint expires after a set time, and pauses only a limited number of executions at once. Inspect a paused
execution with `thaiyyal-node debug inspect ID`.
"""

from __future__ import annotations

from typing import Any

import click

from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.consent import with_consent
from cli.common.files import json_value
from cli.common.node_calls import call_node
from cli.common.options import DurationParam, json_option, node_option, yes_option
from cli.common.read_options import why_option
from cli.debugging.paused_steps import clock_text
from cli.debugging.time_travel.formatting import caret_lines, escape_unprintable, format_step
from cli.executions.batch_changes import by_option, reason_option, show_changed
from cli.executions.forks import iteration_option
from cli.ui.output import note, print_json, print_table
from thaiyyal.api.debugging.breakpoints import Breakpoint
from thaiyyal.client import ApiError, Execution
lazy from cli.ui.consoles import out_console

PARENT = "debug"

command = CommandGroup()

_id_argument = click.argument("breakpoint_id", metavar="ID")


@command.command("create")
@click.argument("workflow_id", metavar="WORKFLOW")
@click.argument("step")
@click.option(
    "--when",
    metavar="EXPR",
    help="Pause only if this expression is true. It sees the same values as the step.",
)
@click.option(
    "--for",
    "for_s",
    type=DurationParam(days_max=1),
    help="How long until the breakpoint expires.  [default: 1h]",
)
@click.option(
    "--max-paused",
    "most",
    metavar="N",
    type=click.IntRange(1),
    help="Pause at most N executions at once. Others run past the breakpoint.  [default: 10]",
)
@why_option
@change_request_options
@node_option
@json_option
def add_command(
    workflow_id: str,
    step: str,
    when: str | None,
    for_s: float | None,
    most: int | None,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Pause executions of a workflow before one of its steps.

    \b
    Examples:
      thaiyyal-node debug breakpoints create order charge
      thaiyyal-node debug breakpoints create order charge \\
        --when 'input.total > 1000' --for 2h
    """
    if "@" in workflow_id:
        raise click.UsageError("a breakpoint applies to all versions of a workflow: give the id without @")
    if when is not None and not when.strip():
        raise click.UsageError("--when is empty: omit it to pause every execution")
    try:
        point = call_node(
            addresses,
            lambda client: client.breakpoints.add(workflow_id, step, when=when, for_s=for_s, paused_max=most),
        )
    except ApiError as error:
        if when is None or error.position is None:
            raise
        message = escape_unprintable(error.detail.removeprefix("when: "))
        lines = [f"--when: {message}", *caret_lines(when, error.position, None)]
        raise exits.Stop("\n".join(lines), exits.REFUSED) from None
    _print_breakpoint(point, as_json=as_json)
    if not as_json:
        note(f"see the paused executions: thaiyyal-node debug breakpoints show {point.id}")


@command.command("list")
@click.option("--workflow", "workflow_id", metavar="ID", help="Only breakpoints of this workflow.")
@why_option
@node_option
@json_option
def list_command(workflow_id: str | None, addresses: list[str], as_json: bool) -> None:
    """List active breakpoints.

    \b
    Example:
      thaiyyal-node debug breakpoints list --workflow order
    """
    points = call_node(addresses, lambda client: client.breakpoints.list(workflow_id=workflow_id))
    if as_json:
        print_json({"breakpoints": [dict(point.raw) for point in points]})
    elif not points:
        note("no breakpoints; set one: thaiyyal-node debug breakpoints create WORKFLOW STEP")
    else:
        print_table(
            ("ID", "WORKFLOW", "STEP", "PAUSED", "UNTIL", "BY", "DETAIL"),
            [
                (
                    point.id,
                    point.workflow_id,
                    point.step,
                    _occupancy_text(point),
                    clock_text(point.expires_at),
                    point.created_by,
                    _condition(point),
                )
                for point in points
            ],
            drops=("BY",),
        )


@command.command("show")
@_id_argument
@why_option
@node_option
@json_option
def show_command(breakpoint_id: str, addresses: list[str], as_json: bool) -> None:
    """Show a breakpoint and the executions paused at it.

    \b
    Example:
      thaiyyal-node debug breakpoints show "$BREAKPOINT"
    """
    point = call_node(addresses, lambda client: client.breakpoints.get(breakpoint_id))
    if as_json:
        print_json(dict(point.raw))
        return
    rows = [
        ("workflow", point.workflow_id),
        ("before", point.step),
        ("when", point.when or "always"),
        *(
            [("problem", f"{point.problem}; an execution is not paused if the condition fails")]
            if point.problem
            else []
        ),
        ("set", clock_text(point.created_at) + (f" by {point.created_by}" if point.created_by else "")),
        ("until", clock_text(point.expires_at)),
        ("paused", _occupancy_text(point)),
    ]
    rows += [
        ("", f"{each.execution_id}  {format_step(each.step, each.path)}  since {clock_text(each.since)}")
        for each in point.paused
    ]
    out_console().print(point.id, style="bold")
    for name, text in rows:
        click.echo(f"{name:<10}{escape_unprintable(text)}")
    if point.paused:
        note(f"inspect one: thaiyyal-node debug inspect {point.paused[0].execution_id}")
        note(f"continue it: thaiyyal-node debug breakpoints continue {point.paused[0].execution_id}")


@command.command("extend")
@_id_argument
@click.option(
    "--for", "for_s", type=DurationParam(days_max=1), required=True, help="The new expiry, counted from now."
)
@why_option
@change_request_options
@node_option
@json_option
def extend_command(breakpoint_id: str, for_s: float, addresses: list[str], as_json: bool) -> None:
    """Extend a breakpoint, up to one day after it was set.

    \b
    Example:
      thaiyyal-node debug breakpoints extend "$BREAKPOINT" --for 2h
    """
    _print_breakpoint(
        call_node(addresses, lambda client: client.breakpoints.extend(breakpoint_id, for_s=for_s)),
        as_json=as_json,
    )


@command.command("delete")
@_id_argument
@change_request_options
@node_option
@json_option
def remove_command(breakpoint_id: str, addresses: list[str], as_json: bool) -> None:
    """Delete a breakpoint and resume the executions paused at it.

    \b
    Example:
      thaiyyal-node debug breakpoints delete "$BREAKPOINT"
    """
    point = call_node(addresses, lambda client: client.breakpoints.remove(breakpoint_id))
    if as_json:
        print_json(dict(point.raw))
        return
    count = _paused_count(point)
    resumed_text = (
        "no executions were paused at it"
        if not count
        else "1 execution continues"
        if count == 1
        else f"{count} executions continue"
    )
    note(f"breakpoint {point.id} is deleted; {resumed_text}")


@command.command("continue")
@click.argument("execution_id", metavar="EXECUTION")
@click.argument("step", required=False)
@iteration_option("For a STEP inside loops, continue only this iteration.")
@click.option(
    "--input",
    "edited",
    metavar="JSON",
    help="Replace the step's input with JSON, @FILE, or - for standard input.",
)
@yes_option
@reason_option
@by_option
@change_request_options
@node_option
@json_option
def continue_command(
    execution_id: str,
    step: str | None,
    path: tuple[int, ...] | None,
    edited: str | None,
    yes: bool,
    reason: str,
    by: str,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Resume one or all of the paused steps of an execution.

    With --input, a write gets a new idempotency key. If it may then take effect twice, you must confirm that, or pass
    --yes.

    \b
    Examples:
      thaiyyal-node debug breakpoints continue "$ID"
      thaiyyal-node debug breakpoints continue "$ID" charge --input @input.json
    """
    if path is not None and step is None:
        raise click.UsageError("--path needs a STEP")
    options: dict[str, Any] = {} if edited is None else {"input": json_value(edited, "--input")}

    def send(is_confirmed: bool) -> Execution:
        return call_node(
            addresses,
            lambda client: client.breakpoints.resume(
                execution_id,
                step=step,
                path=path,
                reason=reason,
                by=by,
                repeat_writes=is_confirmed,
                **options,
            ),
        )

    execution = with_consent(send, yes and edited is not None)
    show_changed([(execution.id, execution)], as_json=as_json)


def _print_breakpoint(point: Breakpoint, *, as_json: bool) -> None:
    if as_json:
        print_json(dict(point.raw))
        return
    when = f" when {point.when}" if point.when else ""
    click.echo(
        escape_unprintable(
            f"{point.id} pauses {point.workflow_id} before {point.step}{when}: "
            f"at most {point.paused_max} at once, until {clock_text(point.expires_at)}"
        )
    )


def _paused_count(point: Breakpoint) -> int:
    return len({each.execution_id for each in point.paused})


def _occupancy_text(point: Breakpoint) -> str:
    return f"{_paused_count(point)} of {point.paused_max}"


def _condition(point: Breakpoint) -> str:
    when = f"when {point.when}" if point.when else ""
    return escape_unprintable(f"{when}; the condition failed: {point.problem}" if point.problem else when)
