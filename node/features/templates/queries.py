"""Leader queries and mutations for catalogues.

The node that adds or updates a catalogue vouches for its signature, so workers may not send those mutations.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.state.audit.audit_records import CLUSTER
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import encode
from node.errors import NotFound
from node.features.templates import state
from node.features.templates.instantiation.queries import ListTemplateOrigins
from node.features.templates.publishing.queries import GetExecutionSample
from node.features.templates.state import CATALOGUES, Catalogue, StoredEdition

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

__all__ = ["GetExecutionSample", "ListTemplateOrigins"]  # queries are discovered in this module


class CatalogueListing(Struct, frozen=True, array_like=True):
    """A catalogue, without the list of its payloads."""

    owner: str
    name: str
    row: Catalogue


class ListCatalogues(Query[list[CatalogueListing]], frozen=True, tag=1):
    """Lists the catalogues of a tenant and of the cluster, sorted by name."""

    method = "engine.catalogues"
    allowed_callers = "any node"
    tenant: str

    async def execute(self, leader: Coordinator) -> list[CatalogueListing]:
        found = [
            CatalogueListing(owner, name, replace(row, taken=replace(row.taken, payloads=())))
            for (owner, name), row in CATALOGUES.of(leader.state).items()
            if owner in (self.tenant, CLUSTER)
        ]
        return sorted(found, key=lambda each: each.name)


class CheckCanAddCatalogue(Query[str], frozen=True, tag=2):
    """Returns the reason why a catalogue cannot be added, or "" if it can. It is sent before fetching."""

    method = "engine.catalogues"
    owner: str
    name: str

    async def execute(self, leader: Coordinator) -> str:
        try:
            state.check_can_add_catalogue(leader.state, self.owner, self.name)
        except Refusal as refusal:
            return refusal.message
        return ""


class AddCatalogueMutation(Mutation[None], frozen=True, tag=400):
    """Adds a verified catalogue. Raises `Conflict`."""

    owner: str
    name: str
    row: Catalogue

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.commands.propose(
            state.AddCatalogue(self.owner, self.name, self.row), size=len(encode(self.row))
        )


class RenewCatalogueMutation(Mutation[None], frozen=True, tag=401):
    """Replaces a catalogue's content with a newly fetched edition. Raises `NotFound` or `Conflict`."""

    owner: str
    name: str
    revision: str
    taken: StoredEdition

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        command = state.RenewCatalogue(self.owner, self.name, self.revision, self.taken)
        await leader.commands.propose(command, size=len(encode(self.taken)))


class RecordCatalogueCheckMutation(Mutation[None], frozen=True, tag=402):
    """Records that a catalogue's source was checked, and any problem. Raises `NotFound`."""

    owner: str
    name: str
    revision: str
    problem: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.commands.propose(
            state.RecordCatalogueCheck(self.owner, self.name, self.revision, self.problem)
        )


class RemoveCatalogueMutation(Mutation[None], frozen=True, tag=403):
    """Removes a catalogue. Raises `NotFound`."""

    allowed_callers = "any node"
    owner: str
    name: str
    revision: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            await leader.commands.propose(state.RemoveCatalogue(self.owner, self.name, self.revision))
        except NotFound:
            if not in_doubt:
                raise
