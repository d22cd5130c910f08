"""The `workflows migrate` and `workflows migrations` commands."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

import click

from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import DurationParam, json_option, node_option
from cli.ui.output import note, print_json, print_table
from cli.ui.text import age_text, one_line
from thaiyyal._transport.decoding import encode
from thaiyyal.api.workflows.migrations import Migration
from thaiyyal.client import Client

_PROGRESS_INTERVAL_S: Final = 2.0
_ID_CHARS: Final = 26
_MOVABLE_SHOWN: Final = 20


@click.command("migrate")
@click.argument("workflow_id", metavar="ID")
@click.argument("executions", metavar="[EXECUTION]...", nargs=-1)
@click.option(
    "--from",
    "from_version",
    type=click.IntRange(1),
    metavar="VERSION",
    help="Move all running executions of this version.",
)
@click.option(
    "--to", default="live", show_default=True, metavar="VERSION", help="The target version or label."
)
@click.option(
    "--paused",
    is_flag=True,
    help="Move and resume the executions of any version that a bug or a differing replay has paused.",
)
@click.option(
    "--at-restart",
    is_flag=True,
    help="Move each execution when it next restarts. Only its inputs must fit the new version.",
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Show which executions can move and why the others cannot, without moving any.",
)
@click.option(
    "--resend-unknown",
    is_flag=True,
    help="Also move executions with an in-doubt write, which is then resent with the same idempotency key.",
)
@click.option(
    "--hold-for",
    type=DurationParam(days_max=1),
    default="10m",
    show_default=True,
    help="How long to pause an execution while waiting for its running step to end.",
)
@click.option("--reason", default="", help="A note for the history of each execution.")
@click.option("--no-wait", is_flag=True, help="Return as soon as the migration has started.")
@change_request_options
@node_option
@json_option
def migrate_command(
    workflow_id: str,
    executions: tuple[str, ...],
    from_version: int | None,
    to: str,
    paused: bool,
    at_restart: bool,
    dry_run: bool,
    resend_unknown: bool,
    hold_for: float,
    reason: str,
    no_wait: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Move running executions to another workflow version.

    A code workflow's execution can move if the new code repeats its history in a replay.
    The exit status is 1 if some executions cannot be moved.

    \b
    Example:
      thaiyyal-node workflows migrate order --from 7 --to 9 --dry-run
      thaiyyal-node workflows migrate order --paused
    """
    if "@" in workflow_id:
        raise click.UsageError("give the ID without @, and the versions as options, such as --from 7 --to 9")
    if from_version is None and not (executions or paused or at_restart):
        raise click.UsageError("choose the executions to move: give --from VERSION, --paused, or their IDs")

    async def migrate(client: Client) -> Migration:
        ids = [id if len(id) >= _ID_CHARS else (await client.get(id)).id for id in executions]
        started = await client.migrations.start(
            workflow_id,
            to=to,
            from_version=from_version,
            executions=ids or None,
            resend_unknown=resend_unknown,
            wait_s=hold_for,
            reason=reason,
            at_restart=at_restart,
            paused=paused,
            dry_run=dry_run,
        )
        if dry_run or no_wait:
            return started
        return await client.migrations.wait(workflow_id, started.id, on_progress=_progress())

    migration = call_node(addresses, migrate)
    _print(migration, as_json=as_json)
    if migration.refused or migration.status == "stopped":
        raise click.exceptions.Exit(exits.NOT_OK)


@click.command("migrations")
@click.argument("workflow_id", metavar="ID")
@click.argument("migration_id", metavar="[MIGRATION]", required=False)
@click.option(
    "--stop",
    is_flag=True,
    help="Stop MIGRATION, or the running migration. Executions that have moved stay on the new version.",
)
@change_request_options
@node_option
@json_option
def migrations_command(
    workflow_id: str, migration_id: str | None, stop: bool, addresses: list[str], as_json: bool
) -> None:
    """List the migrations of a workflow, show one, or stop it.

    \b
    Example:
      thaiyyal-node workflows migrations order
      thaiyyal-node workflows migrations order --stop
    """
    if migration_id is None:
        found = call_node(addresses, lambda client: client.migrations.list(workflow_id))
        if not stop:
            _print_all(workflow_id, found, as_json=as_json)
            return
        migration_id = next((each.id for each in found if each.status == "running"), None)
        if migration_id is None:
            raise exits.Stop(f"{workflow_id} has no running migration", exits.NOT_OK)
    named = workflow_id, migration_id
    one = call_node(
        addresses, lambda client: (client.migrations.stop if stop else client.migrations.get)(*named)
    )
    _print(one, as_json=as_json)


