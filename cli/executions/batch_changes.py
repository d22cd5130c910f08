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
from cli.ui.output import print_json
from cli.ui.statuses import status_text
from cli.ui.text import one_line
from thaiyyal.client import ApiError, ApprovalRequired, ChangeRequestNotExecuted, Client, Execution
lazy from cli.ui.consoles import out_console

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
repeat_writes_option: Callable[[Any], Any] = click.option(
    "--yes", "-y", "repeat_writes", is_flag=True, help="Repeat writes that a fork has made, without asking."
)


def with_retry_consent[T](send: Callable[..., T], **consents: bool) -> T:
    """Call `send` with the given consents as keyword arguments. Ask for each further one that the node requires."""
    given = {name: True for name, is_given in consents.items() if is_given}
    try:
        return send(**given)
    except ApiError as error:
        if error.code != CONSENT_REQUIRED or (field := error.problems[0]["path"]) in given:
            raise
        refusal = error

    def send_if(is_confirmed: bool) -> T:
        if not is_confirmed:
            raise refusal
        return with_retry_consent(send, **given, **{field: True})

    return with_consent(send_if, False, flag=RESEND_UNKNOWN if field == "resend_unknown" else "--yes")


def change_command(
    change: Callable[..., Awaitable[Execution]],
    *,
    before: Callable[[list[str], Sequence[str]], None] | None = None,
    after: Callable[[list[str], Sequence[str]], None] | None = None,
    can_resend: bool = False,
    can_repeat: bool = False,
) -> click.Command:
    """Return a command that calls `change`, a method of Client that takes an ID, `reason` and `by`, for each execution.

    `before` and `after` print notes. They get the node addresses and the execution IDs. With `can_resend`, the
    command has the option `--resend-unknown`, which `change` takes too. `can_repeat` does the same for `--yes`
    and `repeat_writes`.
    """

    @click.command()
    @ids_argument
    @option_group(*[resend_unknown_option] * can_resend, *[repeat_writes_option] * can_repeat)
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
        repeat_writes: bool = False,
    ) -> None:
        if before is not None:
            before(addresses, execution_ids)

        def send(**given: bool) -> list[tuple[str, ChangeOutcome]]:
            return change_each(
                addresses, execution_ids, lambda client, id: change(client, id, reason=reason, by=by, **given)
            )

        outcomes = with_retry_consent(send, resend_unknown=resend_unknown, repeat_writes=repeat_writes)
        if after is not None:
            after(addresses, execution_ids)
        show_changed(outcomes, as_json=as_json)

    return command


def change_each(
    addresses: list[str],
    ids: Sequence[str],
    change: Callable[[Client, str], Awaitable[Execution]],
    *,
    raises: bool = True,
) -> list[tuple[str, ChangeOutcome]]:
    """Apply `change` to each execution, and return (id, outcome) pairs.

    A change that is rejected or needs approval does not block the others. With a single id and `raises`, its
    error is raised instead.
    """

    when = current_approval_settings()

    async def one(client: Client, id: str) -> tuple[str, ChangeOutcome]:
        try:
            return id, await change(client, id)
        except (ApiError, ApprovalRequired, ChangeRequestNotExecuted) as error:
            if len(ids) == 1 and raises:
                raise
            return id, error

    async def request(client: Client) -> list[tuple[str, ChangeOutcome]]:
        if when.wait and when.urgent is None:  # Lets the approver see all requests at once.
            return await asyncio.gather(*(one(client, id) for id in ids))
        return [await one(client, id) for id in ids]

    return call_node(addresses, request)


def report_unchanged(outcomes: Sequence[tuple[str, ChangeOutcome]], repeat_flag: str = "--yes") -> None:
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
        lacking = {error.problems[0]["path"] for _, error in refused if error.code == CONSENT_REQUIRED}
        advice = f"; to send their in-doubt writes again, add {RESEND_UNKNOWN}" * (
            "resend_unknown" in lacking
        )
        advice += f"; to repeat writes under new idempotency keys, add {repeat_flag}" * (
            "repeat_writes" in lacking
        )
        raise exits.Stop(f"{len(refused)} of {len(outcomes)} were refused{advice}", exits.REFUSED)
    if not_done:
        raise exits.Stop(f"{len(not_done)} of {len(outcomes)} were not carried out", exits.NOT_OK)
    if pending:
        raise exits.Stop(
            f"{len(pending)} of {len(outcomes)} are waiting for approval: thaiyyal-node approvals list",
            exits.WAITS,
        )


def show_changed(
    outcomes: Sequence[tuple[str, ChangeOutcome]], *, as_json: bool, repeat_flag: str = "--yes"
) -> None:
    """Print the changed executions, and the reasons why the others were not changed."""
    executions = [outcome for _, outcome in outcomes if isinstance(outcome, Execution)]
    if as_json:
        print_json([execution.raw for execution in executions])
    else:
        for execution in executions:
            out_console().print(execution.id, status_text(execution.status))
            for line in cleanup_lines(execution):
                click.echo(one_line(f"  {line}"), err=True)
    report_unchanged(outcomes, repeat_flag)
