"""`schedules backfill` and `schedules backfills`: due times of the past."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from datetime import datetime
from typing import Any, Final

import click

from cli import exits
from cli.due_times import clock_text
from cli.held import held_options
from cli.options import Group, confirm, json_option, node_option, yes_option
from cli.output import age_text, note, print_json, print_table, status_text, tell
from cli.schedule_names import ask_about, name_argument
from thaiyyal.client import Client
from thaiyyal.schedules import Backfill

# Of a plan so many are printed first, and then the last one.
_times_max: Final = 10


@click.command()
@name_argument
@click.option(
    "--from", "start", metavar="DAY", required=True, help="The first day, or a time: 2027-01-01T06:00."
)
@click.option(
    "--to", "end", metavar="DAY", required=True, help="Up to this day, without it; or up to a time, with it."
)
@click.option("--max", "most", type=click.IntRange(1, 1000), default=1, show_default=True, help="At once.")
@click.option("--again", is_flag=True, help="Also those that have a completed run.")
@click.option("--dry-run", is_flag=True, help="Say which would start, and do nothing.")
@yes_option
@held_options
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
    """Start runs for due times of the past: shows which, and asks.

    They run behind everything else that is to run, and go on without this command.
    """

    def ask_for(*, dry_run: bool) -> Backfill:
        return ask_about(
            addresses,
            lambda client: client.schedules.backfill(
                name, start, end, max=most, again=again, dry_run=dry_run
            ),
        )

    plan = ask_for(dry_run=True)
    if dry_run and as_json:
        print_json(plan.raw)
        return
    if not as_json:
        _print_plan(plan)
    if dry_run:
        return
    if not plan.planned:
        raise exits.Stop("there is nothing to start", exits.NOT_OK)
    confirm(f"Start {_runs(plan.planned)} of {name}, {_at_once(plan.max)}?", yes)
    begun = ask_for(dry_run=False)
    if as_json:
        print_json(begun.raw)
        return
    click.echo(begun.id)
    note(f"how far it is: thaiyyal-node schedules backfills list {name}")


def _print_plan(plan: Backfill) -> None:
    rows = [(clock_text(time),) for time in plan.times]
    if plan.planned > _times_max + 2:
        last = rows[-1:] if plan.planned == len(rows) else []  # of a long plan the first times are told
        rows = [*rows[:_times_max], ("…",), *last]
    if rows:
        print_table(("DUE",), rows)
    if plan.planned:
        what = f"{_runs(plan.planned)}, {_at_once(plan.max)}"
    else:
        what = "nothing else was due" if plan.left_out else "nothing was due"
    if plan.left_out:
        also = "" if plan.again else ", and those that have a completed run (--again: these too)"
        what += f"; left out: {plan.left_out:,} on closed days{also}"
    note(what)


def _runs(count: int) -> str:
    return "1 run" if count == 1 else f"{count:,} runs"


def _at_once(most: int) -> str:
    return "one after the other" if most == 1 else f"{most} at once"


backfills: Final = Group("backfills", help="Backfills of a schedule: see how far they are, pause, cancel.")


@backfills.command("list")
@name_argument
@node_option
@json_option
def list_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Show those of a schedule, newest first."""
    found = ask_about(addresses, lambda client: client.schedules.backfills(name))
    if as_json:
        print_json([dict(each.raw) for each in found])
        return
    if not found:
        note(f"no backfills; start one with: thaiyyal-node schedules backfill {name} --from DAY --to DAY")
        return
    print_table(
        ("ID", "STATUS", "ENDED", "FAILED", "FROM", "TO", "BEGUN", "BY"),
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
        drops=("BY", "BEGUN"),
    )


def _day_text(time: str) -> str:
    """A day that is meant with all of it, or a time."""
    moment = datetime.fromisoformat(time)
    return f"{moment:%F}" if f"{moment:%T}" in ("00:00:00", "23:59:59") else f"{moment:%F %H:%M}"


def _change(
    verb: str,
    about: str,
    fitting: tuple[str, ...],
    change: Callable[[Client, str, str], Coroutine[Any, Any, Backfill]],
) -> None:
    """Add a command that does this to one backfill, whose status is one of `fitting`."""

    @backfills.command(verb, help=f"{about} ID may be left out where only one can be meant.")
    @name_argument
    @click.argument("backfill_id", metavar="[ID]", default="")
    @held_options
    @node_option
    @json_option
    def command(name: str, backfill_id: str, addresses: list[str], as_json: bool) -> None:
        async def question(client: Client) -> Backfill:
            chosen = [
                each.id
                for each in await client.schedules.backfills(name)
                if each.id is not None
                and (each.id.startswith(backfill_id) or each.id.endswith(backfill_id))
                and (backfill_id or each.status in fitting)
            ]
            if len(chosen) == 1:
                return await change(client, name, chosen[0])
            missing = (
                f"none of {name} begins or ends with {backfill_id}"
                if backfill_id
                else f"none is {' or '.join(fitting)}"
            )
            several = f"there are {len(chosen)}: say which"
            raise exits.Stop(
                f"{several if chosen else missing}: thaiyyal-node schedules backfills list {name}",
                exits.USAGE,
            )

        found = ask_about(addresses, question)
        tell(f"{found.id} is {found.status}", found.raw, as_json=as_json)


_change(
    "pause",
    "Start nothing more of a backfill for now.",
    ("running",),
    lambda client, name, id: client.schedules.pause_backfill(name, id),
)
_change(
    "resume",
    "Let a paused backfill go on.",
    ("paused",),
    lambda client, name, id: client.schedules.resume_backfill(name, id),
)
_change(
    "cancel",
    "End a backfill; what runs of it goes on.",
    ("running", "paused"),
    lambda client, name, id: client.schedules.cancel_backfill(name, id),
)
