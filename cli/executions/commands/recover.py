"""Retry, resolve or fork all executions of a workflow that have failed at the same step.

The command first lists the executions, with the idempotency keys of their in-doubt writes, and then asks you to
confirm. Name IDs to act on only some of them. Without an action, it only prints the list.

\b
Examples:
  thaiyyal-node executions recover order charge
  thaiyyal-node executions recover order charge --retry --since 2h
  thaiyyal-node executions recover order charge ID --took-effect --value null
  thaiyyal-node executions recover order charge --fork --version 4
"""

from __future__ import annotations

from dataclasses import asdict

import click

from cli.common.approval_options import change_request_options
from cli.common.consent import resend_unknown_option
from cli.common.files import json_value
from cli.common.node_calls import call_node
from cli.common.options import confirm, json_option, node_option
from cli.common.time_options import since_option
from cli.executions.batch_changes import by_option, change_each, reason_option, show_changed
from cli.executions.failed_executions import FailedExecution, find_failed, print_failed, resolve_writes
from cli.ui.output import note, print_json
from cli.ui.paging import note_limit_reached
from thaiyyal.client import Client, Execution

PARENT = "executions"


@click.command()
@click.argument("workflow")
@click.argument("step")
@click.argument("execution_ids", metavar="[ID]...", nargs=-1)
@click.option("--retry", is_flag=True, help="Continue each execution from its unfinished steps.")
@click.option("--took-effect", is_flag=True, help="Resolve the listed writes with --value, and continue.")
@click.option("--no-effect", is_flag=True, help="Resolve the listed writes as having had no effect.")
@click.option("--fork", is_flag=True, help="Rerun each execution from STEP, as a new execution.")
@click.option("--value", metavar="JSON|@FILE", help="Result of every write, with --took-effect.")
@click.option("--version", type=click.IntRange(1), help="Workflow version of the forks.")
@since_option
@click.option(
    "--limit",
    type=click.IntRange(1, 10_000),
    default=500,
    show_default=True,
    help="Maximum number of executions.",
)
@resend_unknown_option
@click.option("--repeat-writes", is_flag=True, help="Repeat writes under new idempotency keys.")
@click.option("--dry-run", is_flag=True, help="Only list the executions.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@reason_option
@by_option
@change_request_options
@node_option
@json_option
def command(
    workflow: str,
    step: str,
    execution_ids: tuple[str, ...],
    retry: bool,
    took_effect: bool,
    no_effect: bool,
    fork: bool,
    value: str | None,
    version: int | None,
    since: float | None,
    limit: int,
    resend_unknown: bool,
    repeat_writes: bool,
    dry_run: bool,
    yes: bool,
    reason: str,
    by: str,
    addresses: list[str],
    as_json: bool,
) -> None:
    actions = retry + took_effect + no_effect + fork
    if actions > 1:
        raise click.UsageError("give only one of --retry, --took-effect, --no-effect and --fork")
    if (value is not None) != took_effect:
        raise click.UsageError("give --took-effect and --value together; the value may be null")
    if version is not None and not fork:
        raise click.UsageError("--version requires --fork")
    result = None if value is None else json_value(value, "--value")
    found, has_more = call_node(
        addresses, lambda client: find_failed(client, workflow, step, execution_ids, since=since, limit=limit)
    )
    note_limit_reached(has_more)
    if took_effect or no_effect:
        if without := sum(not each.in_doubt for each in found):
            note(f"left out, because no write is in doubt: {without}")
        found = [each for each in found if each.in_doubt]
    if as_json and (dry_run or not actions or not found):
        print_json([asdict(each) for each in found])
        return
    if found and not as_json:
        print_failed(found)
    if dry_run or not actions or not found:
        return
    confirm(_question(found, retry, took_effect, fork, resend_unknown), yes)
    by_id = {each.id: each for each in found}

    async def change(client: Client, id: str) -> Execution:
        if retry:
            return await client.retry(
                id, resend_unknown=resend_unknown, repeat_writes=repeat_writes, reason=reason, by=by
            )
        if fork:
            path = by_id[id].path
            return await client.fork(
                id, step, path=path, version=version, repeat_writes=repeat_writes, reason=reason, by=by
            )
        return await resolve_writes(
            client, by_id[id], took_effect=took_effect, result=result, reason=reason, by=by
        )

    outcomes = change_each(addresses, list(by_id), change, raises=False)
    show_changed(outcomes, as_json=as_json, repeat_flag="--repeat-writes")


def _question(found: list[FailedExecution], retry: bool, took_effect: bool, fork: bool, resends: bool) -> str:
    executions = f"{len(found)} execution{'s' * (len(found) != 1)}"
    if retry:
        return f"Retry {executions}{', and send their in-doubt writes again' * resends}?"
    if fork:
        return f"Start a fork of {executions}?"
    finding = "took effect, and continue" if took_effect else "had no effect"
    return f"State that the in-doubt writes of {executions} {finding}?"
