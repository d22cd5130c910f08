"""Options of `start` for workload identity."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click

from cli.common.options import DurationParam, option_group

if TYPE_CHECKING:
    from node.cluster.workload_identity_settings import NameSettings


identity_options: Final = option_group(
    click.option(
        "--identity-issuer",
        metavar="URL",
        help="URL at which other services find the keys that verify steps' identity tokens, such as "
        "https://flows.example.org. Use the same value on all nodes (docs/security/workload-identity.md).",
    ),
    click.option(
        "--identity-life",
        type=DurationParam(),
        default="5m",
        show_default=True,
        help="Lifetime of a step's identity token or certificate, at most 5m.",
    ),
    click.option(
        "--identity-notice",
        type=DurationParam(days_max=365),
        default="1d",
        show_default=True,
        help="Time between publishing a new signing key and using it.",
    ),
    click.option(
        "--identity-key-life",
        type=DurationParam(),
        default="30d",
        show_default=True,
        help="Time for which a signing key is used. With 0, it is used until you run `access identity rotate`.",
    ),
)
_KEY_LIFE_S_MAX: Final = 3650 * 86_400


def workload_identity_settings(others: dict[str, Any]) -> NameSettings:
    """Remove the identity options from `others` and return them as settings. Raises `click.UsageError`."""
    from node.cluster.workload_identity_settings import NameSettings

    if others["identity_key_life"] > _KEY_LIFE_S_MAX:
        raise click.UsageError(
            "--identity-key-life can be at most 3650d; with 0, a key is used until you rotate it"
        )
    try:
        return NameSettings(
            issuer=(others.pop("identity_issuer") or "").strip(),
            life_s=others.pop("identity_life"),
            notice_s=others.pop("identity_notice"),
            key_life_s=others.pop("identity_key_life"),
        )
    except ValueError as error:
        raise click.UsageError(str(error)) from None
