"""Shared options and reporting for commands that change several executions, such as `cancel`."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import click

from cli.approvals.change_request_output import print_pending_approval
from cli.common import exits
from cli.common.approval_options import change_request_options, current_approval_settings
from cli.common.consent import CONSENT_REQUIRED, RESEND_UNKNOWN, resend_unknown_option, with_consent
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option, option_group
from cli.ui.cleanup_output import cleanup_lines
from cli.ui.output import one_line, out_console, print_json, status_text
from thaiyyal.client import ApiError, ApprovalRequired, ChangeRequestNotExecuted, Client, Execution

ChangeOutcome = Execution | ApiError | ApprovalRequired | ChangeRequestNotExecuted

reason_option: Callable[[Any], Any] = click.option(
    "--reason", default="", metavar="TEXT", help="Reason, which is recorded in the history."
)
by_option: Callable[[Any], Any] = click.option(
    "--by",
    default="",
    metavar="NAME",
    help="Person on whose behalf you act. Your login is recorded too.",
)
ids_argument: Callable[[Any], Any] = click.argument("execution_ids", metavar="ID...", nargs=-1, required=True)


def change_command(
    change: Callable[..., Awaitable[Execution]],
    *,
    before: Callable[[list[str], Sequence[str]], None] | None = None,
    after: Callable[[list[str], Sequence[str]], None] | None = None,
    can_resend: bool = False,
) -> click.Command:
    """Return a command that calls `change`, a method of Client that takes an ID, `reason` and `by`, for each execution.

    `before` and `after` print notes. They get the node addresses and the execution IDs. With `can_resend`, the
    command has the option `--resend-unknown`, which `change` takes too.
    """

    @click.command()
    @ids_argument
    @option_group(*[resend_unknown_option] * can_resend)
    @reason_option
    @by_option
    @change_request_options
    @node_option
    @json_option
    def command(
        execution_ids: tuple[str, ...],
        reason: str,
        by: str,
        addresses: list[str],
        as_json: bool,
        resend_unknown: bool = False,
    ) -> None:
        if before is not None:
            before(addresses, execution_ids)

        def send(is_confirmed: bool) -> list[tuple[str, ChangeOutcome]]:
            given = {"resend_unknown": True} if is_confirmed else {}
            return change_each(
                addresses, execution_ids, lambda client, id: change(client, id, reason=reason, by=by, **given)
            )

        outcomes = with_consent(send, resend_unknown, flag=RESEND_UNKNOWN)
        if after is not None:
            after(addresses, execution_ids)
        show_changed(outcomes, as_json=as_json)

    return command


def change_each(
    addresses: list[str], ids: Sequence[str], change: Callable[[Client, str], Awaitable[Execution]]
) -> list[tuple[str, ChangeOutcome]]:
    """Apply `change` to each execution, and return (id, outcome) pairs.

    A change that is rejected or needs approval does not block the others. With a single id, its error is raised
    instead.
    """

    when = current_approval_settings()

    async def one(client: Client, id: str) -> tuple[str, ChangeOutcome]:
        try:
            return id, await change(client, id)
        except (ApiError, ApprovalRequired, ChangeRequestNotExecuted) as error:
            if len(ids) == 1:
                raise
            return id, error

    async def request(client: Client) -> list[tuple[str, ChangeOutcome]]:
        if when.wait and when.urgent is None:  # Lets the approver see all requests at once.
            return await asyncio.gather(*(one(client, id) for id in ids))
        return [await one(client, id) for id in ids]

    return call_node(addresses, request)


def report_unchanged(outcomes: Sequence[tuple[str, ChangeOutcome]]) -> None:
    """Print each change that was rejected, not done or is pending approval, and end the command if there is any."""
    refused = [(id, outcome) for id, outcome in outcomes if isinstance(outcome, ApiError)]
    for id, error in refused:
        click.echo(f"{id}: {error.detail or error.title} ({error.code})", err=True)
    pending = [(id, outcome) for id, outcome in outcomes if isinstance(outcome, ApprovalRequired)]
    for id, waits in pending:
        print_pending_approval(waits, before=f"{id}: ")
    not_done = [(id, outcome) for id, outcome in outcomes if isinstance(outcome, ChangeRequestNotExecuted)]
    for id, ended in not_done:
        click.echo(f"{id}: {one_line(str(ended))}", err=True)
    if refused:
        lacks_consent = any(error.code == CONSENT_REQUIRED for _, error in refused)
        advice = f"; to send their in-doubt writes again, add {RESEND_UNKNOWN}" * lacks_consent
        raise exits.Stop(f"{len(refused)} of {len(outcomes)} were refused{advice}", exits.REFUSED)
    if not_done:
        raise exits.Stop(f"{len(not_done)} of {len(outcomes)} were not carried out", exits.NOT_OK)
    if pending:
        raise exits.Stop(
            f"{len(pending)} of {len(outcomes)} are waiting for approval: thaiyyal-node approvals list",
            exits.WAITS,
        )


def show_changed(outcomes: Sequence[tuple[str, ChangeOutcome]], *, as_json: bool) -> None:
    """Print the changed executions, and the reasons why the others were not changed."""
    executions = [outcome for _, outcome in outcomes if isinstance(outcome, Execution)]
    if as_json:
        print_json([execution.raw for execution in executions])
    else:
        for execution in executions:
            out_console().print(execution.id, status_text(execution.status))
            for line in cleanup_lines(execution):
                click.echo(one_line(f"  {line}"), err=True)
    report_unchanged(outcomes)
