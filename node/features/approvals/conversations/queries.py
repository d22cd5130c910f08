"""The leader mutation for messages about an open approval. `GetApproval` reads the approval."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.cluster.rpc.queries import Mutation, OnceKey
from node.coordinator.leader.operations.approvals import post_approval_message
from node.values.fields import Value

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class PostApprovalMessageMutation(Mutation[None], frozen=True, tag=39):
    """Delegates an approval, requests information, or replies. `kind` is as in `ApprovalActivity`.

    Raises NotFound, Conflict or RequestInvalid.
    """

    allowed_callers = "any node"
    execution_id: str
    step: str
    path: tuple[int, ...]
    kind: str
    to: str
    text: Value | None
    key: OnceKey = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        at = (self.step, self.path)
        await post_approval_message(
            leader, self.execution_id, at, kind=self.kind, to=self.to, text=self.text, key=self.key
        )
