"""Let an editor step through executions, by the Debug Adapter Protocol.

An editor starts this, and talks to it on standard input and output. `launch` replays an execution or a bundle, forwards
and backwards; `attach` holds live executions at breakpoints while the session lasts. See docs/editor.md.
"""

from __future__ import annotations

import asyncio
import os
import sys

import click

from cli import exits
from cli.options import node_option

SECTION = "Look at executions"
ORDER = 68


@click.command()
@node_option
def command(addresses: list[str]) -> None:
    from cli.dap.session import Session
    from cli.dap.surroundings import Surroundings

    if sys.stdin.isatty():
        raise exits.Stop(
            "an editor starts this (docs/editor.md); on a terminal use `thaiyyal-node debug`", exits.USAGE
        )
    # From here on nothing else can read the editor's messages, or print between ours.
    incoming, outgoing = os.fdopen(os.dup(0), "rb"), os.fdopen(os.dup(1), "wb")
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), 0)
    os.dup2(2, 1)

    async def serve() -> str:
        session = Session(incoming, outgoing, Surroundings(addresses, os.getcwd()))
        session.end_at_signals()
        return await session.run()

    if garbled := asyncio.run(serve()):
        raise exits.Stop(garbled, exits.USAGE)
