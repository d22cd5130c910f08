"""Delete your saved SSO login, and revoke it at the issuer."""

from __future__ import annotations

import click

from cli.common import exits
from cli.common.node_calls import FAIL_FAST, call_node
from cli.common.options import node_argument
from cli.ui.output import note

PARENT = "access"


@click.command()
@node_argument
def command(addresses: list[str]) -> None:
    is_revoked = call_node(addresses, lambda client: client.logins.log_out(), retry=FAIL_FAST)
    if is_revoked is None:
        raise exits.Stop(f"there is no login for {addresses[0]}", exits.NOT_OK)
    if is_revoked:
        note("logged out")
    else:
        note(
            "logged out here; the issuer was not told, or takes nothing back: there the login is good until its own end"
        )
