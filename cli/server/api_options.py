"""Options of `start` for API authentication and TLS."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from cli.common.options import option_group

if TYPE_CHECKING:
    from node.api.auth.settings import AccessSettings

_FILE: Final = click.Path(exists=True, dir_okay=False, path_type=Path)

api_options: Final = option_group(
    click.option(
        "--api-open",
        is_flag=True,
        help="Turn off authentication. Every user of this machine gets full access to the API.",
    ),
    click.option(
        "--api-tls",
        is_flag=True,
        help="Use TLS for the API on loopback addresses too. Other addresses use it by default.",
    ),
    click.option(
        "--api-tls-cert",
        metavar="FILE",
        type=_FILE,
        help="TLS certificate of the API. By default, the cluster's CA issues one.",
    ),
    click.option("--api-tls-key", metavar="FILE", type=_FILE, help="Private key for --api-tls-cert."),
    click.option(
        "--api-insecure",
        is_flag=True,
        help="Serve plain HTTP on a non-loopback address. Use this only behind a proxy that terminates TLS.",
    ),
    click.option(
        "--api-hsts",
        is_flag=True,
        help="Send an HSTS header, so that browsers use only HTTPS for this host and its subdomains.",
    ),
    click.option(
        "--api-client-ca",
        metavar="FILE",
        type=_FILE,
        help="Accept client certificates that this CA has signed.",
    ),
    click.option("--oidc-issuer", metavar="URL", help="Accept tokens from this OpenID Connect issuer."),
    click.option("--oidc-audience", metavar="TEXT", help="Audience that the issuer's tokens must have."),
    click.option(
        "--oidc-claim",
        metavar="NAME",
        default="groups",
        show_default=True,
        help="Token claim that determines roles, such as realm_access.roles or https://example.com/roles.",
    ),
    click.option(
        "--oidc-grant",
        "oidc_grants",
        metavar="VALUE=ROLE[@TENANT]",
        multiple=True,
        help="Grant a role to users who have this value in the claim. Without @TENANT, the role applies to all "
        "tenants.",
    ),
    click.option(
        "--oidc-client-id",
        metavar="ID",
        help="This cluster's client ID at the issuer. It enables single sign-on in the console and with "
        "`thaiyyal-node access login`.",
    ),
    click.option(
        "--oidc-client-secret-file",
        metavar="FILE",
        type=_FILE,
        help="File with the client secret, if the issuer does not support public clients.",
    ),
)


def access_settings(host: str, others: dict[str, Any]) -> AccessSettings:
    """Remove the API options from `others` and return them as settings.

    Raises `click.UsageError` if they conflict.
    """
    from node.api.auth.settings import AccessSettings

    names = ("open", "tls", "tls_cert", "tls_key", "insecure", "hsts", "client_ca")
    chosen = {name: others.pop(f"api_{name}") for name in names}
    of_issuer = ("issuer", "audience", "claim", "grants", "client_id", "client_secret_file")
    chosen |= {f"oidc_{name}": others.pop(f"oidc_{name}") for name in of_issuer}
    settings = AccessSettings(**chosen)
    try:
        settings.check(host)
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    return settings
