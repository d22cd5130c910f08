"""Resume the executions and triggers of a restored or recovered cluster.

The old cluster may have continued after the backup. The command therefore first lists the executions that would send a
write and the schedules that would cover a past period, and asks for confirmation. End executions that have already done
their work with `executions terminate`, or leave them for later with `executions pause`. Do not resume a restore that is
only a test.

\b
Examples:
  thaiyyal-node cluster resume --dry-run
  thaiyyal-node cluster resume
  thaiyyal-node cluster resume --skip-period export=2027-01-04T04:00:00Z
"""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING

import click

from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import confirm, json_option, node_option, partition_option, yes_option
from cli.ui.output import note, print_json, print_table
from cli.ui.text import count_text, one_line

if TYPE_CHECKING:
    from thaiyyal.api.cluster import ClusterPause, PendingPeriod, PendingWrites
    from thaiyyal.client import Client

PARENT = "cluster"


def _read_skips(
    context: click.Context, parameter: click.Parameter, values: tuple[str, ...]
) -> dict[tuple[str, str], str]:
    skips = {}
    for value in values:
        schedule, _, until = value.partition("=")
        tenant, _, name = schedule.rpartition("/")
        if not name or not until:
            raise click.BadParameter(f"{value!r} is not like export=2027-01-04T04:00:00Z")
        skips[tenant or "default", name] = until
    return skips


@click.command()
@partition_option("Resume only this partition.")
@click.option("--dry-run", is_flag=True, help="Only list the writes and periods that may be repeated.")
@click.option(
    "--skip-period", "skips", metavar="[TENANT/]SCHEDULE=TIME", multiple=True, callback=_read_skips,
    help="The old cluster has covered this schedule's periods up to TIME, so continue from there.",
)  # fmt: skip
@click.option("--ignore-missing-key", is_flag=True, help="Resume although the data's master key is lost.")
@yes_option
@change_request_options
@node_option
@json_option
def command(
    partition: str | None,
    dry_run: bool,
    skips: dict[tuple[str, str], str],
    ignore_missing_key: bool,
    yes: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    async def review(client: Client) -> tuple[ClusterPause, list[PendingWrites], list[PendingPeriod]]:
        cluster = client.cluster
        found = await cluster.pause_status()
        names = [partition] if partition else [each.name for each in found.paused]
        return (
            found,
            [each for name in names for each in await cluster.pending_writes(partition=name)],
            [each for name in names for each in await cluster.pending_periods(partition=name)],
        )

    pause, writes, periods = call_node(addresses, review)
    is_paused = any(partition in (None, each.name) for each in pause.paused)
    if not as_json:
        _print_review(writes, is_paused=is_paused)
        _print_periods(periods, skips)
    if is_resumed := is_paused and not dry_run:
        repeated = sum((each.tenant, each.schedule) not in skips for each in periods)
        risks = [f"{count_text(len(writes), 'execution')} may repeat a write"] if writes else []
        risks += [f"{count_text(repeated, 'schedule')} may repeat a period"] if repeated else []
        confirm(f"Resume, although {' and '.join(risks)}?" if risks else "Resume?", yes)
        pause = call_node(
            addresses,
            lambda client: client.cluster.resume(
                repeat_writes=yes or bool(risks),
                skip_periods=skips,
                ignore_missing_key=ignore_missing_key,
                partition=partition,
            ),
        )
    if as_json:
        listed = {"writes": list(map(asdict, writes)), "periods": list(map(asdict, periods))}
        print_json({"resumed": is_resumed, **listed, **asdict(pause)})
    if not dry_run:
        _exit_if_incomplete(pause, partition)
    if is_resumed and not as_json:
        note("resumed")
        for each in call_node(addresses, lambda client: client.blockers())["blockers"]:
            if each["code"] == "trigger_paused":
                note(one_line(f"still paused: {each['text']}; {each['to_change']}"))


def _print_review(writes: list[PendingWrites], *, is_paused: bool) -> None:
    if not is_paused:
        note("nothing is paused")
    elif not writes:
        note("no execution would send a write")
    else:
        note("these executions would send writes that the old cluster may have sent already:")
        rows = [
            (
                each.id,
                each.tenant,
                each.workflow_id or "-",
                each.created_at + " (during the pause)" * each.started_during_pause,
                ", ".join(each.steps),
            )
            for each in writes
        ]
        print_table(
            ("ID", "TENANT", "WORKFLOW", "STARTED", "WRITES"), rows, whole=("ID", "STARTED", "WRITES")
        )
        if any(each.started_during_pause for each in writes):
            note(
                "a start during the pause may be a redelivery that the old cluster has handled; its writes have "
                "other idempotency keys, so a service would apply them again"
            )
        note(
            "to end one: thaiyyal-node executions terminate ID; to decide later: thaiyyal-node executions pause ID"
        )


def _print_periods(periods: list[PendingPeriod], skips: dict[tuple[str, str], str]) -> None:
    if not periods:
        return
    note("through schedule.since, these schedules would cover periods that the old cluster may have covered:")
    rows = [
        (each.tenant, each.schedule, each.since, each.until, skips.get((each.tenant, each.schedule), "-"))
        for each in periods
    ]
    headings = ("TENANT", "SCHEDULE", "SINCE", "UNTIL", "SKIPPED UNTIL")
    print_table(headings, rows, whole=headings)
    note("to continue where the old cluster stopped, add: --skip-period [TENANT/]SCHEDULE=TIME")


def _exit_if_incomplete(pause: ClusterPause, partition: str | None) -> None:
    problems = {each.name: "must be resumed through a node in its region" for each in pause.paused}
    problems |= dict.fromkeys(
        pause.unavailable_partitions, "did not respond; run this again once it is running"
    )
    if left := [f"partition {name} {why}" for name, why in problems.items() if partition in (None, name)]:
        raise exits.Stop("; ".join(left), exits.NOT_OK)
