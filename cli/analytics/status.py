"""The `analytics status` command."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Final

import click

from cli.analytics.common import call_analytics
from cli.analytics.formatting import NO_VALUE, minute_text, print_list
from cli.analytics.health import check_voters, voter_name
from cli.common.options import json_option, node_option
from cli.ui.output import note, print_json
from cli.ui.text import age_text, size_text
from thaiyyal.api.analytics.queries import JsonObject


@click.command("status")
@node_option
@json_option
def status_command(addresses: list[str], as_json: bool) -> None:
    """Show the freshness, size and gaps of each voter's tables.

    \b
    Example:
      thaiyyal-node analytics status
    """
    voters = call_analytics(addresses, lambda analytics: analytics.status())
    if as_json:
        print_json({"voters": voters})
        return
    headings = ("VOTER", "COMPLETE", "EXECUTIONS", "TO TAKE", "SINCE (UTC)", "SIZE")
    print_list(headings, list(map(_row, voters)), left=(0, 1, 4, 5), drops=("SINCE (UTC)", "SIZE"))
    for found in check_voters(voters, datetime.now(UTC), all_gaps=True):
        note(f"{found.text}\n  {found.what_to_do}")


def _row(voter: JsonObject) -> tuple[str, ...]:
    if not voter["is_heard"]:
        return voter_name(voter), "no answer", *[NO_VALUE] * 4
    return (
        voter_name(voter),
        age_text(voter["complete_until"]),
        str(voter["executions"]),
        str(voter["untaken"]),
        minute_text(voter["since"]),
        f"{size_text(voter['bytes'])} of {size_text(voter['bytes_max'])}",
    )


COMMANDS: Final = (status_command,)
