"""The replicated table of notes, keyed by tenant and name, and the command that writes to it."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, Table
from node.schema.feature_levels import LEVEL_0_24

NOTES_MAX: Final = 1_000


class Note(Struct, array_like=True, frozen=True):
    """A stored note, which belongs to one tenant."""

    text: bytes
    changed_at: float


NOTES: Final = Table("notes", "tenant TEXT, name TEXT, row BLOB", Rows[tuple[str, str], Note], home="tenant")


class PutNote(Command, frozen=True, tag=1000):
    """The Raft command that creates or replaces a note."""

    feature_level = LEVEL_0_24
    tenant: str
    name: str
    text: bytes

    def apply(self, context: ApplyContext) -> Note:
        notes = NOTES.of(context.state)
        if len(notes) >= NOTES_MAX:
            raise Refusal("overloaded", f"there are {len(notes)} notes", limit="NOTES_MAX")
        note = notes[self.tenant, self.name] = Note(self.text, context.now)
        return note

    def audit_description(self) -> AuditDescription:
        return AuditDescription("putNote", self.name)
