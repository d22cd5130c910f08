"""`client.drafts`: the unsaved workflows of the console's editor.

For example:

    for draft in await client.drafts.list():
        workflow = (await client.drafts.get(draft.id)).workflow
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode, decode_all


@dataclass(frozen=True, slots=True)
class Draft:
    """A draft of a workflow.

    `workflow_id` and `version` identify the version that it is based on, and are None for a new workflow. `workflow` is
    None in lists.
    """

    id: str
    by: str
    workflow_id: str | None
    version: int | None
    name: str
    steps_total: int
    changed_at: str
    until: str
    workflow: Mapping[str, Any] | None = None


class DraftCalls:
    """The methods of `client.drafts`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def list(self, *, workflow_id: str | None = None) -> tuple[Draft, ...]:
        """List the caller's drafts, newest first. With `workflow_id`, list everyone's drafts of that workflow."""
        query = {} if workflow_id is None else {"workflow": workflow_id}
        return decode_all(Draft, (await self._connection.call("GET", "/v1/drafts", query=query))["drafts"])

    async def get(self, draft_id: str) -> Draft:
        """Return a draft with its workflow definition, or fail with `not_found`."""
        return decode(Draft, await self._connection.call("GET", _path(draft_id)))

    async def discard(self, draft_id: str) -> None:
        """Delete one of the caller's drafts, or fail with `not_found`."""
        await self._connection.call("DELETE", _path(draft_id))


def _path(draft_id: str) -> str:
    return f"/v1/drafts/{quote(draft_id, safe='')}"
