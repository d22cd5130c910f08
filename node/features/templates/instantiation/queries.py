"""Leader queries about workflows that were created from templates."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec import Struct

from node.cluster.rpc.queries import Query
from node.errors import Forbidden, NotFound

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class WorkflowTemplateOrigin(Struct, frozen=True, array_like=True):
    """The current version of a workflow, and its origin."""

    id: str
    version: int
    catalogue: str
    name: str
    template_version: str
    hash: str


class ListTemplateOrigins(Query[tuple[list[WorkflowTemplateOrigin], str | None]], frozen=True):
    """Returns the template origins in one page of the caller's workflows, and the next cursor."""

    method = "engine.made_from_templates"
    allowed_callers = "any node"
    limit: int
    cursor: str | None = None

    async def execute(self, leader: Coordinator) -> tuple[list[WorkflowTemplateOrigin], str | None]:
        views, cursor = leader.workflows.page(limit=self.limit, cursor=self.cursor)
        found = []
        for id in [each.id for each in views]:
            await asyncio.sleep(0)  # yield, because a definition can be 10 MiB
            with suppress(NotFound, Forbidden):
                view = leader.workflows.get(id)
                found += _read_origin(id, view.version, bytes(view.payload or b""))
        return found, cursor


def _read_origin(id: str, version: int, payload: bytes) -> list[WorkflowTemplateOrigin]:
    if b'"_template"' not in payload:
        return []
    from node.features.templates.format.origin import OriginInvalid, read_template_origin

    with suppress(OriginInvalid):
        if origin := read_template_origin(payload):
            texts = (origin.catalogue, origin.name, origin.version, origin.hash)
            return [WorkflowTemplateOrigin(id, version, *(each[:200] for each in texts))]
    return []
