"""Resume the executions and triggers of a restored or recovered cluster.

The old cluster may have continued after the backup. The command therefore first lists the executions that would send a
write, and asks for confirmation. End those that have already done their work with `executions terminate`, or leave them
for later with `executions pause`. Do not resume a restore that is only a test.

\b
Examples:
  thaiyyal-node cluster resume --dry-run
  thaiyyal-node cluster resume
"""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING

import click

from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import confirm, json_option, node_option, partition_option, yes_option
from cli.ui.output import note, one_line, print_json, print_table

if TYPE_CHECKING:
    from thaiyyal.api.cluster import ClusterPause, PendingWrites
    from thaiyyal.client import Client

PARENT = "cluster"


@click.command()
@partition_option("Resume only this partition.")
@click.option("--dry-run", is_flag=True, help="Only list the executions that would send a write.")
@yes_option
@change_request_options
@node_option
@json_option
def command(partition: str | None, dry_run: bool, yes: bool, addresses: list[str], as_json: bool) -> None:
    async def review(client: Client) -> tuple[ClusterPause, list[PendingWrites]]:
        found = await client.cluster.pause_status()
        names = [partition] if partition else [each.name for each in found.paused]
        return found, [each for name in names for each in await client.cluster.pending_writes(partition=name)]

    pause, writes = call_node(addresses, review)
    is_paused = any(partition in (None, each.name) for each in pause.paused)
    if not as_json:
        _print_review(writes, is_paused=is_paused)
    if is_resumed := is_paused and not dry_run:
        question = f"Resume, although {len(writes)} executions may repeat a write?" if writes else "Resume?"
        confirm(question, yes)
        pause = call_node(
            addresses,
            lambda client: client.cluster.resume(repeat_writes=yes or bool(writes), partition=partition),
        )
    if as_json:
        print_json({"resumed": is_resumed, "writes": [asdict(each) for each in writes], **asdict(pause)})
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
            (each.id, each.tenant, each.workflow_id or "-", each.created_at, ", ".join(each.steps))
            for each in writes
        ]
        print_table(("ID", "TENANT", "WORKFLOW", "STARTED", "NEXT WRITES"), rows, whole=("ID",))
        note(
            "to end one: thaiyyal-node executions terminate ID; to decide later: thaiyyal-node executions pause ID"
        )


def _exit_if_incomplete(pause: ClusterPause, partition: str | None) -> None:
    problems = {each.name: "must be resumed through a node in its region" for each in pause.paused}
    problems |= dict.fromkeys(
        pause.unavailable_partitions, "did not respond; run this again once it is running"
    )
    if left := [f"partition {name} {why}" for name, why in problems.items() if partition in (None, name)]:
        raise exits.Stop("; ".join(left), exits.NOT_OK)
