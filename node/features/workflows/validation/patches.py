"""Finds the `ctx.patched` calls of live versions whose old branch no running execution needs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.authorization.tenants import name_of
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.state.executions.sleep import unpatched_in
from node.schema.json_fields import schema_name

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_PATCHES_MAX: Final = 100


@schema_name("RemovablePatch")
class RemovablePatch(Struct, frozen=True):
    """A patch of a workflow's live version."""

    workflow_id: str
    name: str


async def removable_patches(leader: Coordinator, tenant: str) -> list[RemovablePatch]:
    """Return the removable patches of the caller's visible workflows. It reads one execution of each sleeping group."""
    state, sees = leader.state, leader.authorizer.visibility_filter()
    unused: dict[str, set[str]] = {}
    async for key, workflow in scan_in_chunks(state.workflows.items()):
        owner, id = name_of(key)
        live = state.definitions.get(workflow.current.plan)
        if owner == tenant and live is not None and live.plan.patches and (sees is None or sees(id)):
            unused[id] = set(live.plan.patches)
    running = state.executions.representatives(
        lambda group: group.tenant == tenant and group.workflow_id in unused
    )
    async for x, _ in scan_in_chunks(running if unused else []):
        if (
            x.tenant == tenant
            and x.workflow_id in unused
            and (own := state.definitions.get(x.plan)) is not None
        ):
            unused[x.workflow_id] &= set(own.plan.patches).difference(unpatched_in(x, own.program))
    return [RemovablePatch(id, name) for id in sorted(unused) for name in sorted(unused[id])][:_PATCHES_MAX]
