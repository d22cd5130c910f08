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
        "--api-open", is_flag=True, help="No login on the API: all users of this machine may do everything."
    ),
    click.option(
        "--api-tls", is_flag=True, help="TLS on the API also on loopback; elsewhere it is always on."
    ),
    click.option(
        "--api-tls-cert", metavar="FILE", type=_FILE, help="Its certificate; else one of the cluster's CA."
    ),
    click.option("--api-tls-key", metavar="FILE", type=_FILE, help="The key of --api-tls-cert."),
    click.option(
        "--api-insecure", is_flag=True, help="Plain HTTP where others can listen: behind a proxy with TLS."
    ),
    click.option(
        "--api-hsts", is_flag=True, help="Tell browsers to use only HTTPS for this host and its subdomains."
    ),
    click.option(
        "--api-client-ca", metavar="FILE", type=_FILE, help="Let in who has a certificate of this CA."
    ),
    click.option(
        "--oidc-issuer", metavar="URL", help="Let in who has a token of this OpenID Connect issuer."
    ),
    click.option("--oidc-audience", metavar="TEXT", help="What its tokens must be for."),
    click.option(
        "--oidc-claim",
        metavar="NAME",
        default="groups",
        show_default=True,
        help="Claim that gives roles, such as realm_access.roles or https://example.com/roles.",
    ),
    click.option(
        "--oidc-grant",
        "oidc_grants",
        metavar="VALUE=ROLE[@TENANT]",
        multiple=True,
        help="The role of who has this value in the claim; without a tenant in all.",
    ),
    click.option(
        "--oidc-client-id",
        metavar="ID",
        help="This cluster's client at the issuer: people log in by `thaiyyal-node access login` and in the console.",
    ),
    click.option(
        "--oidc-client-secret-file",
        metavar="FILE",
        type=_FILE,
        help="Its secret, where the issuer has no public clients.",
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
