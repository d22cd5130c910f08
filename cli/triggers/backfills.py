"""The `schedules backfills create` and `schedules backfills` commands, which run a schedule for past times."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from datetime import datetime
from typing import Any, Final

import click

from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.options import confirm, json_option, node_option, yes_option
from cli.common.time_options import last_moment_before, period_option, to_absolute
from cli.triggers.arguments import call_with_advice, name_argument
from cli.triggers.schedule_output import clock_text
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.statuses import status_text
from cli.ui.text import age_text
from thaiyyal.api.triggers.schedules import Backfill
from thaiyyal.client import Client

# A long plan is shortened to this many times, followed by the last one.
_times_max: Final = 10


@click.command()
@name_argument
@period_option("--since", "start", to_absolute, required=True)
@period_option("--before", "end", to_absolute, required=True)
@click.option(
    "--max",
    "most",
    type=click.IntRange(1, 1000),
    default=1,
    show_default=True,
    help="The number of runs at a time.",
)
@click.option(
    "--include-completed", "again", is_flag=True, help="Also rerun times that already have a completed run."
)
@click.option("--dry-run", is_flag=True, help="Only list the times that would run.")
@yes_option
@change_request_options
@node_option
@json_option
def backfill_command(
    name: str,
    start: str,
    end: str,
    most: int,
    again: bool,
    dry_run: bool,
    yes: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Start runs for scheduled times in the past.

    The command lists the times and asks for confirmation. The runs have a lower priority than all other work, and
    continue after the command exits.

    \b
    Example:
      thaiyyal-node schedules backfills create nightly \\
        --since 2026-12-01 --before 2027-01-01
    """
    end = last_moment_before(end, call_with_advice(addresses, lambda client: client.schedules.get(name)).zone)

    def request_backfill(*, dry_run: bool) -> Backfill:
        return call_with_advice(
            addresses,
            lambda client: client.schedules.backfill(
                name, start, end, max=most, again=again, dry_run=dry_run
            ),
        )

    plan = request_backfill(dry_run=True)
    if dry_run and as_json:
        print_json(plan.raw)
        return
    if not as_json:
        _print_plan(plan)
    if dry_run:
        return
    if not plan.planned:
        raise exits.Stop("there is nothing to start", exits.NOT_OK)
    confirm(f"Start {_runs(plan.planned)} of {name}, {_concurrency_text(plan.max)}?", yes)
    started = request_backfill(dry_run=False)
    if as_json:
        print_json(started.raw)
        return
    click.echo(started.id)
    note(f"see its progress: thaiyyal-node schedules backfills list {name}")


def _print_plan(plan: Backfill) -> None:
    rows = [(clock_text(time),) for time in plan.times]
    if plan.planned > _times_max + 2:
        last = rows[-1:] if plan.planned == len(rows) else []  # The response truncates a long plan.
        rows = [*rows[:_times_max], ("…",), *last]
    if rows:
        print_table(("SCHEDULED",), rows)
    if plan.planned:
        what = f"{_runs(plan.planned)}, {_concurrency_text(plan.max)}"
    else:
        what = "no other runs were scheduled" if plan.left_out else "no runs were scheduled"
    if plan.left_out:
        also = "" if plan.again else " or already completed (--include-completed reruns those)"
        what += f"; skipped {plan.left_out:,} on closed days{also}"
    note(what)


def _runs(count: int) -> str:
    return "1 run" if count == 1 else f"{count:,} runs"


def _concurrency_text(most: int) -> str:
    return "one at a time" if most == 1 else f"{most} at a time"


backfills: Final = CommandGroup(
    "backfills", help="Run a schedule for past times, and manage those backfills."
)


@backfills.command("list")
@name_argument
@node_option
@json_option
def list_command(name: str, addresses: list[str], as_json: bool) -> None:
    """List the backfills of a schedule, newest first.

    \b
    Example:
      thaiyyal-node schedules backfills list nightly
    """
    found = call_with_advice(addresses, lambda client: client.schedules.backfills(name))
    if as_json:
        print_json([dict(each.raw) for each in found])
        return
    if not found:
        note(
            f"no backfills; start one with: thaiyyal-node schedules backfills create {name} --since DAY --before DAY"
        )
        return
    print_table(
        ("ID", "STATUS", "ENDED", "FAILED", "FROM", "TO", "STARTED", "BY"),
        [
            (
                each.id,
                status_text(each.status),
                f"{each.completed + each.failed}/{each.planned}",
                each.failed or "",
                _day_text(each.start),
                _day_text(each.end),
                age_text(each.created_at),
                each.by,
            )
            for each in found
        ],
        drops=("BY", "STARTED"),
    )


def _day_text(time: str) -> str:
    """Format a range boundary as a date if it is the start or end of a day, and otherwise with its time."""
    moment = datetime.fromisoformat(time)
    return f"{moment:%F}" if f"{moment:%T}" in ("00:00:00", "23:59:59") else f"{moment:%F %H:%M}"


def _add_control_command(
    verb: str,
    about: str,
    statuses: tuple[str, ...],
    change: Callable[[Client, str, str], Coroutine[Any, Any, Backfill]],
) -> None:
    """Register a command that applies `change` to one backfill. Without an id, it picks the one in `statuses`."""

    details = "You can omit ID if only one backfill applies."
    example = f"\b\nExample:\n  thaiyyal-node schedules backfills {verb} nightly"

    @backfills.command(verb, help=f"{about}\n\n{details}\n\n{example}")
    @name_argument
    @click.argument("backfill_id", metavar="[ID]", default="")
    @change_request_options
    @node_option
    @json_option
    def command(name: str, backfill_id: str, addresses: list[str], as_json: bool) -> None:
        async def request(client: Client) -> Backfill:
            chosen = [
                each.id
                for each in await client.schedules.backfills(name)
                if each.id is not None
                and (each.id.startswith(backfill_id) or each.id.endswith(backfill_id))
                and (backfill_id or each.status in statuses)
            ]
            if len(chosen) == 1:
                return await change(client, name, chosen[0])
            missing = (
                f"no backfill of {name} has an id that starts or ends with {backfill_id}"
                if backfill_id
                else f"no backfill is {' or '.join(statuses)}"
            )
            several = f"{len(chosen)} backfills match; give one of their ids"
            raise exits.Stop(
                f"{several if chosen else missing}: thaiyyal-node schedules backfills list {name}",
                exits.USAGE,
            )

        found = call_with_advice(addresses, request)
        report_result(f"{found.id} is {found.status}", found.raw, as_json=as_json)


_add_control_command(
    "pause",
    "Pause a backfill, so that it starts no more runs.",
    ("running",),
    lambda client, name, id: client.schedules.pause_backfill(name, id),
)
_add_control_command(
    "resume",
    "Resume a paused backfill.",
    ("paused",),
    lambda client, name, id: client.schedules.resume_backfill(name, id),
)
_add_control_command(
    "cancel",
    "Cancel a backfill. Running executions continue.",
    ("running", "paused"),
    lambda client, name, id: client.schedules.cancel_backfill(name, id),
)