def _progress() -> Callable[[Migration], None]:
    reported_at, reported = time.monotonic(), ""

    def report(migration: Migration) -> None:
        nonlocal reported_at, reported
        if time.monotonic() - reported_at >= _PROGRESS_INTERVAL_S and reported != _counts(migration):
            if not reported:
                note(_how_to_stop(migration))
            reported_at, reported = time.monotonic(), _counts(migration)
            note(reported)

    return report


def _how_to_stop(migration: Migration) -> str:
    command = f"thaiyyal-node workflows migrations {migration.workflow_id} {migration.id}"
    return f"the migration continues on the cluster; to check it (add --stop to stop it): {command}"


def _counts(migration: Migration) -> str:
    if migration.status == "dry_run":
        more = {"cannot move": migration.refused}
    else:
        more = {
            "refused": migration.refused,
            "already ended": migration.ended,
            "waiting for a step": migration.waiting,
        }
    moved = "can move" if migration.status == "dry_run" else "will move" if migration.at_restart else "moved"
    when = " at their next restart" * migration.at_restart
    rest = "".join(f", {count:,} {what}" for what, count in more.items() if count)
    return f"{migration.moved:,} of {migration.total:,} {moved} to version {migration.to_version}{when}{rest}"


def _print(migration: Migration, *, as_json: bool) -> None:
    if as_json:
        print_json(encode(migration))
        return
    if not migration.total:
        which = f"has version {migration.from_version}" if migration.from_version else "is left to move"
        which = "is paused by a bug or a differing replay" if migration.paused else which
        click.echo(f"{migration.workflow_id}: no running execution {which}")
        return
    outcome = f"; {migration.outcome}" if migration.outcome else ""
    click.echo(one_line(f"{migration.workflow_id}: {_counts(migration)}{outcome}"))
    for id in migration.movable[:_MOVABLE_SHOWN]:
        click.echo(f"{'':9}{id}")
    if len(migration.movable) > _MOVABLE_SHOWN:
        click.echo(f"{'':9}… and {migration.moved - _MOVABLE_SHOWN:,} more; --json lists up to 1,000")
    for group in migration.effects:
        click.echo(f"{group.count:>7,}  {one_line(group.message)}")
        if group.reason == "letter_stays":
            click.echo(f"{'':9}thaiyyal-node dead-letters list --workflow {migration.workflow_id}")
    for group in migration.refusals:
        click.echo(f"{group.count:>7,}  refused ({group.reason}): {one_line(group.message)}")
        click.echo(f"{'':9}{' '.join(group.executions[:2])}{' …' if group.count > 2 else ''}")
    if migration.status == "running":
        note(_how_to_stop(migration))
    elif migration.waiting:
        note(f"{migration.waiting:,} with a running step, to be checked again when that step ends")


def _print_all(workflow_id: str, migrations: tuple[Migration, ...], *, as_json: bool) -> None:
    if as_json:
        print_json({"migrations": [encode(each) for each in migrations]})
    elif not migrations:
        note(f"{workflow_id} has no migrations")
    else:
        rows = [
            (
                *(each.id, each.status, each.from_version or "", each.to_version),
                *(each.total, each.moved, each.refused, age_text(each.started_at), each.by, each.reason),
            )
            for each in migrations
        ]
        print_table(
            ("ID", "STATUS", "FROM", "TO", "TOTAL", "MOVED", "REFUSED", "STARTED", "BY", "REASON"), rows
        )
