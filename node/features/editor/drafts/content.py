"""What is drawn, as a draft keeps it: its JSON as it was sent, compressed, as one value."""

from __future__ import annotations

import zlib
from typing import Final

import msgspec
from msgspec import Raw, Struct

from node.api.requests.bodies import json_kind, without_lone_surrogates
from node.api.responses.problems import invalid_value
from node.features.editor.drafts.state import DraftSummary
from node.language import codec

_SEPARATOR: Final = b"\0"  # in no text of JSON
_NAME_CHARS_MAX: Final = 200
_PINNED: Final = "_samples"
_fields_of: Final = msgspec.json.Decoder(dict[str, Raw]).decode
_items_of: Final = msgspec.json.Decoder(list[Raw]).decode


class DraftContent(Struct, frozen=True):
    """Texts of JSON. `history`: the editor's way back and forth, which the node does not read."""

    workflow: bytes
    history: bytes = b"null"

    def pack(self) -> bytes:
        """As a value."""
        return codec.encode(zlib.compress(self.workflow + _SEPARATOR + self.history))

    def without_private_data(self) -> DraftContent:
        """The drawing alone: pinned values are somebody's real data, and the way back has what they took out."""
        fields = _fields_of(without_lone_surrogates(self.workflow))
        fields.pop(_PINNED, None)
        return DraftContent(msgspec.json.encode(fields))

    def summarize(self, workflow_id: str, version: int) -> DraftSummary:
        """A drawing may have any fault, as long as it is an object. Raises ApiError."""
        if not self.workflow.startswith(b"{"):
            raise invalid_value("workflow", f"must be an object, not {json_kind(self.workflow)}")
        try:
            self.history.decode()
            self.workflow.decode()
            fields = _fields_of(without_lone_surrogates(self.workflow))
            name, nodes = bytes(fields.get("name", b"")), bytes(fields.get("nodes", b""))
            return DraftSummary(
                workflow_id,
                version,
                msgspec.json.decode(name, type=str)[:_NAME_CHARS_MAX] if name.startswith(b'"') else "",
                len(_items_of(nodes)) if nodes.startswith(b"[") else 0,
                self.size,
            )
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise invalid_value("workflow", f"cannot be read: {error}") from None

    @property
    def size(self) -> int:
        """In bytes, as it was sent."""
        return len(self.workflow) + (0 if self.history == b"null" else len(self.history))


def unpack_draft(value: bytes) -> DraftContent:
    """Of `Content.packed`."""
    compressed = codec.decode(value)
    assert isinstance(compressed, bytes), "we have packed it"
    workflow, _, history = zlib.decompress(compressed).partition(_SEPARATOR)
    return DraftContent(workflow, history)
