"""Log in with SSO (OpenID Connect), using a browser on any machine.

Your commands and programs then use this login and renew it automatically, unless THAIYYAL_API_TOKEN is set.
"""

from __future__ import annotations

import click

from cli.common.node_calls import WAIT_FOR_DIAGNOSIS, call_node
from cli.common.options import node_argument
from cli.ui.output import note
from thaiyyal.api.access.sso import LoginCode

PARENT = "access"


@click.command()
@node_argument
@click.option(
    "--fresh",
    is_flag=True,
    help="Prove who you are even if the issuer knows you still: for rules that want a recent login.",
)
def command(addresses: list[str], fresh: bool) -> None:
    if fresh:
        note(
            "Use a private browser window: some issuers otherwise reuse your session, and the login is not fresh."
        )
    who = call_node(
        addresses, lambda client: client.logins.log_in(_show, fresh=fresh), retry=WAIT_FOR_DIAGNOSIS
    )
    note(
        f"{who} is logged in at {' and '.join(addresses)}; end it with: thaiyyal-node access logout {','.join(addresses)}"
    )


def _show(code: LoginCode) -> None:
    click.echo(f"Open this address in a browser, and enter the code {code.user_code}:")
    click.echo(f"  {code.address}")
    if code.address_with_code is not None:
        click.echo("Or this one, which has the code in it:")
        click.echo(f"  {code.address_with_code}")
    note(f"waiting for that, {code.expires_in_s / 60:.0f} min at most")
