"""Lets a test control an engine that runs in another Python environment.

Each line of standard input is a JSON array: a method of the engine and its arguments. Each line of standard output is
the name, status and result of a program that has ended.
"""

import asyncio
import json
import sys
from typing import Any


async def serve(engine: Any) -> None:
    """Run commands until standard input is closed."""

    async def report(name: str) -> None:
        print(json.dumps([name, *await engine.result(name)]), flush=True)

    commands = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(commands), sys.stdin
    )
    async with asyncio.TaskGroup() as group:
        async for line in commands:
            method, name, *arguments = json.loads(line)
            await getattr(engine, method)(name, *arguments)
            if method == "start":
                group.create_task(report(name))
