"""Leader mutations for linked secrets. Links are read like stored secrets (node/cluster/vault_rows.py)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.cluster.rpc.queries import Mutation
from node.errors import NotFound
from node.features.secrets import state

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class LinkSecretMutation(Mutation[None], frozen=True, tag=170):
    """Links a secret to an external store. Raises Overloaded.

    The caller has validated the name and location, and each node that follows the link validates it again.
    """

    allowed_callers = "any node"
    tenant: str
    name: str
    place: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.commands.propose(state.LinkSecret(self.tenant, self.name, self.place))


class UnlinkSecretMutation(Mutation[None], frozen=True, tag=171):
    """Removes the link of a secret. Raises NotFound, or Conflict if it is in use and `force` is not set."""

    allowed_callers = "any node"
    tenant: str
    name: str
    force: bool = False

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.commands.read_barrier()
        if (self.tenant, "link", self.name) in leader.state.vault.rows:
            await leader.dependents.check_unused(self.tenant, "secret", self.name, force=self.force)
        try:
            await leader.commands.propose(state.UnlinkSecret(self.tenant, self.name))
        except NotFound:
            if not in_doubt:
                raise
