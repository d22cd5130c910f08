"""What the leader is asked: trusted documents, and what has changed. All from feature level 12 on."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from node.authorization.evaluator import PolicyResource
from node.authorization.permissions import Permission
from node.caller import resolve_actor
from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.change_feed import FeedPiece
from node.coordinator.state.executions.deadletters import letter_id
from node.errors import NotFound
from node.features.graphql import state
from node.features.graphql.state import DOCUMENTS, TrustedDocument, id_of
from node.tenants import key_of, name_of, own_tenant

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

EXECUTIONS: Final = "executions"
DEAD_LETTERS: Final = "deadLetters"
WORKFLOWS: Final = "workflows"

_METHOD: Final = "engine.graphql"
_CHUNK_BYTES: Final = 64 * 1024  # of the feed, in one turn of the loop: about a millisecond
_CHUNKS_MAX: Final = 32  # of one question

ChangeScope = tuple[str, str, str]
"""(kind, tenant, workflow)"""
RunningFingerprint = tuple[str, str, str, int]
"""(execution, tenant, workflow, a number that stands for its attempts that are with workers)"""


class TrustedDocumentSummary(Struct, frozen=True, array_like=True):
    """A document in a list: without its text."""

    id: str
    size: int
    document: TrustedDocument


class GetDocument(Query[TrustedDocument], frozen=True, tag=1):
    """Raises NotFound."""

    method = _METHOD
    asked_by = "any node"
    is_near = True
    tenant: str
    id: str

    async def execute(self, leader: Coordinator) -> TrustedDocument:
        found = DOCUMENTS.of(leader.state).get((self.tenant, self.id))
        if found is None:
            raise NotFound(state.unknown_document_message(self.id))
        return found


class ListDocuments(Query[list[TrustedDocumentSummary]], frozen=True, tag=2):
    """By id."""

    method = _METHOD
    asked_by = "any node"
    tenant: str
    after: str
    limit: int

    async def execute(self, leader: Coordinator) -> list[TrustedDocumentSummary]:
        rows = DOCUMENTS.of(leader.state)
        sizes = rows.sizes.get(self.tenant, {})
        found = [(id, rows[self.tenant, id]) for id in sorted(sizes) if id > self.after][: self.limit]
        return [
            TrustedDocumentSummary(
                id, sizes[id], TrustedDocument("", row.name, row.created_at, row.created_by)
            )
            for id, row in found
        ]


class PutDocumentMutation(Mutation[tuple[TrustedDocument, bool]], frozen=True, tag=355):
    """With whether it is new. Raises Overloaded."""

    asked_by = "any node"
    tenant: str
    text: str
    name: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> tuple[TrustedDocument, bool]:
        is_new = (self.tenant, id_of(self.text)) not in DOCUMENTS.of(leader.state)
        command = state.PutDocument(self.tenant, self.text, self.name, resolve_actor()[0])
        return await leader.propose(command, size=len(self.text.encode()) + 1000), is_new


class DeleteDocumentMutation(Mutation[None], frozen=True, tag=356):
    """Raises NotFound."""

    asked_by = "any node"
    tenant: str
    id: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            await leader.propose(state.DeleteDocument(self.tenant, self.id))
        except NotFound:
            if not in_doubt:
                raise


class ChangeSummary(Struct, frozen=True, array_like=True):
    """`place`: the index of the log. `areas`: where something has changed since the index that was named; None: that is
    not told. `running`: if it was asked for."""

    log_index: int = msgspec.field(name="place")
    areas: list[ChangeScope] | None = None
    running: list[RunningFingerprint] | None = None


class PollChanges(Query[ChangeSummary], frozen=True, tag=3):
    """For a node itself, which tells by it whom of its subscribers it may concern."""

    method = _METHOD
    asked_by = "any node"
    after: int | None = None
    with_running: bool = False

    async def execute(self, leader: Coordinator) -> ChangeSummary:
        log_index, areas = leader.replica.applied_index, None
        piece = None if self.after is None else leader.replica.feed.piece(self.after, log_index, _CHUNK_BYTES)
        if piece is not None and piece.up_to == log_index:
            found: set[ChangeScope] = set()
            for _, touched in piece.touched():
                found.update([(EXECUTIONS, tenant, workflow) for _, tenant, workflow in touched.executions])
                found.update(
                    [(DEAD_LETTERS, tenant, workflow) for _, tenant, workflow in touched.dead_letters]
                )
                found.update([(WORKFLOWS, *name_of(key)) for key in touched.workflows])
            areas = sorted(found)
        return ChangeSummary(log_index, areas, _running(leader) if self.with_running else None)


def _running(leader: Coordinator) -> list[RunningFingerprint]:
    fingerprints: dict[str, int] = {}
    for key in leader.leader.scheduler.running_keys():
        fingerprints[key[0]] = fingerprints.get(key[0], 0) ^ hash(
            key[1:]
        )  # of numbers: the same in every process
    live = leader.state.executions
    return [
        (id, live[id].tenant, live[id].workflow_id, fingerprint)
        for id, fingerprint in fingerprints.items()
        if id in live
    ]


class ChangedIds(Struct, frozen=True, array_like=True):
    """Ids of all that has changed up to an entry and is there for the caller. `is_missed`: no voter knows any more."""

    up_to: int
    is_missed: bool = False
    executions: list[str] = []
    dead_letters: list[str] = msgspec.field(default=[], name="letters")
    dead_letters_gone: list[str] = msgspec.field(default=[], name="letters_gone")
    workflows: list[str] = []
    workflows_gone: list[str] = []


class ListChanges(Query[ChangedIds], frozen=True, tag=4):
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

    async def execute(self, leader: Coordinator) -> ChangedIds:
        found, log_index = _ChangeCollector(leader, self), self.after
        for _ in range(_CHUNKS_MAX):
            if log_index >= self.up_to or found.count >= self.limit:
                break
            piece = leader.replica.feed.piece(log_index, self.up_to, _CHUNK_BYTES)
            if piece is None and leader.fetch_changes is not None:
                piece = await leader.fetch_changes(log_index, self.up_to)
            if piece is None:
                return ChangedIds(self.up_to, is_missed=True)
            if piece.up_to == log_index:  # that voter is behind
                break
            log_index = found.collect(piece)
            await asyncio.sleep(0)
        return found.result(log_index)


class _ChangeCollector:
    """What one question has found so far, each once."""

    def __init__(self, leader: Coordinator, query: ListChanges) -> None:
        self._leader = leader
        self._query = query
        self._tenant = own_tenant()
        self._sees = leader.authorizer.visibility_filter()
        self._executions: dict[str, None] = {}
        self._dead_letters: dict[int, None] = {}
        self._workflows: dict[str, None] = {}

    @property
    def count(self) -> int:
        return len(self._executions) + len(self._dead_letters) + len(self._workflows)

    def collect(self, piece: FeedPiece) -> int:
        """Up to which entry."""
        kinds, last = self._query.kinds, 0
        for index, touched in piece.touched():
            if index > last and self.count >= self._query.limit:
                return index - 1
            last = index
            if EXECUTIONS in kinds:
                self._executions |= {id: None for id, *of in touched.executions if self._is_visible(*of)}
            if DEAD_LETTERS in kinds:
                self._dead_letters |= {
                    number: None for number, *of in touched.dead_letters if self._is_visible(*of)
                }
            for tenant, id in map(name_of, touched.workflows if WORKFLOWS in kinds else ()):
                if self._matches_filter(tenant, id) and self._leader.authorizer.may(
                    Permission.WORKFLOWS, PolicyResource("Workflow", id)
                ):
                    self._workflows[id] = None
        return piece.up_to

    def _matches_filter(self, tenant: str, workflow: str) -> bool:
        return tenant == self._tenant and self._query.workflow in (None, workflow)

    def _is_visible(self, tenant: str, workflow: str) -> bool:
        return self._matches_filter(tenant, workflow) and (self._sees is None or self._sees(workflow))

    def result(self, up_to: int) -> ChangedIds:
        state = self._leader.state
        also = {id: None for id, workflow in self._query.also if self._is_visible(self._tenant, workflow)}
        dead_letters = {
            letter_id(number): number in state.deadletters.letters for number in self._dead_letters
        }
        workflows = {id: key_of(self._tenant, id) in state.workflows for id in self._workflows}
        return ChangedIds(
            up_to,
            False,
            list(self._executions | also),
            [id for id, exists in dead_letters.items() if exists],
            [id for id, exists in dead_letters.items() if not exists],
            [id for id, exists in workflows.items() if exists],
            [id for id, exists in workflows.items() if not exists],
        )
