"""The leader requests that release keys to readers, and that link uploads to a key row."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.cluster.classified_data import ReleasedKeys
from node.cluster.rpc.queries import Mutation, Query
from node.features.privacy.protection.key_release import release_keys
from node.features.privacy.protection.state import TrackClassifiedUploads
from node.values.classified_format import KeyScope
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class GetReaderKeys(Query[ReleasedKeys], frozen=True, tag=3):
    """Returns the keys that the caller may use. Each request is recorded, including retries."""

    method = "engine.marked"
    allowed_callers = "any node"
    allows_local_read = True
    tenant: str
    locks: list[KeyScope]
    recorded: list[KeyScope]

    async def execute(self, leader: Coordinator) -> ReleasedKeys:
        return await release_keys(leader, self.tenant, self.locks, set(self.recorded))


class RegisterUploads(Mutation[None], frozen=True, tag=221):
    """Links uploads to an execution's key row, so that they are erased with it."""

    allowed_callers = "any node"
    row: Plain
    names: list[Plain]

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.commands.propose(
            TrackClassifiedUploads(self.row, self.names), size=sum(map(len, self.names))
        )
