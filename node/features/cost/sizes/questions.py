"""What the leader is asked for sizes: what the steps of the current versions ask for, and which nodes there are."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.cluster.questions import Question
from node.coordinator.leader.registry import registered
from node.coordinator.leader.slowly import slowly
from node.coordinator.state.members import Member
from node.coordinator.state.node_time import labels_in
from node.coordinator.state.usage import DAY_S, add_to, kind_of, per_second
from node.features.cost.sizes.nodes import Node, Pool
from node.rights.judge import CLUSTER
from node.rights.permissions import Permission
from node.sites import own_labels
from node.sizing.advice import DAYS, Asked, asked_in
from node.tenants import name_of, own_tenant
from workflow.resources import SLOTS

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

__all__ = ["GetPools", "ListAskedSizes"]

_METHOD: Final = "engine.cost_sizes"
steps_max: Final = 2000
"""In an answer; those with `resources` come first."""


class AskedSizes(Struct, array_like=True, frozen=True):
    """At the cluster time `now`. `left_out`: above `steps_max`."""

    steps: list[Asked]
    left_out: int
    now: float


class ListAskedSizes(Question[AskedSizes], frozen=True, tag=1):
    """Of one workflow of the caller's tenant, or of all that they may read. Raises NotFound."""

    method = _METHOD
    asked_by = "any node"
    workflow: str | None

    async def answer(self, leader: Coordinator) -> AskedSizes:
        state, tenant = leader.state, own_tenant()
        if self.workflow is not None:
            leader.rights.check_workflow(self.workflow)
            found = [(self.workflow, registered(state, tenant, self.workflow).current)]
        else:
            sees = leader.rights.sees()
            named = [(name_of(key), row) async for key, row in slowly(state.workflows.items())]
            found = [
                (id, row.current) for (of, id), row in named if of == tenant and (sees is None or sees(id))
            ]
        own: list[Asked] = []
        shared: list[Asked] = []
        count = 0
        for id, version in sorted(found, key=lambda each: each[0]):
            if (
                definition := state.definitions.get(version.plan)
            ) is not None:  # else it was deleted meanwhile
                for asked in asked_in(id, version.version, definition.program.plan):
                    count += 1
                    if len(alike := shared if asked.resources is None else own) < steps_max:
                        alike.append(asked)
            await asyncio.sleep(0)
        steps = sorted((own + shared)[:steps_max], key=lambda asked: asked.workflow)
        return AskedSizes(steps, count - len(steps), leader.cluster_clock.now())


class Pools(Struct, array_like=True, frozen=True):
    """By kind, of which any are up; from the beginning of a day on."""

    pools: dict[str, Pool]
    since: float


class GetPools(Question[Pools], frozen=True, tag=2):
    """Raises Forbidden for whoever may not look at the cluster."""

    method = _METHOD
    asked_by = "any node"

    async def answer(self, leader: Coordinator) -> Pools:
        leader.rights.check(CLUSTER, also=Permission.CLUSTER)
        state, now = leader.state, leader.cluster_clock.now()
        first_day, members = int(now // DAY_S) - DAYS + 1, state.membership.members.values()
        pools: dict[str, Pool] = {}
        for member in sorted(members, key=lambda member: member.id):
            if member.up:
                pools.setdefault(kind_of(member.labels), Pool()).nodes.append(_node(member))
        days: dict[str, set[int]] = defaultdict(set)
        async for key, offered in slowly(state.node_time.until(members, now).items()):
            if key[0] >= first_day and (kind := kind_of(labels_in(key))) in pools:
                add_to(pools[kind].offered, offered)
                days[kind].add(key[0])
        async for (day, _, _), row in slowly(state.usage.rows.items()):
            for kind in row.occupied.keys() & pools.keys() if day >= first_day else ():
                add_to(pools[kind].occupied, row.occupied[kind])
        for kind, pool in pools.items():
            pool.days = len(days[kind])
        return Pools(pools, first_day * DAY_S)


def _node(member: Member) -> Node:
    has = {SLOTS: float(member.slots)}
    if member.slots and member.offer is not None:
        has |= per_second(member.offer.size)
    takes = repr((member.queues and sorted(member.queues), sorted(own_labels(member.labels).items())))
    return Node(member.id, member.role == "voter", {name: some for name, some in has.items() if some}, takes)
