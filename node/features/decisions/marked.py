"""A call with marked values in its body is kept twice: with masks, and sealed under a row of keys of its own. So it is
erased with the people whom it is about, and no backup has it once the call has ended."""

from __future__ import annotations

import json
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from node.api.holding import Kept
from node.api.ids import new_execution_id
from node.api.marked_bodies import MarkedBody
from node.api.server import Call
from node.caller import DRY_RUN, acting_as
from node.cluster.payloads.opening import Opening
from node.features.decisions.render import kept_value
from node.features.decisions.views import RequestView
from node.values.class_keys import ClassKeys, new_seed
from node.values.marked import Lock, joined, mask
from workflow import codec
from workflow.messages import NewKey


class Closed(NamedTuple):
    """As `HoldCall` takes them. `said`: what tells a repetition."""

    body: bytes
    said: str
    sealed: bytes = b""
    keys: bytes = b""


async def closed(call: Call, kept: Kept, said: str) -> Closed:
    """Raises what the call itself would for its marked values."""
    found = MarkedBody()
    if call.route.marked is not None:
        with acting_as(replace(call.caller, agreed=(DRY_RUN,))):
            found = await call.route.marked(call, kept.body)
    if not (classes := joined(*found.places.values())):
        return Closed(kept_value(kept), said)
    row = NewKey(bytes.fromhex(new_execution_id()), new_seed(), found.subjects, classes)
    keys = ClassKeys(await call.node.opening.class_key(call.caller.tenant), seeds={row.id: row.seed})
    sealer = keys.sealer(Lock(row.id, classes))
    return Closed(
        kept_value(_with_masks(kept, found)),
        sealer.mark("call", said),
        sealer.seal(kept_value(kept)),
        msgspec.msgpack.encode((row, found.sources)),
    )


async def opened(opening: Opening, view: RequestView) -> RequestView:
    """With its body as it came, and nothing `sealed` left, if whoever asks may read all classes in it."""
    if not view.sealed:
        return view
    [body] = await opening.values([view.sealed], view.caller.tenant)
    return view if isinstance(codec.decode(body), str) else replace(view, body=body, sealed=b"")


def _with_masks(kept: Kept, found: MarkedBody) -> Kept:
    if () in found.places:  # an event, whose attributes may be headers
        return kept._replace(body=mask(found.places[()]).encode(), headers=())
    body = json.loads(kept.body.decode("utf-8-sig", "replace"))
    for path, classes in found.places.items():
        within = body if len(path) == 1 else body[path[0]]
        if classes:
            within[path[-1]] = mask(classes)
    return kept._replace(body=json.dumps(body).encode())
