"""Named HTTP clients of the original server's routes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.cluster.rpc.queries import Mutation, Query
from node.errors import Conflict
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ListHttpClients(Query[dict[str, Plain]], frozen=True):
    """Their specs by name."""

    method = "engine.named_clients"
    asked_by = "any node"

    async def execute(self, leader: Coordinator) -> dict[str, bytes]:
        return leader.named_clients()


class RegisterHttpClient(Mutation[None], frozen=True, tag=5):
    """Conflict when the name is taken, Overloaded when there are too many."""

    asked_by = "any node"
    name: str
    spec: Plain

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            await leader.set_named_client(self.name, self.spec, only_new=True)
        except Conflict:
            if not in_doubt or leader.named_clients().get(self.name) != self.spec:
                raise
