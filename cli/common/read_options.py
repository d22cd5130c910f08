"""The read options `--why` and `--strong`, and `open_client`, which applies them.

`--why` gives the reason for viewing classified data. `--strong` reads from the leader.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any, Final

import click

from cli.common.approval_options import is_mutating_command
from cli.ui.hints import NODE_OPTION_KEY, RESPONDER_KEY
from cli.ui.output import note
from cli.ui.wait_notices import explained_waits
lazy from thaiyyal.client import Client

_WHY: Final = "cli.common.read_options.why"
"""The click context key for `--why`. Its value is None if the command has the option but it was omitted."""
_HINTED: Final = "cli.common.read_options.hinted"
_STRONG: Final = "cli.common.read_options.strong"


def strong_option[Command: Callable[..., Any]](command: Command) -> Command:
    """Add `--strong` to a command whose reads a replica may serve."""
    return click.option(
        "--strong",
        is_flag=True,
        expose_value=False,
        callback=lambda context, _, is_given: context.meta.update({_STRONG: is_given}),
        help="In a multi-region cluster, read from the leader instead of the nearest replica.",
    )(command)


def require_strong_reads() -> None:
    """Make the current command read from the leader, as a preview of a change should."""
    click.get_current_context().meta[_STRONG] = True


def why_option[Command: Callable[..., Any]](command: Command) -> Command:
    """Add `--why` to a command that shows values."""
    return click.option(
        "--why",
        metavar="TEXT",
        expose_value=False,
        callback=_store_reason,
        help="Your reason for reading personal data. It is audited, and some data classes require it.",
    )(command)


def _store_reason(context: click.Context, parameter: click.Parameter, reason: str | None) -> None:
    if reason is not None and (not reason.strip() or reason.startswith("--")):
        raise click.BadParameter('give a reason, such as --why "ticket 4711"')
    context.meta[_WHY] = reason or context.meta.get(_WHY)


@asynccontextmanager
async def open_client(addresses: list[str], **options: Any) -> AsyncIterator[Client]:
    """Open a client with the current command's reason and consistency.

    If values were masked because no reason was given, the command ends with a hint about `--why`.
    """
    context = click.get_current_context(silent=True)
    meta = {} if context is None else context.meta
    if meta.get(_STRONG) or is_mutating_command():  # A change may depend on what is read.
        options["consistency"] = "strong"
    async with (
        Client(addresses, why=meta.get(_WHY), **options) as client,
        explained_waits(client, token=options.get("token")),
    ):
        try:
            yield client
        finally:
            if len(meta.get(NODE_OPTION_KEY, ())) > 1 and client.last_responder in meta[NODE_OPTION_KEY]:
                meta[RESPONDER_KEY] = [client.last_responder]
    if context is not None and client.needs_reason and meta.get(_WHY, "") is None and _HINTED not in meta:
        meta[_HINTED] = True
        context.call_on_close(
            lambda: note('values with "reason needed" are shown if you add --why TEXT, which is audited')
        )
