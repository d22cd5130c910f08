"""Debug executions in an editor, using the Debug Adapter Protocol.

The editor starts this command and communicates with it over standard input and output. `launch` replays an execution or
a debug bundle, forwards and backwards. `attach` pauses running executions at breakpoints for the length of the session.
See docs/guides/ide-debugging.md.

A node in the editor's debug configuration overrides --node. The exit status is 2 if the input is a terminal or does not
follow the protocol.

\b
Example:
  thaiyyal-node debug dap --node http://127.0.0.1:7410
"""

from __future__ import annotations

import asyncio
import os
import sys

import click

from cli.common import exits
from cli.common.options import node_option

PARENT = "debug"


@click.command()
@node_option
def command(addresses: list[str]) -> None:
    from cli.debugging.dap.adapter_defaults import AdapterDefaults
    from cli.debugging.dap.session import DapSession

    if sys.stdin.isatty():
        raise exits.Stop(
            "this command is for editors (docs/guides/ide-debugging.md); in a terminal, "
            "use `thaiyyal-node debug inspect`",
            exits.USAGE,
        )
    # Reserve the original streams for the protocol, so that no other code can read from or write to them.
    incoming, outgoing = os.fdopen(os.dup(0), "rb"), os.fdopen(os.dup(1), "wb")
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), 0)
    os.dup2(2, 1)

    async def serve() -> str:
        session = DapSession(incoming, outgoing, AdapterDefaults(addresses, os.getcwd()))
        session.install_signal_handlers()
        return await session.run()

    if garbled := asyncio.run(serve()):
        raise exits.Stop(garbled, exits.USAGE)
