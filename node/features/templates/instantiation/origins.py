"""Reports the templates that registered workflows were created from, and their current state."""

from __future__ import annotations

from node.api.call import Call
from node.api.requests.workflow_names import workflow_id_of
from node.api.shared.queries import GetWorkflow
from node.coordinator.engine import WorkflowView
from node.errors import NotFound, RequestInvalid
from node.features.templates.format.origin import OriginInvalid, TemplateOrigin, read_template_origin
from node.features.templates.format.packed import CatalogueEntry
from node.features.templates.gallery import catalogues_for, current_entry
from node.features.templates.instantiation.queries import ListTemplateOrigins
from node.features.templates.instantiation.responses import (
    MadeWorkflow,
    MadeWorkflowPage,
    OriginView,
    TemplateEdition,
)
from node.schema.json_fields import from_fields


async def workflow_with_origin(call: Call) -> tuple[WorkflowView, TemplateOrigin]:
    """Return the workflow named in the path and its origin. Raises `NotFound` or `RequestInvalid`."""
    view = await call.call_leader(GetWorkflow(workflow_id_of(call)))
    payload = bytes(view.payload or b"")
    try:
        origin = await call.server.bodies.decode(len(payload), lambda: read_template_origin(payload))
    except OriginInvalid as error:
        raise RequestInvalid(str(error)) from None
    if origin is None:
        raise NotFound(f"{view.id} was not created from a template: its definition has no `_template`")
    return view, origin


async def show_origin(call: Call) -> MadeWorkflow:
    """Return the template origin of one workflow."""
    call.query()
    view, origin = await workflow_with_origin(call)
    entry = await current_entry(call, origin.catalogue, origin.name)
    return _with_state(view.id, view.version, from_fields(OriginView, origin), entry)


async def list_origins(call: Call, limit: int, cursor: str | None) -> MadeWorkflowPage:
    """Return the template origins of one page of workflows."""
    request = ListTemplateOrigins(limit, cursor)
    found, cursor = await call.call_leader(request)
    manifests = {each.name: each.manifest for each in await catalogues_for(call)} if found else {}
    items = [
        _with_state(
            each.id,
            each.version,
            from_fields(OriginView, each, version=each.template_version),
            manifests[each.catalogue].entry(each.name) if each.catalogue in manifests else None,
        )
        for each in found
    ]
    return MadeWorkflowPage(items, cursor)


def _with_state(id: str, version: int, origin: OriginView, entry: CatalogueEntry | None) -> MadeWorkflow:
    if entry is None:
        return MadeWorkflow(id, version, origin, state="gone", newest=None, withdrawn="")
    return MadeWorkflow(
        id,
        version,
        origin,
        state="withdrawn" if entry.withdrawn else "current" if entry.hash == origin.hash else "newer",
        newest=TemplateEdition(entry.version, entry.hash),
        withdrawn=entry.withdrawn,
    )
