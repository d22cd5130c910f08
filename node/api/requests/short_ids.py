"""Reads the full ID, the partial ID or the `WORKFLOW/KEY` with which a call names an execution."""

from __future__ import annotations

from node.api.call import Call
from node.api.shared.execution_ids import resolve_execution_id
from node.api.shared.key_addresses import find_by_address, unknown_key_error
from node.authorization.caller import current_caller
from node.errors import NotFound


async def execution_id_of(call: Call) -> str:
    """Return the full ID of the execution in the path. Raises `NotFound`."""
    given = call.parameters["id"]
    if "/" in given:  # The server has replaced every known key with an ID.
        raise unknown_key_error(given)
    if not 0 < len(given) <= 100 or not given.isascii():
        raise NotFound(f"no execution has the id {given[:100]!r}")
    stale = "consistency=stale" in call.request.rel_url.raw_query_string
    return await resolve_execution_id(call.call_leader, given, stale=stale)


async def execution_named(call: Call, given: str) -> str:
    """Return the full ID of an execution that a query parameter or a body names. Raises `NotFound`."""
    if "/" not in given:
        return await resolve_execution_id(call.call_leader, given)
    if id := await find_by_address(call.node, current_caller() or call.caller, given):
        return id
    raise unknown_key_error(given)
