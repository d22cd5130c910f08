"""Resolves `WORKFLOW/KEY` once, so that a retried request cannot reach the next execution with that business key."""

from __future__ import annotations

from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection


async def fixed_id(connection: ClusterConnection, execution_id: str) -> str:
    """Return the ID of the execution that `WORKFLOW/KEY` names now. An ID is returned unchanged."""
    if "/" not in execution_id:
        return execution_id
    found = await connection.call("GET", f"/v1/executions/{quote(execution_id, safe='')}/why")
    return str(found["execution_id"])
