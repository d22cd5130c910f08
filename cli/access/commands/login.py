"""Log in with SSO (OpenID Connect), using a browser on any machine.

Your commands and programs then use this login and renew it automatically, unless THAIYYAL_API_TOKEN is set.

\b
Example:
  thaiyyal-node access login node1.example.com:7410
"""

from __future__ import annotations

from functools import partial

import click

from cli.common.node_calls import WAIT_FOR_DIAGNOSIS, call_node
from cli.common.options import json_option, node_argument
from cli.ui.output import note, report_result
from thaiyyal.api.access.sso import LoginCode

PARENT = "access"


@click.command()
@node_argument
@click.option(
    "--fresh",
    is_flag=True,
    help="Authenticate again even if you have an SSO session, for rules that require a recent login.",
)
@json_option
def command(addresses: list[str], fresh: bool, as_json: bool) -> None:
    if fresh:
        note(
            "Use a private browser window: some SSO providers otherwise reuse your session, and the login is not fresh."
        )
    who = call_node(
        addresses,
        lambda client: client.logins.log_in(partial(_show, err=as_json), fresh=fresh),
        retry=WAIT_FOR_DIAGNOSIS,
    )
    report_result(
        f"logged in to {' and '.join(addresses)} as {who}; "
        f"log out with: thaiyyal-node access logout {','.join(addresses)}",
        {"logged_in": who, "nodes": addresses},
        as_json=as_json,
    )


def _show(code: LoginCode, *, err: bool) -> None:
    click.echo(f"Open this URL in a browser, and enter the code {code.user_code}:", err=err)
    click.echo(f"  {code.url}", err=err)
    if code.url_with_code is not None:
        click.echo("Or open this URL, which includes the code:", err=err)
        click.echo(f"  {code.url_with_code}", err=err)
    note(f"waiting up to {code.expires_in_s / 60:.0f} min for you to log in")
