"""Lets a test control an engine that runs in another Python environment.

Each line of standard input is a request, as a JSON array: its number, a method of the engine, and the arguments. Each
line of standard output is the number and the result of a request. Requests run concurrently.
"""

import asyncio
import json
import os
import sys
from typing import Any


async def serve(engine: Any) -> None:
    """Run requests until standard input is closed."""
    responses = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)  # Temporal's SDK logs to standard output.

    async def respond(number: int, method: str, *arguments: Any) -> None:
        print(json.dumps([number, await getattr(engine, method)(*arguments)]), file=responses, flush=True)

    requests = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(requests), sys.stdin
    )
    async with asyncio.TaskGroup() as group:
        async for line in requests:
            group.create_task(respond(*json.loads(line)))
