"""HTTP routes that read and write notes under `/v1/notes`."""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from node.features.notes.queries import GetNote, NoteView, PutNote

from node.api.call import Call
from node.api.openapi.schema import CREATE_PROBLEMS
from node.api.requests.bodies import AnyValue, encode_raw_json
from node.api.router import Route
from node.authorization.permissions import Permission

TAG: Final = "notes"
TAG_ABOUT: Final = "Notes that people leave for each other"


class NoteBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The request body of `PUT /v1/notes/{name}`."""

    text: AnyValue


@Route("GET /v1/notes/{name}", "getNote", Permission.READ, problems=(404, 503))
async def get_note(call: Call) -> NoteView:
    """Get a note."""
    return await call.call_leader(GetNote(call.caller.tenant, call.parameters["name"]))


@Route("PUT /v1/notes/{name}", "putNote", Permission.OPERATE, problems=CREATE_PROBLEMS)
async def put_note(call: Call, body: NoteBody) -> NoteView:
    """Create or replace a note."""
    text = encode_raw_json(bytes(body.text), "text")
    return await call.call_leader(PutNote(call.caller.tenant, call.parameters["name"], text))
