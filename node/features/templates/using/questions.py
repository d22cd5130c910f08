"""What is asked of the leader about workflows that are made from templates."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec import Struct

from node.cluster.questions import Question
from node.errors import Forbidden, NotFound

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class MadeFrom(Struct, frozen=True, array_like=True):
    """The current version of a workflow, and its origin."""

    id: str
    version: int
    catalogue: str
    name: str
    template_version: str
    hash: str


class ListMade(Question[tuple[list[MadeFrom], str | None]], frozen=True):
    """Among a page of the workflows that are there for the caller, and where to go on."""

    method = "engine.made_from_templates"
    asked_by = "any node"
    limit: int
    cursor: str | None = None

    async def answer(self, leader: Coordinator) -> tuple[list[MadeFrom], str | None]:
        views, cursor = leader.list_workflows(limit=self.limit, cursor=self.cursor)
        found = []
        for id in [each.id for each in views]:
            await asyncio.sleep(0)  # a definition may have 10 MiB
            with suppress(NotFound, Forbidden):
                view = leader.get_workflow(id)
                found += _made_from(id, view.version, bytes(view.payload or b""))
        return found, cursor


def _made_from(id: str, version: int, payload: bytes) -> list[MadeFrom]:
    if b'"_template"' not in payload:
        return []
    from workflow.templates.origin import OriginInvalid, origin_of

    with suppress(OriginInvalid):
        if origin := origin_of(payload):
            texts = (origin.catalogue, origin.name, origin.version, origin.hash)
            return [MadeFrom(id, version, *(each[:200] for each in texts))]
    return []
