"""Requests to the leader for trusted documents and recent changes."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from node.authorization.caller import resolve_actor
from node.authorization.evaluator import PolicyResource
from node.authorization.permissions import Permission
from node.authorization.tenants import key_of, name_of, own_tenant
from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.change_feed import FeedPiece
from node.coordinator.state.executions.deadletters import letter_id
from node.errors import NotFound
from node.features.graphql import state
from node.features.graphql.state import DOCUMENTS, TrustedDocument, id_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

EXECUTIONS: Final = "executions"
DEAD_LETTERS: Final = "deadLetters"
WORKFLOWS: Final = "workflows"

_METHOD: Final = "engine.graphql"
# The amount of the change feed that is read per turn of the event loop: about a millisecond of work.
_CHUNK_BYTES: Final = 64 * 1024
_CHUNKS_MAX: Final = 32  # per query

ChangeScope = tuple[str, str, str]
"""The (kind, tenant, workflow) in which something changed."""
RunningFingerprint = tuple[str, str, str, int]
"""A running execution: (id, tenant, workflow, hash of the attempts that are on workers)."""


class TrustedDocumentSummary(Struct, frozen=True, array_like=True):
    """A trusted document in a list, without its text."""

    id: str
    size: int
    document: TrustedDocument


class GetDocument(Query[TrustedDocument], frozen=True, tag=1):
    """Returns a trusted document. Raises `NotFound`."""

    method = _METHOD
    allowed_callers = "any node"
    allows_local_read = True
    tenant: str
    id: str

    async def execute(self, leader: Coordinator) -> TrustedDocument:
        found = DOCUMENTS.of(leader.state).get((self.tenant, self.id))
        if found is None:
            raise NotFound(state.unknown_document_message(self.id))
        return found


class ListDocuments(Query[list[TrustedDocumentSummary]], frozen=True, tag=2):
    """Lists a tenant's trusted documents, ordered by id."""

    method = _METHOD
    allowed_callers = "any node"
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
    """Stores a trusted document, and returns it with whether it is new. Raises `Overloaded`."""

    allowed_callers = "any node"
    tenant: str
    text: str
    name: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> tuple[TrustedDocument, bool]:
        is_new = (self.tenant, id_of(self.text)) not in DOCUMENTS.of(leader.state)
        command = state.PutDocument(self.tenant, self.text, self.name, resolve_actor()[0])
        return await leader.commands.propose(command, size=len(self.text.encode()) + 1000), is_new


class DeleteDocumentMutation(Mutation[None], frozen=True, tag=356):
    """Deletes a trusted document. Raises `NotFound`."""

    allowed_callers = "any node"
    tenant: str
    id: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            await leader.commands.propose(state.DeleteDocument(self.tenant, self.id))
        except NotFound:
            if not in_doubt:
                raise


class ChangeSummary(Struct, frozen=True, array_like=True):
    """The response to `PollChanges`, as of `log_index`.

    `areas` lists the scopes that changed since the requested index, or is None if they are unknown. `running` is set
    only if it was requested.
    """

    log_index: int = msgspec.field(name="place")
    areas: list[ChangeScope] | None = None
    running: list[RunningFingerprint] | None = None


class PollChanges(Query[ChangeSummary], frozen=True, tag=3):
    """Returns the scopes that changed, so that a node can determine which of its subscribers are affected."""

    method = _METHOD
    allowed_callers = "any node"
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
    for key in leader.leader.scheduler.assignments.running_keys():
        # hashes of integers are the same in every process
        fingerprints[key[0]] = fingerprints.get(key[0], 0) ^ hash(key[1:])
    live = leader.state.executions
    return [
        (id, live[id].tenant, live[id].workflow_id, fingerprint)
        for id, fingerprint in fingerprints.items()
        if id in live
    ]


class ChangedIds(Struct, frozen=True, array_like=True):
    """The ids of the objects that changed up to a log entry, and that the caller may see.

    `is_missed` means that no voter still has these changes.
    """

    up_to: int
    is_missed: bool = False
    executions: list[str] = []
    dead_letters: list[str] = msgspec.field(default=[], name="letters")
    dead_letters_gone: list[str] = msgspec.field(default=[], name="letters_gone")
    workflows: list[str] = []
    workflows_gone: list[str] = []


class ListChanges(Query[ChangedIds], frozen=True, tag=4):
    """Lists the changed objects of the given kinds after the log entry `after`.

    It reads whole entries until it has `limit` objects or reaches `up_to`. `also` holds the (id, workflow) of
    executions whose changes are not in the log.
    """

    method = _METHOD
    allowed_callers = "any node"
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
            if piece.up_to == log_index:  # that voter is lagging
                break
            log_index = found.collect(piece)
            await asyncio.sleep(0)
        return found.result(log_index)


class _ChangeCollector:
    """Collects the distinct changed objects for one `ListChanges` query."""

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
        """Collect the changes in a chunk of the feed, and return the index of the last entry covered."""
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
