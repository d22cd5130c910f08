"""What registered workflows are made from, and what has become of these templates."""

from __future__ import annotations

from typing import Any

import msgspec

from node.api.questions import GetWorkflow
from node.api.replies import AnyReply, Reply, as_json
from node.api.server import Call
from node.api.workflow_names import workflow_id_of
from node.coordinator.engine import WorkflowView
from node.coordinator.state.levels import TEMPLATES_LEVEL
from node.errors import NotFound, RequestInvalid
from node.features.templates.gallery import catalogues_for, newest_of
from node.features.templates.using.questions import ListMade
from workflow.templates.origin import Origin, OriginInvalid, origin_of
from workflow.templates.packed import Entry


async def made_workflow(call: Call) -> tuple[WorkflowView, Origin]:
    """That which the path names. Raises NotFound, RequestInvalid."""
    view = await call.ask(GetWorkflow(workflow_id_of(call)))
    payload = bytes(view.payload or b"")
    try:
        origin = await call.server.decode(len(payload), lambda: origin_of(payload))
    except OriginInvalid as error:
        raise RequestInvalid(str(error)) from None
    if origin is None:
        raise NotFound(f"{view.id} is made from no template: its definition has no `_template`")
    return view, origin


async def shown(call: Call) -> AnyReply:
    """Of one."""
    call.query()
    view, origin = await made_workflow(call)
    told = {name: value for name, value in msgspec.structs.asdict(origin).items() if name != "base"}
    entry = await newest_of(call, origin.catalogue, origin.name)
    return Reply(as_json(_made_object(view.id, view.version, told, entry)))


async def listed(call: Call) -> AnyReply:
    """Of a page."""
    query = call.query()
    question = ListMade(query.whole("limit", 100), query.get("cursor"))
    found, cursor = await call.ask(question) if call.node.level() >= TEMPLATES_LEVEL else ([], None)
    heads = {each.name: each.head for each in await catalogues_for(call)} if found else {}
    items = [
        _made_object(
            each.id,
            each.version,
            {
                "catalogue": each.catalogue,
                "name": each.name,
                "version": each.template_version,
                "hash": each.hash,
            },
            heads[each.catalogue].entry(each.name) if each.catalogue in heads else None,
        )
        for each in found
    ]
    return Reply(as_json({"items": items, "cursor": cursor}))


def _made_object(id: str, version: int, origin: dict[str, Any], entry: Entry | None) -> dict[str, Any]:
    made = {"id": id, "version": version, "origin": origin}
    if entry is None:
        return made | {"state": "gone", "newest": None, "withdrawn": None}
    return made | {
        "state": "withdrawn" if entry.withdrawn else "current" if entry.hash == origin["hash"] else "newer",
        "newest": {"version": entry.version, "hash": entry.hash},
        "withdrawn": entry.withdrawn or None,
    }
