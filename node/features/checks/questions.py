"""What the leader knows of how a start would go at present."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.cluster.questions import Question
from node.coordinator.state.connections import types_in
from node.coordinator.state.vault import links_in
from node.coordinator.too_big import Room, rooms_of
from node.identity.master_keys import ID_BYTES
from node.tenants import own_tenant
from node.worker.means import Means

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class Taker(Struct, frozen=True, array_like=True):
    """A node that is given steps. `means`: where `Situation.means` has its own; earlier releases tell none."""

    id: str
    queues: list[str] | None  # None: all
    labels: dict[str, str]
    means: int | None
    rests: bool = False  # it lives, and is paused or draining, or its region is drained
    lacks: dict[str, str] = {}  # packages by their pins, each with the reason


class Situation(Struct, frozen=True, array_like=True, kw_only=True):
    """For one tenant. It names nodes: not all of it is for every caller."""

    takers: list[Taker]
    means: list[Means]  # each once: most nodes are started alike
    leader: Taker | None
    level: int
    levels: dict[str, int]  # what the members speak
    paused_queues: list[str]
    secrets: dict[str, str]  # each with the id of the master key that opens it
    sealed_by: list[str]  # master keys that open the tenant's values
    is_full: bool  # the leader's store cannot be written
    has_walls: bool = False  # the tenant's Python steps run behind them
    links: dict[str, str] = {}  # secrets that live outside, each with the name of its store
    tenant: str = ""
    connections: dict[str, str] = {}  # each with its type
    rooms: list[Room] = []  # for steps with `resources`


class GetSituation(Question[Situation], frozen=True):
    """For the caller's tenant."""

    method = "engine.situation"
    asked_by = "any node"

    async def answer(self, leader: Coordinator) -> Situation:
        state, members = leader.state, leader.state.membership.members
        means: list[Means] = []
        takers: list[Taker] = []
        own = None
        for worker in leader.leader.scheduler.workers.values():
            member = members.get(worker.id)
            if worker.means is not None and worker.means not in means:
                means.append(worker.means)
            taker = Taker(
                worker.id,
                None if worker.queues is None else sorted(worker.queues),
                worker.labels,
                None if worker.means is None else means.index(worker.means),
                worker.is_drained or (member is not None and (member.draining or member.paused is not None)),
                {pin: why for pin in state.packages if (why := worker.why_lacks(pin))},
            )
            own = taker if worker.is_near else own
            if worker.slots > 0:
                takers.append(taker)
        kept = state.vault.of_tenant(own_tenant())
        rows = {key: row.value[:ID_BYTES].hex() for key, row in kept.items()}
        return Situation(
            takers=takers,
            means=means,
            leader=own,
            level=leader.cluster_level(),
            levels={id: member.level for id, member in members.items()},
            paused_queues=list(state.paused_queues),
            secrets={name: master for (kind, name), master in rows.items() if kind == "secret"},
            sealed_by=sorted({master for (kind, _), master in rows.items() if kind == "key"}),
            is_full=leader.storage_problem is not None,
            has_walls=leader.leader.dispatching.ruled.has_walls(state.rights, own_tenant()),
            links={name: place.partition(":")[0] for name, place in links_in(kept).items()},
            tenant=own_tenant(),
            connections=types_in(kept),
            rooms=rooms_of(members.values()),
        )
