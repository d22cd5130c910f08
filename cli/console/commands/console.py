"""Print a link to the web console that logs you in.

The token is in the part after `#`, which browsers do not send to the server.

\b
Example:
  thaiyyal-node console
"""

from __future__ import annotations

import getpass
import socket
from datetime import UTC, datetime
from typing import Final
from urllib.parse import urlsplit

import click

from cli.approvals.change_request_output import pending_approval_text
from cli.common.node_calls import FAIL_FAST, WAIT_FOR_DIAGNOSIS, call_node
from cli.common.options import json_option, node_option
from cli.ui.output import note, print_json
from thaiyyal._transport.credentials import find_local_access
from thaiyyal._transport.endpoints import EndpointResolver
from thaiyyal.api.access.control import ApiToken
from thaiyyal.client import ApiError, ApprovalRequired, Client, Unreachable, Untrusted

SECTION = "Everyday commands"
ORDER = 120

PROXY_TOKEN_S: Final = 12 * 3600.0
"""The lifetime of the token in a link that goes through a proxy: one working day."""


@click.command()
@node_option
@json_option
def command(addresses: list[str], as_json: bool) -> None:
    at_root = [address for address in addresses if not urlsplit(address).path]
    if not at_root:
        raise click.UsageError(
            f"{addresses[0]}: the console is served only at the root of a host, so the URL cannot have a path"
        )
    address = _first_reachable(at_root)
    endpoint = EndpointResolver(None, None, None).to(address)
    token = endpoint.headers.get("Authorization", "").removeprefix("Bearer ")
    local = find_local_access(address)
    url = endpoint.url
    if local is not None and local.public_url:
        own = _create_proxy_token(addresses) if token == local.token else token
        if own:
            url, token = local.public_url, own
    link = f"{url}/#/login?token={token}" if token else f"{url}/"
    if as_json:
        print_json({"url": link})
    else:
        click.echo(link)
    if token:
        note("anyone with this link has your permissions; the login lasts until you close the tab")
    else:
        note("no credential was found for this node; the console will prompt for a token if one is required")


def _first_reachable(addresses: list[str]) -> str:
    """Return the first address at which a node responds, even with an error. Raises `Unreachable` if none does."""
    for address in addresses:
        try:
            call_node([address], Client.status, retry=FAIL_FAST)
        except ApiError, Untrusted:  # a browser may trust what this command does not
            return address
        except Unreachable:
            continue
        return address
    raise Unreachable(f"cannot reach a node at {' and '.join(addresses)}")


def _create_proxy_token(addresses: list[str]) -> str:
    """Create a cluster-wide token, because a proxy may pick any node and a local credential works on only one.

    Return "" if no token can be created now. The link then points directly to this node.
    """
    name = f"console of {user_at_host()}"[:100]  # The length limit for token names.

    async def renew(client: Client) -> ApiToken:
        now = datetime.now(UTC)
        for old in await client.access.tokens():  # Expired tokens would otherwise fill the list.
            if old.name == name and datetime.fromisoformat(old.expires_at) <= now:
                await client.access.revoke_token(old.id)
        return await client.access.create_token(name, role="admin", tenant="*", ttl_s=PROXY_TOKEN_S)

    try:
        made = call_node(addresses, renew, retry=WAIT_FOR_DIAGNOSIS)
    except (ApiError, ApprovalRequired) as error:
        why = error.detail if isinstance(error, ApiError) else pending_approval_text(error)
        note(f"cannot create a token for the proxy, so the link points directly to the node: {why}")
        return ""
    assert made.text is not None
    hours = f"{PROXY_TOKEN_S / 3600:g} hours"
    note(f"the link is valid for {hours}; to revoke it: thaiyyal-node access revoke {made.id}")
    return made.text


def user_at_host() -> str:
    """Return `user@host` for the current user."""
    try:
        return f"{getpass.getuser()}@{socket.gethostname()}"[:200]
    except KeyError, OSError:  # a user without a name
        return socket.gethostname()[:200]
