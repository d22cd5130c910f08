"""Shows the progress of an execution, and turns its outcome into the command's exit status."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress

import click
lazy from rich.live import Live

from cli.common import exits
from cli.debugging.paused_steps import BREAKPOINT, is_at_breakpoint
from cli.executions.result_files import print_save_hint
from cli.ui.event_output import event_line, event_object
from cli.ui.execution_output import StepCount, print_execution
from cli.ui.output import note, print_json, print_json_line
from cli.ui.text import one_line
from cli.ui.wait_notices import WaitNotices
from thaiyyal.errors import ClientError
lazy from cli.ui.consoles import err_console, live_console
lazy from cli.ui.step_board import StepBoard
lazy from thaiyyal.client import Client, Event, Execution

_REFUSALS_SHOWN = 5


async def follow(
    client: Client, execution: Execution, count: StepCount, *, as_json: bool, lines: bool
) -> Execution:
    """Follow an execution until it ends, and return it. If it restarts, follow and return its successors instead.

    A terminal shows a live display. Otherwise, one line is printed for each event if `lines` is set.
    """
    try:
        while True:
            events = _events_with_breakpoint_notices(client, execution.id)
            if as_json or not err_console().is_terminal:
                async for event in events:
                    count.update(event)
                    if lines and as_json:
                        print_json_line(event_object(event))
                    elif lines:
                        click.echo(event_line(event))
            else:
                await _draw(client, execution.id, events, count)
            if not count.restarted_as:
                return await client.wait(execution.id)
            execution = await client.get(count.restarted_as)
            count.reset()
    except asyncio.CancelledError:
        note(f"the execution continues; follow it with: thaiyyal-node executions watch {execution.id}")
        raise


async def _events_with_breakpoint_notices(client: Client, execution_id: str) -> AsyncIterator[Event]:
    """Yield the execution's events, and report each step that is still paused at a breakpoint, once.

    Such a pause can last a day.
    """
    reported: set[str | None] = set()
    async for event in client.events(execution_id):
        yield event
        if event.type == "cleanup_blocked":
            note(f"the cleanup waits for in-doubt writes to be resolved: thaiyyal-node why {execution_id}")
        if (
            event.type != "step_waiting"
            or not is_at_breakpoint(event.detail.get("waits_for"))
            or event.step in reported
        ):
            continue
        reported.add(event.step)
        with suppress(ClientError):
            reasons = (await client.why(execution_id))["reasons"]
            for each in [
                each for each in reasons if (each["code"], each["step"]) == (BREAKPOINT, event.step)
            ][:1]:
                WaitNotices().show_breakpoint(execution_id, each)


async def _draw(client: Client, execution_id: str, events: AsyncIterator[Event], count: StepCount) -> None:
    known = await client.get(execution_id, steps=True)
    board = StepBoard(execution_id, [(step.id, step.type) for step in known.steps or () if not step.path])
    with Live(board, console=live_console(stderr=True), refresh_per_second=12, transient=False):
        async for event in events:
            count.update(event)
            board.update(event)


async def fetch_access_denials(client: Client, execution: Execution) -> list[str]:
    """Return the access denials of a failed execution that its error does not mention.

    A library that is denied a connection usually reports only that it cannot connect.
    """
    if execution.error is None:
        return []
    try:
        refused = (await client.why(execution.id)).get("refused", ())
    except ClientError:
        return []
    return [each["text"] for each in refused if each["text"] not in execution.error.message]


def finish(
    execution: Execution, count: StepCount | None, *, as_json: bool, refusals: Sequence[str] = ()
) -> None:
    """Print an ended execution, and exit with an error status unless it completed."""
    if as_json:
        print_json(execution.raw)
    else:
        print_execution(execution, count=count)
        for text in refusals[:_REFUSALS_SHOWN]:
            click.echo(f"refused   {one_line(text)}")
        if len(refusals) > _REFUSALS_SHOWN:
            click.echo(f"refused   {len(refusals) - _REFUSALS_SHOWN} more")
        if refusals:
            note(f"for details and remedies: thaiyyal-node why {execution.id}")
        if count is not None:  # It ran on a node, so `get` can fetch its files.
            print_save_hint(execution)
    exit_unless_completed(execution.status)


def exit_unless_completed(status: str) -> None:
    """Exit with status 1 unless the execution completed."""
    if status != "completed":
        raise SystemExit(exits.NOT_OK)
