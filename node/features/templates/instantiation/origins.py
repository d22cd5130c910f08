"""Reports the templates that registered workflows were created from, and their current state."""

from __future__ import annotations

from typing import Any

import msgspec

from node.api.requests.workflow_names import workflow_id_of
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.server import Call
from node.api.shared.queries import GetWorkflow
from node.coordinator.interface.views import WorkflowView
from node.errors import NotFound, RequestInvalid
from node.feature_levels import TEMPLATES_LEVEL
from node.features.templates.format.origin import OriginInvalid, TemplateOrigin, read_template_origin
from node.features.templates.format.packed import CatalogueEntry
from node.features.templates.gallery import catalogues_for, current_entry
from node.features.templates.instantiation.queries import ListTemplateOrigins


async def workflow_with_origin(call: Call) -> tuple[WorkflowView, TemplateOrigin]:
    """Return the workflow named in the path and its origin. Raises `NotFound` or `RequestInvalid`."""
    view = await call.call_leader(GetWorkflow(workflow_id_of(call)))
    payload = bytes(view.payload or b"")
    try:
        origin = await call.server.bodies.decode(len(payload), lambda: read_template_origin(payload))
    except OriginInvalid as error:
        raise RequestInvalid(str(error)) from None
    if origin is None:
        raise NotFound(f"{view.id} is made from no template: its definition has no `_template`")
    return view, origin


async def show_origin(call: Call) -> AnyReply:
    """Respond with the template origin of one workflow."""
    call.query()
    view, origin = await workflow_with_origin(call)
    fields = {name: value for name, value in msgspec.structs.asdict(origin).items() if name != "base"}
    entry = await current_entry(call, origin.catalogue, origin.name)
    return Reply(as_json(_origin_object(view.id, view.version, fields, entry)))


async def list_origins(call: Call) -> AnyReply:
    """Respond with the template origins of one page of workflows."""
    query = call.query()
    request = ListTemplateOrigins(query.integer("limit", 100), query.get("cursor"))
    found, cursor = await call.call_leader(request) if call.node.level() >= TEMPLATES_LEVEL else ([], None)
    manifests = {each.name: each.manifest for each in await catalogues_for(call)} if found else {}
    items = [
        _origin_object(
            each.id,
            each.version,
            {
                "catalogue": each.catalogue,
                "name": each.name,
                "version": each.template_version,
                "hash": each.hash,
            },
            manifests[each.catalogue].entry(each.name) if each.catalogue in manifests else None,
        )
        for each in found
    ]
    return Reply(as_json({"items": items, "cursor": cursor}))


def _origin_object(
    id: str, version: int, origin: dict[str, Any], entry: CatalogueEntry | None
) -> dict[str, Any]:
    base = {"id": id, "version": version, "origin": origin}
    if entry is None:
        return base | {"state": "gone", "newest": None, "withdrawn": None}
    return base | {
        "state": "withdrawn" if entry.withdrawn else "current" if entry.hash == origin["hash"] else "newer",
        "newest": {"version": entry.version, "hash": entry.hash},
        "withdrawn": entry.withdrawn or None,
    }
