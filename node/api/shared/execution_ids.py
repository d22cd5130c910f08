"""Resolves partial execution ids in `/v1/executions/{id}…`, because users copy them from the console.

The search is that of `GET /v1/executions?text=`. It is bounded, covers the caller's tenant, and starts with the newest
execution. Full ids need no search.
"""

from __future__ import annotations

import re
from typing import Final

from node.api.shared.queries import ListExecutions
from node.cluster.read_context import (
    RegionalRequest,
    allows_local_reads,
    current_regional_request,
    unconfirmed_not_found,
)
from node.cluster.rpc.queries import LeaderCaller
from node.errors import NotFound, Unavailable

part_chars_min: Final = 6
# A suffix with this many random digits is unique among billions of executions, so the first match is used.
unique_suffix_chars: Final = 10
# Each page scans 20,000 finished executions. A shorter part may have more matches on later pages.
pages_max: Final = 10
listed_matches_max: Final = 5

_PART: Final = re.compile(rf"[0-9a-f]{{{part_chars_min},25}}")


async def resolve_execution_id(call_leader: LeaderCaller, given: str, *, stale: bool = False) -> str:
    """Expand a prefix or suffix to a full execution id. Any other string is returned unchanged.

    Raises `NotFound` unless exactly one execution matches.
    """
    if _PART.fullmatch(given) is None:
        return given
    try:
        return await _find(call_leader, given, stale=stale)
    except NotFound as missing:
        if stale or not allows_local_reads():
            raise
        # ask the leader, because another region may just have started it
        before = current_regional_request.set(RegionalRequest())
        try:
            return await _find(call_leader, given, stale=False)
        except Unavailable as error:
            raise unconfirmed_not_found(missing, error) from None
        finally:
            current_regional_request.reset(before)


async def _find(call_leader: LeaderCaller, part: str, *, stale: bool) -> str:
    found: list[str] = []
    cursor: str | None = None
    for _ in range(pages_max):
        page = await call_leader(ListExecutions(text=part, limit=50, cursor=cursor), stale=stale)
        found += [item.id for item in page.items if item.id.startswith(part) or item.id.endswith(part)]
        if len(found) == 1 and found[0].endswith(part) and len(part) >= unique_suffix_chars:
            return found[0]
        cursor = page.cursor
        if len(found) > 1 or cursor is None:
            break
    if len(found) == 1 and cursor is None:
        return found[0]
    if not found:
        raise NotFound(f"no execution has an id that starts or ends with {part!r}")
    listed = ", ".join(found[:listed_matches_max]) + (
        " …" if len(found) > listed_matches_max or cursor is not None else ""
    )
    raise NotFound(f"{part!r} matches several executions: {listed}; give more characters of the id")
