"""What is asked about catalogues. Whoever changes one vouches for its signature, so no worker's word does."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from node.cluster.questions import Change, Question
from node.coordinator.state.audit_records import CLUSTER
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import encode
from node.errors import NotFound
from node.features.templates import state
from node.features.templates.publishing.questions import GetDrawnSample
from node.features.templates.state import CATALOGUES, Catalogue, Taken
from node.features.templates.using.questions import ListMade

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

__all__ = ["GetDrawnSample", "ListMade"]  # questions are looked for here


class Listed(Struct, frozen=True, array_like=True):
    """A catalogue, without the list of its payloads."""

    owner: str
    name: str
    row: Catalogue


class ListCatalogues(Question[list[Listed]], frozen=True, tag=1):
    """Those of a tenant and of the cluster, in order of names."""

    method = "engine.catalogues"
    asked_by = "any node"
    tenant: str

    async def answer(self, leader: Coordinator) -> list[Listed]:
        found = [
            Listed(owner, name, replace(row, taken=replace(row.taken, payloads=())))
            for (owner, name), row in CATALOGUES.of(leader.state).items()
            if owner in (self.tenant, CLUSTER)
        ]
        return sorted(found, key=lambda each: each.name)


class WhyNoRoom(Question[str], frozen=True, tag=2):
    """For a new catalogue, before it is fetched; "": there is."""

    method = "engine.catalogues"
    owner: str
    name: str

    async def answer(self, leader: Coordinator) -> str:
        try:
            state.check_room(leader.state, self.owner, self.name)
        except Refusal as refusal:
            return refusal.message
        return ""


class AddCatalogue(Change[None], frozen=True, tag=400):
    """Raises Conflict."""

    owner: str
    name: str
    row: Catalogue

    async def answer(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.propose(state.AddCatalogue(self.owner, self.name, self.row), size=len(encode(self.row)))


class RenewCatalogue(Change[None], frozen=True, tag=401):
    """Raises NotFound, Conflict."""

    owner: str
    name: str
    revision: str
    taken: Taken

    async def answer(self, leader: Coordinator, in_doubt: bool) -> None:
        command = state.RenewCatalogue(self.owner, self.name, self.revision, self.taken)
        await leader.propose(command, size=len(encode(self.taken)))


class NoteCatalogue(Change[None], frozen=True, tag=402):
    """Raises NotFound."""

    owner: str
    name: str
    revision: str
    problem: str

    async def answer(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.propose(state.NoteCatalogue(self.owner, self.name, self.revision, self.problem))


class RemoveCatalogue(Change[None], frozen=True, tag=403):
    """Raises NotFound."""

    asked_by = "any node"
    owner: str
    name: str
    revision: str

    async def answer(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            await leader.propose(state.RemoveCatalogue(self.owner, self.name, self.revision))
        except NotFound:
            if not in_doubt:
                raise
