"""The stored form of a draft: its JSON exactly as sent, compressed into a single value."""

from __future__ import annotations

import zlib
from typing import Final

import msgspec
from msgspec import Raw, Struct

from node.api.requests.bodies import json_kind, without_lone_surrogates
from node.api.responses.problems import invalid_value
from node.features.editor.drafts.state import DraftSummary
from node.language import codec

_SEPARATOR: Final = b"\0"  # cannot occur in JSON text
_NAME_CHARS_MAX: Final = 200
_PINNED: Final = "_samples"
_fields_of: Final = msgspec.json.Decoder(dict[str, Raw]).decode
_items_of: Final = msgspec.json.Decoder(list[Raw]).decode


class DraftContent(Struct, frozen=True):
    """A draft's workflow and undo history as JSON texts. The node does not interpret the history."""

    workflow: bytes
    history: bytes = b"null"

    def pack(self) -> bytes:
        """Compress the content and encode it as a value."""
        return codec.encode(zlib.compress(self.workflow + _SEPARATOR + self.history))

    def without_private_data(self) -> DraftContent:
        """Return the content that other users may see.

        Pinned values are removed because they are real data, and the history because it has what the author deleted.
        """
        fields = _fields_of(without_lone_surrogates(self.workflow))
        fields.pop(_PINNED, None)
        return DraftContent(msgspec.json.encode(fields))

    def summarize(self, workflow_id: str, version: int) -> DraftSummary:
        """Return the draft's summary. The workflow only has to be a JSON object. Raises `ApiError`."""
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
        """The uncompressed size in bytes."""
        return len(self.workflow) + (0 if self.history == b"null" else len(self.history))


def unpack_draft(value: bytes) -> DraftContent:
    """Decode a value that `DraftContent.pack` produced."""
    compressed = codec.decode(value)
    assert isinstance(compressed, bytes), "we have packed it"
    workflow, _, history = zlib.decompress(compressed).partition(_SEPARATOR)
    return DraftContent(workflow, history)
