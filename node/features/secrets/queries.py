"""What is asked of the leader about links. They are read as secrets are (cluster/vault_rows.py)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.cluster.rpc.queries import Mutation
from node.errors import NotFound
from node.features.secrets import state

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class LinkSecretMutation(Mutation[None], frozen=True, tag=170):
    """Name and place have been checked; whoever follows the link checks again. Raises Overloaded."""

    asked_by = "any node"
    tenant: str
    name: str
    place: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.propose(state.LinkSecret(self.tenant, self.name, self.place))


class UnlinkSecretMutation(Mutation[None], frozen=True, tag=171):
    """Raises NotFound."""

    asked_by = "any node"
    tenant: str
    name: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            await leader.propose(state.UnlinkSecret(self.tenant, self.name))
        except NotFound:
            if not in_doubt:
                raise
