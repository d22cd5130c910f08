"""The payloads that resealed executions had before. Equal values are one payload, and nothing counts the ended
executions that name it: so the leader searches the history before it drops one."""

from __future__ import annotations

import re
from itertools import islice
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.coordinator.state.payloads import DROPPED_PER_COMMAND_MAX
from node.features.marks.older import history_after
from node.features.marks.state import REPLACED, DropReplaced, SpareReplaced
from node.values.references import HASH_BYTES, MARK

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_REFERENCE: Final = re.compile(re.escape(MARK) + b"(?=(.{%d}))" % HASH_BYTES, re.DOTALL)


class Searched(Struct, frozen=True, array_like=True):
    """How far a search is. `after` None: it is over; `staying`: payloads that this piece has found to be needed."""

    began: float
    after: int | None
    staying: int = 0


async def search(leader: Coordinator, tenant: str, began: float, after: int) -> Searched:
    """The next piece; `after` 0 begins one. Raises Unavailable, and what proposing does."""
    await leader.read_barrier()
    began = min(began, leader.cluster_clock.now()) if after else leader.cluster_clock.now()
    if not _due(leader, tenant, began, 1):
        return Searched(began, None)
    if rows := await history_after(leader, after):
        named = {name for _, record in rows for name in _REFERENCE.findall(record)}
        needed = sorted(name for name in named if (tenant, name) in REPLACED.of(leader.state))
        if needed:
            await leader.propose(SpareReplaced(tenant, began, needed), size=HASH_BYTES * len(needed))
        return Searched(began, rows[-1][0], len(needed))
    names = _due(leader, tenant, began, DROPPED_PER_COMMAND_MAX)
    return Searched(
        began, after, await leader.propose(DropReplaced(tenant, began, names), size=HASH_BYTES * len(names))
    )


def _due(leader: Coordinator, tenant: str, began: float, count: int) -> list[bytes]:
    rows = REPLACED.of(leader.state).items()
    return list(islice((name for (owner, name), since in rows if owner == tenant and since <= began), count))
