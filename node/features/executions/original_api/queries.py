"""The leader query and mutation for the original API's named HTTP clients."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.cluster.rpc.queries import Mutation, Query
from node.errors import Conflict
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ListHttpClients(Query[dict[str, Plain]], frozen=True):
    """Returns the configurations of all HTTP clients, by name."""

    method = "engine.named_clients"
    allowed_callers = "any node"

    async def execute(self, leader: Coordinator) -> dict[str, bytes]:
        return leader.cluster.named_clients()


class RegisterHttpClient(Mutation[None], frozen=True, tag=5):
    """Stores a new HTTP client. Raises `Conflict` if the name is taken, or `Overloaded` if there are too many."""

    allowed_callers = "any node"
    name: str
    spec: Plain

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            await leader.cluster.set_named_client(self.name, self.spec, only_new=True)
        except Conflict:
            if not in_doubt or leader.cluster.named_clients().get(self.name) != self.spec:
                raise
