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
        help="Where others find the keys of steps' tokens, such as https://flows.example.org; one for the cluster "
        "(docs/security/workload-identity.md).",
    ),
    click.option(
        "--identity-life",
        type=DurationParam(),
        default="5m",
        show_default=True,
        help="How long a token or certificate of a step is good; 5m at most.",
    ),
    click.option(
        "--identity-notice",
        type=DurationParam(days_max=365),
        default="1d",
        show_default=True,
        help="A new key for them is published so long before it signs.",
    ),
    click.option(
        "--identity-key-life",
        type=DurationParam(),
        default="30d",
        show_default=True,
        help="Then it signs so long; 0: until `access identity rotate`.",
    ),
)
_KEY_LIFE_S_MAX: Final = 3650 * 86_400


def workload_identity_settings(others: dict[str, Any]) -> NameSettings:
    """Remove the identity options from `others` and return them as settings. Raises `click.UsageError`."""
    from node.cluster.workload_identity_settings import NameSettings

    if others["identity_key_life"] > _KEY_LIFE_S_MAX:
        raise click.UsageError(
            "--identity-key-life is 3650d at most; 0 keeps a key until it is replaced by command"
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
