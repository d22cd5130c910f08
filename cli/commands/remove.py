"""Forget a node for ever, for one that is dead and does not come back.

A node that lives is drained first (`drain NODE --wait`), or leaves by itself (`leave`).
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import Final

import click

from cli.held import held_options
from cli.members import matching, state_text, vote_text
from cli.options import confirm, json_option, node_option, yes_option
from cli.output import note, one_line, print_json
from cli.questions import ask
from cli.region_lines import remarks
from cli.survival_lines import cost_of_going, holds_a_region
from thaiyyal.errors import ApiError, Unreachable

SECTION = "Operate a cluster"
ORDER = 160

_view_s: Final = 5.0


@click.command()
@click.argument("name", metavar="NODE")
@click.option("--force", is_flag=True, help="Even though it lives and is not drained: what it runs is lost.")
@yes_option
@held_options
@node_option
@json_option
def command(name: str, force: bool, yes: bool, addresses: list[str], as_json: bool) -> None:
    members = ask(addresses, lambda client: client.cluster.members())
    found = matching(members, name)
    if found is not None:
        name = found.id
        cost = cost_of_going(members, found) if holds_a_region(found) else ""
        who = f"{found.id} at {found.address} ({vote_text(found)}, {state_text(found)})"
        confirm(f"{cost}Forget {who} for ever?", yes)
    ask(addresses, lambda client: client.cluster.remove(name, force=force))
    if as_json:
        print_json({"removed": name})
    else:
        note(f"{name} is no member any more, and can never be one again")
        if holds_a_region(found):
            with contextlib.suppress(
                ApiError, Unreachable, TimeoutError
            ):  # the node that was asked may be gone
                view = ask(addresses, lambda client: asyncio.wait_for(client.regions.view(), _view_s))
                note("\n".join([f"the cluster {one_line(view.verdict)}", *remarks(view)]))
