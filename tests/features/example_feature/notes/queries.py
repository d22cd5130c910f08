"""Requests that a node sends to the leader to read and write notes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct
from node.features.notes import state

from node.cluster.rpc.queries import Mutation, Query
from node.errors import NotFound
from node.schema.json_fields import Timestamp, schema_name
from node.values.fields import Value

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


@schema_name("Note")
class NoteView(Struct, frozen=True, array_like=True):
    """The leader's response: a note's text and the time of its last change."""

    text: Value
    changed_at: Timestamp


class GetNote(Query[NoteView], frozen=True):
    """Reads a note. Raises `NotFound` if it does not exist."""

    method = "engine.note"
    allowed_callers = "any node"
    tenant: str
    name: str

    async def execute(self, leader: Coordinator) -> NoteView:
        await leader.commands.read_barrier()
        note = state.NOTES.of(leader.state).get((self.tenant, self.name))
        if note is None:
            raise NotFound(f"there is no note {self.name[:100]!r}")
        return NoteView(note.text, note.changed_at)


class PutNote(Mutation[NoteView], frozen=True, tag=1000):
    """Asks the leader to create or replace a note."""

    allowed_callers = "any node"
    tenant: str
    name: str
    text: Value

    async def execute(self, leader: Coordinator, in_doubt: bool) -> NoteView:
        note = await leader.commands.propose(
            state.PutNote(self.tenant, self.name, self.text), size=len(self.text)
        )
        return NoteView(note.text, note.changed_at)
