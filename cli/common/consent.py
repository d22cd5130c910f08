"""Asks for the consent that a node requires before a dangerous change, such as repeating a write or erasing data."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import click

from cli.common.options import confirm
from cli.ui.hints import with_node
from cli.ui.text import one_line
from thaiyyal.errors import ApiError

CONSENT_REQUIRED: Final = "consent_required"
RESEND_UNKNOWN: Final = "--resend-unknown"

resend_unknown_option = click.option(
    RESEND_UNKNOWN, is_flag=True, help="Send in-doubt writes again, with the same idempotency keys."
)


def with_consent[T](send: Callable[[bool], T], yes: bool, *, flag: str = "--yes") -> T:
    """Return `send(yes)`. If the node requires consent, confirm the effect that it describes, and call `send(True)`."""
    try:
        return send(yes)
    except ApiError as error:
        if yes or error.code != CONSENT_REQUIRED:
            raise
        effect = with_node(one_line(error.detail))
    confirm(f"{effect[:1].upper()}{effect[1:]}.\nContinue?", False, flag=flag)
    return send(True)
