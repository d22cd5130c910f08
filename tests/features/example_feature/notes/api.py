"""HTTP routes that read and write notes under `/v1/notes`."""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from node.features.notes.queries import GetNote, NoteView, PutNote

from node.api.openapi.schema import ANY, CREATE_PROBLEMS, TIME, Json, object_of
from node.api.requests.bodies import AnyValue, encode_raw_json
from node.api.responses.render import time_text, value_json
from node.api.responses.replies import AnyReply, Reply
from node.api.router import Route
from node.api.server import Call
from node.authorization.permissions import Permission

TAG: Final = "notes"
TAG_ABOUT: Final = "Notes that people leave for each other"
SCHEMAS: Final[dict[str, Json]] = {"Note": object_of({"text": ANY, "changed_at": TIME})}


class NoteBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The request body of `PUT /v1/notes/{name}`."""

    text: AnyValue


@Route("GET /v1/notes/{name}", "getNote", Permission.READ, {200: "Note"}, problems=(404, 503))
async def get_note(call: Call) -> AnyReply:
    """Get a note."""
    return _reply(await call.call_leader(GetNote(call.caller.tenant, call.parameters["name"])))


@Route(
    "PUT /v1/notes/{name}",
    "putNote",
    Permission.OPERATE,
    {200: "Note"},
    body=NoteBody,
    problems=CREATE_PROBLEMS,
)
async def put_note(call: Call) -> AnyReply:
    """Create or replace a note."""
    text = encode_raw_json(bytes((await call.read(NoteBody)).text), "text")
    return _reply(await call.call_leader(PutNote(call.caller.tenant, call.parameters["name"], text)))


def _reply(note: NoteView) -> Reply:
    changed_at = time_text(note.changed_at).encode()
    return Reply(b'{"text":%b,"changed_at":"%b"}\n' % (value_json(note.text), changed_at))
