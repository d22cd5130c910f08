"""`/v1/executions/{id}…` takes a part of an id as well: the console shows ends of ids, and people copy those.

The search is that of `GET /v1/executions?text=`: within the caller's tenant, newest first, and bounded. Whole ids cost
nothing here.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from node.api.questions import ListExecutions
from node.cluster.near.reading import unsure
from node.cluster.near.visit import Visit, reads_near, visiting
from node.cluster.questions import Ask
from node.errors import NotFound, Unavailable

if TYPE_CHECKING:
    from node.api.server import Call

part_chars_min: Final = 6
# So many random digits at the end name one execution among billions: the first one that has them is meant.
sure_chars: Final = 10
# Each looks through 20,000 ended executions; a shorter part may have others further down.
pages_max: Final = 10
told_max: Final = 5

_PART: Final = re.compile(rf"[0-9a-f]{{{part_chars_min},25}}")


async def execution_id_of(call: Call) -> str:
    """The id in the path, of which a part will do. Raises NotFound."""
    given = call.parameters["id"]
    if not 0 < len(given) <= 100 or not given.isascii():
        raise NotFound(f"no execution has the id {given[:100]!r}")
    stale = "consistency=stale" in call.request.rel_url.raw_query_string
    return await whole_id(call.ask, given, stale=stale)


async def whole_id(ask: Ask, given: str, *, stale: bool = False) -> str:
    """The id that is meant by a part; what can be none is returned as it is. Raises NotFound when none begins or ends
    so, and when several do."""
    if _PART.fullmatch(given) is None:
        return given
    try:
        return await _find(ask, given, stale=stale)
    except NotFound as missing:
        if stale or not reads_near():
            raise
        before = visiting.set(Visit())  # it may have been started in another region a moment ago
        try:
            return await _find(ask, given, stale=False)
        except Unavailable as error:
            raise unsure(missing, error) from None
        finally:
            visiting.reset(before)


async def _find(ask: Ask, part: str, *, stale: bool) -> str:
    found: list[str] = []
    cursor: str | None = None
    for _ in range(pages_max):
        page = await ask(ListExecutions(text=part, limit=50, cursor=cursor), stale=stale)
        found += [item.id for item in page.items if item.id.startswith(part) or item.id.endswith(part)]
        if len(found) == 1 and found[0].endswith(part) and len(part) >= sure_chars:
            return found[0]
        cursor = page.cursor
        if len(found) > 1 or cursor is None:
            break
    if len(found) == 1 and cursor is None:
        return found[0]
    if not found:
        raise NotFound(f"no execution has an id that begins or ends with {part!r}")
    listed = ", ".join(found[:told_max]) + (" …" if len(found) > told_max or cursor is not None else "")
    raise NotFound(f"{part!r} may mean several executions: {listed}; give more of the id")
