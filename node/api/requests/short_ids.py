"""Reads the full or partial execution id in the path of a call."""

from __future__ import annotations

from node.api.server import Call
from node.api.shared.execution_ids import resolve_execution_id
from node.errors import NotFound


async def execution_id_of(call: Call) -> str:
    """Return the full execution id for the full or partial id in the path. Raises `NotFound`."""
    given = call.parameters["id"]
    if not 0 < len(given) <= 100 or not given.isascii():
        raise NotFound(f"no execution has the id {given[:100]!r}")
    stale = "consistency=stale" in call.request.rel_url.raw_query_string
    return await resolve_execution_id(call.call_leader, given, stale=stale)
