"""Leader requests that write and read the egress log."""

from __future__ import annotations

import asyncio
from functools import cache, lru_cache
from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import Meta, Struct

from node.authorization.cedar import policies_by_name
from node.authorization.evaluator import CLUSTER
from node.authorization.permissions import Permission
from node.authorization.step_evaluator import StepAction
from node.authorization.step_schema import actions_of
from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.leader.security.authorizer import workflow_of
from node.coordinator.state.auth.rbac import ALL
from node.features.access.egress_log.state import (
    EGRESS_LOG,
    RETENTION_S,
    EgressObservation,
    EgressRecord,
    RecordEgress,
    observations_max,
)

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ReportEgress(Mutation[None], frozen=True, tag=176):
    """Report the accesses of steps. A retry after an in-doubt write may count them twice."""

    allowed_callers = "any node"
    sightings: Annotated[list[EgressObservation], Meta(max_length=observations_max)]

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        size = sum(
            200 + len(each.mark) + len(each.thing) + len(each.problem) + len(each.step)
            for each in self.sightings
        )
        await leader.commands.propose(RecordEgress(self.sightings), size=size)


class EgressLogEntry(Struct, frozen=True, array_like=True):
    """A row of the egress log, with the fields of its key."""

    workflow: str
    step: str
    action: StepAction
    is_refused: bool
    row: EgressRecord


class EgressLogView(Struct, frozen=True, array_like=True):
    """A tenant's egress log, with the context needed to interpret it.

    `rules` holds the cluster-wide and the tenant's policy text. `sandboxed_tenants` lists the tenants visible to the
    caller whose Python steps are sandboxed; `*` means all. `sandbox_nodes` counts the nodes that run steps and support
    the sandbox.
    """

    since: float
    uses: list[EgressLogEntry]
    rules: tuple[str, str]
    sandboxed_tenants: list[str] = msgspec.field(name="walled")
    sandbox_nodes: int = msgspec.field(name="nodes_with_walls")


class GetEgressLog(Query[EgressLogView], frozen=True, tag=1):
    """Get the egress log of one workflow, or of all if `workflow` is empty, limited to those that the
    caller may read.
    """

    method = "engine.reach"
    allowed_callers = "any node"
    tenant: str
    within_s: float
    workflow: str = ""

    async def execute(self, leader: Coordinator) -> EgressLogView:
        since = leader.cluster_clock.now() - min(self.within_s, RETENTION_S)
        may_read = cache(lambda id: leader.authorizer.may(Permission.READ, workflow_of(id)))
        uses = [
            EgressLogEntry(workflow, step, action, bool(refused), row)  # type: ignore[arg-type]
            for (tenant, workflow, step, action, refused, _), row in EGRESS_LOG.of(leader.state).items()
            if tenant == self.tenant
            and row.last_at >= since
            and self.workflow in ("", workflow)
            and may_read(workflow)
        ]
        sees_all = leader.authorizer.may(Permission.CLUSTER, CLUSTER)
        texts = {
            owner: each.text
            for owner, each in leader.state.rights.texts.items()
            if sees_all or owner in (ALL, self.tenant)
        }
        nodes = sum(
            worker.slots > 0 and worker.capabilities is not None and worker.capabilities.has_sandbox
            for worker in leader.leader.scheduler.workers.values()
        )
        sandboxed = await asyncio.to_thread(
            lambda: sorted(name for name in texts if requires_sandbox(texts[name]))
        )
        return EgressLogView(since, uses, (texts.get(ALL, ""), texts.get(self.tenant, "")), sandboxed, nodes)


@lru_cache(maxsize=256)
def requires_sandbox(text: str) -> bool:
    """Return whether a validated policy text names `connect`, which enables the sandbox."""
    return "connect" in text and any(
        "connect" in actions_of(each) for each in policies_by_name(text).values()
    )
