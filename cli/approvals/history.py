"""The `approvals history` command."""

from __future__ import annotations

import click

from cli.approvals.change_request_output import escape_invisible
from cli.common.node_calls import call_node
from cli.common.options import cursor_option, json_option, node_option
from cli.common.read_options import why_option
from cli.ui.output import note, print_json, print_table
from cli.ui.paging import note_next_page
from cli.ui.text import age_text


@click.command("history")
@click.option(
    "--limit", type=click.IntRange(1, 500), default=50, show_default=True, help="Maximum number of approvals."
)
@cursor_option
@why_option
@node_option
@json_option
def history_command(limit: int, cursor: str | None, addresses: list[str], as_json: bool) -> None:
    """List the open and closed approvals that involve you.

    These are the approval steps of the executions that you started, and those that you are an approver of.

    \b
    Example:
      thaiyyal-node approvals history
    """
    approvals, more = call_node(
        addresses, lambda client: client.approvals.history(limit=limit, cursor=cursor)
    )
    note_next_page(more)
    if as_json:
        print_json({"approvals": [{"id": each.details_id, **each.raw} for each in approvals], "cursor": more})
    elif approvals:
        print_table(
            ("ID", "STATUS", "ABOUT", "REQUESTED BY", "CREATED"),
            [
                (
                    each.details_id,
                    "closed" if each.status == "ended" else each.status.replace("_", " "),
                    escape_invisible(each.title or f'approval "{each.step}"'),
                    ", ".join(each.requested_by) or each.trigger or "",
                    age_text(each.at),
                )
                for each in approvals
            ],
        )
    else:
        note("no approvals on this page" if more else "no approvals")
