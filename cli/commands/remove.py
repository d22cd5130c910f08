"""Forget a node for ever, for one that is dead and does not come back.

A node that lives is drained first (`drain NODE --wait`), or leaves by itself (`leave`).
"""

from __future__ import annotations

import click

from cli.held import held_options
from cli.members import matching, state_text, vote_text
from cli.options import confirm, json_option, node_option, yes_option
from cli.output import note, print_json
from cli.questions import ask

SECTION = "Operate a cluster"
ORDER = 160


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
        confirm(
            f"Forget {found.id} at {found.address} ({vote_text(found)}, {state_text(found)}) for ever?", yes
        )
    ask(addresses, lambda client: client.cluster.remove(name, force=force))
    if as_json:
        print_json({"removed": name})
    else:
        note(f"{name} is no member any more, and can never be one again")
