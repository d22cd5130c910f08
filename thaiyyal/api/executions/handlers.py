"""The implementation of `client.query`, `client.update` and `client.update_result`."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal.errors import ClientError, UpdateTimeout

_wait_slice_s: Final = 30.0


def handler_path(execution_id: str, kind: str, name: str) -> str:
    """Return the path of a handler. `kind` is `queries`, `updates` or `signals`."""
    return f"/v1/executions/{quote(execution_id, safe='')}/{kind}/{quote(name, safe='')}"


async def update_result(
    connection: ClusterConnection,
    execution_id: str,
    name: str,
    key: str,
    timeout_s: float | None,
    body: Mapping[str, Any] | None = None,
) -> Any:
    """Wait for the result of an update, after sending it if there is a `body`.

    Only the first request sends the update, and its retries have the same idempotency key. Later requests only read.
    """
    deadline = time.monotonic() + (float("inf") if timeout_s is None else timeout_s)
    while True:
        wait_s = max(0.0, min(_wait_slice_s, deadline - time.monotonic()))
        path = handler_path(execution_id, "updates", name)
        try:
            if body is None:
                query = {"key": key, "wait_s": f"{wait_s:.3f}"}
                reply = await connection.call("GET", path, query=query, answer_s=wait_s)
            else:
                reply = await connection.call(
                    "POST", path, body={**body, "wait_s": wait_s}, answer_s=wait_s, key=key
                )
        except ClientError as error:
            error.update_key = key
            raise
        if reply["status"] == "completed":
            return reply.get("result")
        execution_id, body = reply["execution_id"], None
        if time.monotonic() >= deadline:
            raise UpdateTimeout(execution_id, name, key, reply.get("detail", ""))
