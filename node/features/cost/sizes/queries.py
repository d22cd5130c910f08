"""Leader queries for right-sizing: the resources that current steps request, and the nodes that exist."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.authorization.evaluator import CLUSTER
from node.authorization.permissions import Permission
from node.authorization.tenants import name_of, own_tenant
from node.cluster.rpc.queries import Query
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.leader.versions.registry import find_registered
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.cost.node_time import labels_in
from node.coordinator.state.cost.usage import DAY_S, add_quantities, kind_of, per_second
from node.features.cost.right_sizing.advice import DAYS, StepResourceRequest, resource_requests_in
from node.features.cost.sizes.nodes import NodeClassPool, SizingNode
from node.identity.sites import user_labels
from node.language.policies.resources import SLOTS

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

__all__ = ["GetNodeClassPools", "ListRequestedSizes"]

_METHOD: Final = "engine.cost_sizes"
steps_max: Final = 2000
"""The most steps in a response. Steps with `resources` take precedence."""


class RequestedSizes(Struct, array_like=True, frozen=True):
    """The steps' resource requests at the cluster time `now`. `left_out` counts the steps beyond `steps_max`."""

    steps: list[StepResourceRequest]
    left_out: int
    now: float


class ListRequestedSizes(Query[RequestedSizes], frozen=True, tag=1):
    """Lists the requests of one workflow in the caller's tenant, or of all that they may read. Raises NotFound."""

    method = _METHOD
    allowed_callers = "any node"
    workflow: str | None

    async def execute(self, leader: Coordinator) -> RequestedSizes:
        state, tenant = leader.state, own_tenant()
        if self.workflow is not None:
            leader.authorizer.check_workflow(self.workflow)
            found = [(self.workflow, find_registered(state, tenant, self.workflow).current)]
        else:
            sees = leader.authorizer.visibility_filter()
            named = [(name_of(key), row) async for key, row in scan_in_chunks(state.workflows.items())]
            found = [
                (id, row.current) for (of, id), row in named if of == tenant and (sees is None or sees(id))
            ]
        own: list[StepResourceRequest] = []
        shared: list[StepResourceRequest] = []
        count = 0
        for id, version in sorted(found, key=lambda each: each[0]):
            # It may have been deleted in the meantime.
            if (definition := state.definitions.get(version.plan)) is not None:
                for step in resource_requests_in(id, version.version, definition.program.plan):
                    count += 1
                    if len(alike := shared if step.resources is None else own) < steps_max:
                        alike.append(step)
            await asyncio.sleep(0)
        steps = sorted((own + shared)[:steps_max], key=lambda step: step.workflow)
        return RequestedSizes(steps, count - len(steps), leader.cluster_clock.now())


class NodeClassPools(Struct, array_like=True, frozen=True):
    """The pool of each node class that has a node up. `since` is the start of the first day that is counted."""

    pools: dict[str, NodeClassPool]
    since: float


class GetNodeClassPools(Query[NodeClassPools], frozen=True, tag=2):
    """Gets each node class's nodes and usage. Raises Forbidden if the caller may not view the cluster."""

    method = _METHOD
    allowed_callers = "any node"
    is_cross_region = True

    async def execute(self, leader: Coordinator) -> NodeClassPools:
        leader.authorizer.check(CLUSTER, also=Permission.CLUSTER)
        state, now = leader.state, leader.cluster_clock.now()
        first_day, members = int(now // DAY_S) - DAYS + 1, state.membership.members.values()
        pools: dict[str, NodeClassPool] = {}
        for member in sorted(members, key=lambda member: member.id):
            if member.up:
                pools.setdefault(kind_of(member.labels), NodeClassPool()).nodes.append(_node(member))
        days: dict[str, set[int]] = defaultdict(set)
        async for key, offered in scan_in_chunks(state.node_time.totals_at(members, now).items()):
            if key[0] >= first_day and (kind := kind_of(labels_in(key))) in pools:
                add_quantities(pools[kind].offered, offered)
                days[kind].add(key[0])
        async for (day, _, _), row in scan_in_chunks(state.usage.rows.items()):
            for kind in row.occupied.keys() & pools.keys() if day >= first_day else ():
                add_quantities(pools[kind].occupied, row.occupied[kind])
        for kind, pool in pools.items():
            pool.days = len(days[kind])
        return NodeClassPools(pools, first_day * DAY_S)


def _node(member: ClusterMember) -> SizingNode:
    has = {SLOTS: float(member.slots)}
    if member.slots and member.offer is not None:
        has |= per_second(member.offer.size)
    takes = repr((member.queues and sorted(member.queues), sorted(user_labels(member.labels).items())))
    return SizingNode(
        member.id, member.role == "voter", {name: some for name, some in has.items() if some}, takes
    )
