"""Drawings of the console's editor that are not saved yet: `client.drafts`.

for draft in await client.drafts.list():
    workflow = (await client.drafts.get(draft.id)).workflow
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass
from typing import Any, cast
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection


@dataclass(frozen=True, slots=True)
class Draft:
    """`workflow_id` and `version`: what it was begun from; None for a new workflow. `workflow`: None in lists."""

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
    """See the module's docstring. Every method raises ApiError and Unreachable, as those of the client."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def list(self, *, workflow_id: str | None = None) -> tuple[Draft, ...]:
        """One's own, the newest first; with `workflow_id` everybody's of that workflow."""
        query = {} if workflow_id is None else {"workflow": workflow_id}
        return tuple(
            map(_parse_draft, (await self._connection.call("GET", "/v1/drafts", query=query))["drafts"])
        )

    async def get(self, draft_id: str) -> Draft:
        """With what is drawn. `not_found` without one."""
        return _parse_draft(await self._connection.call("GET", _path(draft_id)))

    async def discard(self, draft_id: str) -> None:
        """One of one's own. `not_found` without one."""
        await self._connection.call("DELETE", _path(draft_id))


class SyncDrafts:
    """`SyncClient.drafts`: the methods of `DraftCalls`, blocking."""

    def __init__(self, calls: DraftCalls, wait: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        self._calls = calls
        self._wait = wait

    def list(self, *, workflow_id: str | None = None) -> tuple[Draft, ...]:
        """See DraftCalls.list."""
        return cast(tuple[Draft, ...], self._wait(self._calls.list(workflow_id=workflow_id)))

    def get(self, draft_id: str) -> Draft:
        """See DraftCalls.get."""
        return cast(Draft, self._wait(self._calls.get(draft_id)))

    def discard(self, draft_id: str) -> None:
        """See DraftCalls.discard."""
        self._wait(self._calls.discard(draft_id))


def _path(draft_id: str) -> str:
    return f"/v1/drafts/{quote(draft_id, safe='')}"


def _parse_draft(response: Mapping[str, Any]) -> Draft:
    return Draft(
        response["id"],
        response["by"],
        response["workflow_id"],
        response["version"],
        response["name"],
        response["steps_total"],
        response["changed_at"],
        response["until"],
        response.get("workflow"),
    )
