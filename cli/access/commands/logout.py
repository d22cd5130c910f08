"""Delete your saved SSO login, and revoke it at the SSO provider.

\b
Example:
  thaiyyal-node access logout node1.example.com:7410
"""

from __future__ import annotations

import click

from cli.common import exits
from cli.common.node_calls import FAIL_FAST, call_node
from cli.common.options import json_option, node_argument
from cli.ui.output import report_result

PARENT = "access"


@click.command()
@node_argument
@json_option
def command(addresses: list[str], as_json: bool) -> None:
    is_revoked = call_node(addresses, lambda client: client.logins.log_out(), retry=FAIL_FAST)
    if is_revoked is None:
        raise exits.Stop(f"you are not logged in to {addresses[0]}", exits.NOT_OK)
    text = "logged out"
    if not is_revoked:
        text += (
            " locally; the SSO provider did not revoke the login, so it stays valid there until it expires"
        )
    report_result(text, {"logged_out": True, "revoked": is_revoked}, as_json=as_json)
