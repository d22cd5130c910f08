"""Finds executions under legal hold, for code that stores data about executions outside `history.db`."""

from __future__ import annotations

from collections.abc import Sequence

from node.authorization.tenants import key_of
from node.coordinator.coordinator import Coordinator


async def retention_exempt_among(coordinator: Coordinator, ids: Sequence[str]) -> set[str]:
    """Return those of a few executions that are, or may be, under legal hold.

    An execution may be under legal hold if its workflow is unknown because the history is still being copied.
    """
    stores = coordinator.stores
    is_whole = stores.is_complete
    workflows = {}
    for id in ids:
        ended = stores.ended_in_memory(id)
        if (x := ended.execution if ended is not None else coordinator.state.executions.get(id)) is not None:
            workflows[id] = key_of(x.tenant, x.workflow_id)
    workflows |= await stores.read_history(lambda history: history.workflows_of(ids))
    spared = stores.exemptions()
    may_be = bool(spared.workflows) and not is_whole
    return {
        id
        for id in ids
        if (spared.has(id, workflows[id]) if id in workflows else may_be or spared.has(id, ""))
    }
