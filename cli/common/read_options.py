"""How a command reads. `--why`: the reason for which somebody looks at marked data; `--strong`: at the leader."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, Final

import click

from cli.common.approval_options import is_mutating_command
from cli.common.options import Command
from cli.ui.output import note
from cli.ui.wait_notices import explained_waits
from thaiyyal.client import Client

_WHY: Final = "cli.common.read_options.why"
"""Of the context; None: the command has the option, and it is not given."""
_HINTED: Final = "cli.common.read_options.hinted"
_STRONG: Final = "cli.common.read_options.strong"


def strong_option(command: Command) -> Command:
    """For commands whose reads a replica may answer. `connected` goes by it."""
    return click.option(
        "--strong",
        is_flag=True,
        expose_value=False,
        callback=lambda context, _, is_given: context.meta.update({_STRONG: is_given}),
        help="Ask the leader, not the nearest replica of a cluster in several regions.",
    )(command)


def require_strong_reads() -> None:
    """For a command that says what another would change."""
    click.get_current_context().meta[_STRONG] = True


def why_option(command: Command) -> Command:
    """For every command that shows values. `connected` goes by it."""
    return click.option(
        "--why",
        metavar="TEXT",
        expose_value=False,
        callback=_store_reason,
        help="Why you look at marked data; it is recorded, and some classes open only with it.",
    )(command)


def _store_reason(context: click.Context, parameter: click.Parameter, reason: str | None) -> None:
    if reason is not None and (not reason.strip() or reason.startswith("--")):
        raise click.BadParameter('give a reason, such as --why "ticket 4711"')
    context.meta[_WHY] = reason or context.meta.get(_WHY)


@asynccontextmanager
async def open_client(addresses: list[str], **options: Any) -> AsyncIterator[Client]:
    """A client with the reason of the present command. Where one is missed, the command's last line says so."""
    context = click.get_current_context(silent=True)
    meta = {} if context is None else context.meta
    if meta.get(_STRONG) or is_mutating_command():  # what it reads may decide what it changes
        options["consistency"] = "strong"
    async with (
        Client(addresses, why=meta.get(_WHY), **options) as client,
        explained_waits(client, token=options.get("token")),
    ):
        yield client
    if context is not None and client.owes_reason and meta.get(_WHY, "") is None and _HINTED not in meta:
        meta[_HINTED] = True
        context.call_on_close(
            lambda: note('values with "reason needed" are shown with --why TEXT, which is recorded')
        )
