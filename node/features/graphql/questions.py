"""What the leader is asked: trusted documents, and what has changed. All from feature level 12 on."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.caller import who_asks
from node.cluster.questions import Change, Question
from node.coordinator.feed import Piece
from node.coordinator.state.deadletters import letter_id
from node.errors import NotFound
from node.features.graphql import state
from node.features.graphql.state import DOCUMENTS, Document, id_of
from node.rights.judge import Thing
from node.rights.permissions import Permission
from node.tenants import key_of, name_of, own_tenant

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

EXECUTIONS: Final = "executions"
LETTERS: Final = "deadLetters"
WORKFLOWS: Final = "workflows"

_METHOD: Final = "engine.graphql"
_PIECE_BYTES: Final = 64 * 1024  # of the feed, in one turn of the loop: about a millisecond
_PIECES_MAX: Final = 32  # of one question

Area = tuple[str, str, str]
"""(kind, tenant, workflow)"""
Running = tuple[str, str, str, int]
"""(execution, tenant, workflow, a number that stands for its attempts that are with workers)"""


class Listed(Struct, frozen=True, array_like=True):
    """A document in a list: without its text."""

    id: str
    size: int
    document: Document


class GetDocument(Question[Document], frozen=True, tag=1):
    """Raises NotFound."""

    method = _METHOD
    asked_by = "any node"
    is_near = True
    tenant: str
    id: str

    async def answer(self, leader: Coordinator) -> Document:
        found = DOCUMENTS.of(leader.state).get((self.tenant, self.id))
        if found is None:
            raise NotFound(state.unknown(self.id))
        return found


class ListDocuments(Question[list[Listed]], frozen=True, tag=2):
    """By id."""

    method = _METHOD
    asked_by = "any node"
    tenant: str
    after: str
    limit: int

    async def answer(self, leader: Coordinator) -> list[Listed]:
        rows = DOCUMENTS.of(leader.state)
        sizes = rows.sizes.get(self.tenant, {})
        found = [(id, rows[self.tenant, id]) for id in sorted(sizes) if id > self.after][: self.limit]
        return [
            Listed(id, sizes[id], Document("", row.name, row.created_at, row.created_by)) for id, row in found
        ]


class PutDocument(Change[tuple[Document, bool]], frozen=True, tag=355):
    """With whether it is new. Raises Overloaded."""

    asked_by = "any node"
    tenant: str
    text: str
    name: str

    async def answer(self, leader: Coordinator, in_doubt: bool) -> tuple[Document, bool]:
        is_new = (self.tenant, id_of(self.text)) not in DOCUMENTS.of(leader.state)
        command = state.PutDocument(self.tenant, self.text, self.name, who_asks()[0])
        return await leader.propose(command, size=len(self.text.encode()) + 1000), is_new


class DeleteDocument(Change[None], frozen=True, tag=356):
    """Raises NotFound."""

    asked_by = "any node"
    tenant: str
    id: str

    async def answer(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            await leader.propose(state.DeleteDocument(self.tenant, self.id))
        except NotFound:
            if not in_doubt:
                raise


class Look(Struct, frozen=True, array_like=True):
    """`place`: the index of the log. `areas`: where something has changed since the index that was named; None: that is
    not told. `running`: if it was asked for."""

    place: int
    areas: list[Area] | None = None
    running: list[Running] | None = None


class LookAround(Question[Look], frozen=True, tag=3):
    """For a node itself, which tells by it whom of its subscribers it may concern."""

    method = _METHOD
    asked_by = "any node"
    after: int | None = None
    with_running: bool = False

    async def answer(self, leader: Coordinator) -> Look:
        place, areas = leader.replica.applied_index, None
        piece = None if self.after is None else leader.replica.feed.piece(self.after, place, _PIECE_BYTES)
        if piece is not None and piece.up_to == place:
            found: set[Area] = set()
            for _, touched in piece.touched():
                found.update([(EXECUTIONS, tenant, workflow) for _, tenant, workflow in touched.executions])
                found.update([(LETTERS, tenant, workflow) for _, tenant, workflow in touched.letters])
                found.update([(WORKFLOWS, *name_of(key)) for key in touched.workflows])
            areas = sorted(found)
        return Look(place, areas, _running(leader) if self.with_running else None)


def _running(leader: Coordinator) -> list[Running]:
    marks: dict[str, int] = {}
    for key in leader.leader.scheduler.running_keys():
        marks[key[0]] = marks.get(key[0], 0) ^ hash(key[1:])  # of numbers: the same in every process
    live = leader.state.executions
    return [(id, live[id].tenant, live[id].workflow_id, mark) for id, mark in marks.items() if id in live]


class Changed(Struct, frozen=True, array_like=True):
    """Ids of all that has changed up to an entry and is there for the caller. `is_missed`: no voter knows any more."""

    up_to: int
    is_missed: bool = False
    executions: list[str] = []
    letters: list[str] = []
    letters_gone: list[str] = []
    workflows: list[str] = []
    workflows_gone: list[str] = []


class ListChanges(Question[Changed], frozen=True, tag=4):
    """Of these kinds, behind the entry `after`: whole entries, until there are `limit` things or `up_to` is reached.
    `also`: (id, workflow) of executions that have changed beside the log."""

    method = _METHOD
    asked_by = "any node"
    after: int
    up_to: int
    kinds: tuple[str, ...]
    workflow: str | None
    limit: int
    also: list[tuple[str, str]]

    async def answer(self, leader: Coordinator) -> Changed:
        found, place = _Found(leader, self), self.after
        for _ in range(_PIECES_MAX):
            if place >= self.up_to or found.count >= self.limit:
                break
            piece = leader.replica.feed.piece(place, self.up_to, _PIECE_BYTES)
            if piece is None and leader.fetch_changes is not None:
                piece = await leader.fetch_changes(place, self.up_to)
            if piece is None:
                return Changed(self.up_to, is_missed=True)
            if piece.up_to == place:  # that voter is behind
                break
            place = found.take(piece)
            await asyncio.sleep(0)
        return found.changed(place)


class _Found:
    """What one question has found so far, each once."""

    def __init__(self, leader: Coordinator, asked: ListChanges) -> None:
        self._leader = leader
        self._asked = asked
        self._tenant = own_tenant()
        self._sees = leader.rights.sees()
        self._executions: dict[str, None] = {}
        self._letters: dict[int, None] = {}
        self._workflows: dict[str, None] = {}

    @property
    def count(self) -> int:
        return len(self._executions) + len(self._letters) + len(self._workflows)

    def take(self, piece: Piece) -> int:
        """Up to which entry."""
        kinds, last = self._asked.kinds, 0
        for index, touched in piece.touched():
            if index > last and self.count >= self._asked.limit:
                return index - 1
            last = index
            if EXECUTIONS in kinds:
                self._executions |= {id: None for id, *of in touched.executions if self._is_seen(*of)}
            if LETTERS in kinds:
                self._letters |= {number: None for number, *of in touched.letters if self._is_seen(*of)}
            for tenant, id in map(name_of, touched.workflows if WORKFLOWS in kinds else ()):
                if self._is_meant(tenant, id) and self._leader.rights.may(
                    Permission.WORKFLOWS, Thing("Workflow", id)
                ):
                    self._workflows[id] = None
        return piece.up_to

    def _is_meant(self, tenant: str, workflow: str) -> bool:
        return tenant == self._tenant and self._asked.workflow in (None, workflow)

    def _is_seen(self, tenant: str, workflow: str) -> bool:
        return self._is_meant(tenant, workflow) and (self._sees is None or self._sees(workflow))

    def changed(self, up_to: int) -> Changed:
        state = self._leader.state
        also = {id: None for id, workflow in self._asked.also if self._is_seen(self._tenant, workflow)}
        letters = {letter_id(number): number in state.deadletters.letters for number in self._letters}
        workflows = {id: key_of(self._tenant, id) in state.workflows for id in self._workflows}
        return Changed(
            up_to,
            False,
            list(self._executions | also),
            [id for id, is_there in letters.items() if is_there],
            [id for id, is_there in letters.items() if not is_there],
            [id for id, is_there in workflows.items() if is_there],
            [id for id, is_there in workflows.items() if not is_there],
        )
