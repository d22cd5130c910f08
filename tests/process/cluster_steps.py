"""Custom step types for cluster tests. They record each write, with its attempt number, in a ledger."""

from __future__ import annotations

import asyncio
import json
import time
from typing import Any
from urllib.parse import urlsplit

from tests.support.step_ancestry import node_pid
from thaiyyal import StepContext, StepFailed, step_type


@step_type("pays", effect="write")
async def pays(_: Any = None, *, url: str, n: float, seconds: float = 0.0, ctx: StepContext) -> Any:
    """Works for some time, then tells the ledger; gives the ledger's answer."""
    await asyncio.sleep(seconds)
    return await post_to_ledger(url, n, ctx)


@step_type("pays_first", effect="write")
async def pays_first(_: Any = None, *, url: str, n: float, seconds: float = 0.0, ctx: StepContext) -> Any:
    """Tells the ledger, then works for some time: a crash meanwhile loses the answer and not the effect."""
    answer = await post_to_ledger(url, n, ctx)
    await asyncio.sleep(seconds)
    return answer


@step_type("who", effect="read")
async def who(_: Any = None, *, seconds: float = 0.0) -> int:
    """Return the PID of the node that runs it."""
    await asyncio.sleep(seconds)
    return node_pid()


@step_type("lasts", effect="read")
def lasts(_: Any = None, *, seconds: float) -> float:
    """Has a slot for so long, as a computation would."""
    time.sleep(seconds)
    return seconds


async def post_to_ledger(url: str, n: float, ctx: StepContext) -> Any:
    """Send one POST request to the ledger on a new connection."""
    parts = urlsplit(url)
    body = json.dumps({"n": n}).encode()
    head = (
        f"POST {parts.path} HTTP/1.1\r\nHost: {parts.netloc}\r\nContent-Type: application/json\r\n"
        f"Idempotency-Key: {ctx.idempotency_key}\r\nX-Attempt: {ctx.attempt}\r\nX-Node-Pid: {node_pid()}\r\n"
        f"Content-Length: {len(body)}\r\nConnection: close\r\n\r\n"
    )
    reader, writer = await asyncio.open_connection(parts.hostname, parts.port)
    try:
        writer.write(head.encode() + body)
        await writer.drain()
        answer = await reader.read()
    finally:
        writer.close()
    status, _, rest = answer.partition(b"\r\n")
    if b" 200 " not in status + b" ":
        message = f"the ledger answered {status[:80]!r}"
        raise StepFailed(message, code="ledger", retryable=True, no_effect=b" 503 " in status)
    return json.loads(rest.partition(b"\r\n\r\n")[2])
