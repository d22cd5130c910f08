"""Creates partitions in a benchmark's cluster, and addresses requests to them."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from typing import Any

from benchmarks.harness.load_client import get, post, send_request
from benchmarks.harness.node_under_test import FORM_S_MAX, NodeFailed


def with_header(request: bytes, name: str, value: str) -> bytes:
    """Add the header `X-Thaiyyal-NAME` to a request."""
    return request.replace(b"Host: bench\r\n", f"Host: bench\r\nX-Thaiyyal-{name}: {value}\r\n".encode(), 1)


async def call(port: int, request: bytes) -> Any:
    """Send a request to a local node, and return the parsed response. Raises `NodeFailed`."""
    status, body = await send_request("127.0.0.1", port, request)
    if not 200 <= status < 300:
        raise NodeFailed(f"status {status}: {body[:1000].decode(errors='replace')}")
    return json.loads(body)


async def poll(port: int, request: bytes, is_done: Callable[[Any], bool]) -> Any:
    """Repeat a request until its response satisfies `is_done`, and return that response."""
    async with asyncio.timeout(FORM_S_MAX):
        while True:
            status, body = await send_request("127.0.0.1", port, request)
            if status == 200 and is_done(found := json.loads(body)):
                return found
            await asyncio.sleep(0.2)


async def create_partition(port: int, name: str, **settings: Any) -> None:
    """Create a partition, without waiting for its voters."""
    await call(port, post("/v1/cluster/partitions", json.dumps({"name": name, **settings}).encode()))


async def wait_for_voters(port: int, name: str, voters: int) -> None:
    """Wait until a partition has this many live voters."""
    request = with_header(get("/v1/cluster"), "Partition", name)
    await poll(port, request, lambda view: view["voters_live"] == voters)
