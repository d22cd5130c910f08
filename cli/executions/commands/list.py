"""List executions, newest first.

Piped output is tab-separated, without a header.

\b
Example:
  thaiyyal-node executions list --status failed --workflow order
"""

from __future__ import annotations

from dataclasses import asdict
from typing import get_args

import click

from cli.common.node_calls import call_node
from cli.common.options import cursor_option, json_option, node_option
from cli.common.read_options import strong_option, why_option
from cli.ui.output import note, print_json, print_table
from cli.ui.paging import note_next_page
from cli.ui.statuses import status_text
from cli.ui.text import age_text, execution_duration_text
from thaiyyal.client import Status

PARENT = "executions"


@click.command()
@click.option(
    "--status",
    metavar="STATUS",
    type=click.Choice(get_args(Status)),
    help=f"Filter by status: {', '.join(get_args(Status)[:-1])} or {get_args(Status)[-1]}.",
)
@click.option("--workflow", metavar="ID", help="Filter by workflow.")
@click.option("--tag", metavar="NAME=VALUE", help="Filter by tag.")
@click.option("--business-key", metavar="KEY", help="Filter by business key.")
@click.option("--lookup", metavar="TEXT", help="Filter by KEY or WORKFLOW/KEY, like the console's search.")
@click.option(
    "--limit", type=click.IntRange(1, 500), default=20, show_default=True, help="Maximum number of results."
)
@cursor_option
@strong_option
@why_option
@node_option
@json_option
def command(
    status: str | None,
    workflow: str | None,
    tag: str | None,
    business_key: str | None,
    lookup: str | None,
    limit: int,
    cursor: str | None,
    addresses: list[str],
    as_json: bool,
) -> None:
    pair: tuple[str, str] | None = None
    if tag is not None:
        name, equals, value = tag.partition("=")
        if not equals or not name:
            raise click.BadParameter(f"{tag!r} is not NAME=VALUE", param_hint="--tag")
        pair = (name, value)
    page = call_node(
        addresses,
        lambda client: client.list(
            status=status,
            workflow=workflow,
            tag=pair,
            business_key=business_key,
            lookup=lookup,
            limit=limit,
            cursor=cursor,
        ),
    )
    note_next_page(page.cursor)
    if as_json:
        print_json({"executions": [asdict(item) for item in page.executions], "cursor": page.cursor})
        return
    if not page.executions:
        note(
            "no executions"
            + (
                " match"
                if status or workflow or tag or business_key or lookup or cursor
                else " yet; start one with: thaiyyal-node run WORKFLOW.json"
            )
        )
        return
    has_keys = any(item.business_key for item in page.executions)
    print_table(
        ("ID", "STATUS", "STEPS", "STARTED", "DURATION", "WORKFLOW", *["BUSINESS KEY"] * has_keys, "ERROR"),
        [
            (
                item.id,
                status_text(item.status),
                f"{item.steps_total if item.status == 'completed' else item.steps_done}/{item.steps_total}",
                age_text(item.created_at),
                execution_duration_text(item),
                item.workflow_id,
                *[item.business_key or ""] * has_keys,
                item.error_message or "",
            )
            for item in page.executions
        ],
        drops=("DURATION", "STEPS"),
    )
