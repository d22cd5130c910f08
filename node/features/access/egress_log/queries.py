"""What nodes tell the leader of their steps, and what they ask it."""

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
    LEVEL,
    RETENTION_S,
    EgressObservation,
    EgressRecord,
    RecordEgress,
    observations_max,
)

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ReportEgress(Mutation[None], frozen=True, tag=176):
    """After an error of unknown outcome they may be counted twice."""

    asked_by = "any node"
    sightings: Annotated[list[EgressObservation], Meta(max_length=observations_max)]

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        size = sum(
            200 + len(each.mark) + len(each.thing) + len(each.problem) + len(each.step)
            for each in self.sightings
        )
        await leader.propose(RecordEgress(self.sightings), size=size)


class EgressLogEntry(Struct, frozen=True, array_like=True):
    """A row with what its key says."""

    workflow: str
    step: str
    action: StepAction
    is_refused: bool
    row: EgressRecord


class EgressLogView(Struct, frozen=True, array_like=True):
    """`rules`: the texts of all tenants and of this one. `walled`: tenants whose Python steps run behind walls, as far
    as whoever asks may know; `*` is all. `nodes_with_walls`: how many of those that take steps."""

    since: float
    uses: list[EgressLogEntry]
    rules: tuple[str, str]
    sandboxed_tenants: list[str] = msgspec.field(name="walled")
    sandbox_nodes: int = msgspec.field(name="nodes_with_walls")


class GetEgressLog(Query[EgressLogView], frozen=True, tag=1):
    """Of the workflows that whoever asks may read; `workflow` "": of all these."""

    method = "engine.reach"
    asked_by = "any node"
    tenant: str
    within_s: float
    workflow: str = ""

    async def execute(self, leader: Coordinator) -> EgressLogView:
        leader.check_level(LEVEL)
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
    """Of rules that were read."""
    return "connect" in text and any(
        "connect" in actions_of(each) for each in policies_by_name(text).values()
    )
