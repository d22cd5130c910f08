"""What is asked about packages: `/v1/packages`. A package is code that every node runs: no worker's word adds one."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final, Literal

from msgspec import Struct

from node.caller import current_caller
from node.cluster.packages import no_package
from node.cluster.questions import Change, Question
from node.coordinator.leader.callers import callers_by_number
from node.coordinator.leader.workers import UNPACKING, UNTOLD
from node.coordinator.state.packages import KeptPackage
from node.coordinator.state.tables import encode
from node.errors import Conflict, NotFound
from node.features.packages import state
from node.features.packages.state import Need, needs_of, of_tenant, versions_with, why_needed
from node.rights.permissions import Permission, permits
from node.sites import site_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_NEEDS_MAX: Final = 100


class OnNode(Struct, frozen=True):
    """How one member stands with one package."""

    node: str
    state: Literal["ready", "unpacking", "lacking", "down"]
    reason: str = ""


class Needs(Struct, frozen=True, array_like=True):
    """The first ones, and how many there are."""

    first: list[tuple[str, str, str]]
    total: int


class WhoHas(Question[dict[str, list[OnNode]]], frozen=True, tag=3):
    """By pin."""

    method = "engine.packages"
    asked_by = "any node"
    pins: list[str]

    async def answer(self, leader: Coordinator) -> dict[str, list[OnNode]]:
        members = sorted(
            id for id, each in leader.state.membership.members.items() if not site_of(each.labels).is_witness
        )
        return {pin: [_on_node(leader, id, pin) for id in members] for pin in self.pins}


class WhoNeeds(Question[Needs], frozen=True, tag=4):
    """All of it for whoever may remove packages; for others the workflows that they see. Raises NotFound."""

    method = "engine.packages"
    asked_by = "any node"
    pin: str

    async def answer(self, leader: Coordinator) -> Needs:
        if self.pin not in leader.state.packages:
            raise no_package(self.pin)
        caller, sees = current_caller(), leader.rights.sees()

        def is_seen(need: Need) -> bool:
            if caller is None or permits(caller, Permission.CLUSTER_ADMIN):
                return True
            is_own = (need.tenant, need.kind) == (caller.tenant, "workflow")
            return is_own and (sees is None or sees(need.name.rpartition("@")[0]))

        needs = filter(is_seen, needs_of(leader.state, self.pin))
        first = [(each.tenant, each.kind, each.name) for each in islice(needs, _NEEDS_MAX)]
        return Needs(first, len(first) + sum(1 for _ in needs))


class AddPackage(Change[None], frozen=True, tag=330):
    """It has been checked and tried. Raises Conflict."""

    row: KeptPackage
    replaces: str

    async def answer(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.propose(state.AddPackage(self.row, self.replaces), size=len(encode(self.row)))


class RemovePackage(Change[None], frozen=True, tag=331):
    """Raises NotFound, Conflict."""

    asked_by = "any node"
    pin: str
    drops_versions: bool = False

    async def answer(self, leader: Coordinator, in_doubt: bool) -> None:
        if self.drops_versions:
            await _drop_versions(leader, self.pin)
        try:
            await leader.propose(state.RemovePackage(self.pin))
        except NotFound:
            if not in_doubt:
                raise


async def _drop_versions(leader: Coordinator, pin: str) -> None:
    """Only if nothing else keeps the package. Raises Conflict."""
    going = versions_with(leader.state, pin)
    callers = await callers_by_number(leader, going)
    if pin in leader.state.packages and (why := why_needed(leader.state, pin, drops_versions=True)):
        raise Conflict(why)
    for tenant, each in callers:
        raise Conflict(
            f"{pin} is needed by workflow {each.call.workflow_id}@{each.call.pin}{of_tenant(tenant)}, which "
            f"{each.who} starts by its number: delete or end that first"
        )
    for key in going:
        await leader.propose(state.DropVersionsWith(pin, key))


def _on_node(leader: Coordinator, id: str, pin: str) -> OnNode:
    worker = leader.leader.scheduler.workers.get(id)
    if worker is None and not leader.state.membership.members[id].up:
        return OnNode(id, "down")
    reason = UNTOLD if worker is None else worker.why_lacks(pin)
    return OnNode(
        id, "unpacking" if reason in (UNTOLD, UNPACKING) else "lacking" if reason else "ready", reason
    )
