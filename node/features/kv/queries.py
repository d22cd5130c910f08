"""Leader queries and mutations for the key-value store.

They are linearizable: each takes effect exactly once, between its start and its end.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.cluster.classified_data import classified_data
from node.cluster.rpc.queries import Mutation, OnceDigest, Query
from node.errors import NotFound
from node.features.kv import state
from node.features.kv.state import VALUES, KvEntry
from node.language.messages import NewDataKey, WorkflowClassification
from node.schema.json_fields import After, Doc, JsonName, OmitIfEmpty, Schema, Timestamp, schema_name
from node.schema.pages import Page
from node.values.class_keys import ClassKeys
from node.values.classified_format import DataClasses, key_scope_of, mask
from node.values.fields import Plain, Value
from node.values.references import text_element

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_LIST_MAX: Final = 1000


@schema_name("Value")
class KvView(Struct, frozen=True, array_like=True):
    """A key-value entry. Its `revision` is never reused for another value, under this key or any other."""

    key: str
    value: Annotated[Value, After("class")]
    revision: Annotated[int, Schema(minimum=1), Doc("Unique: no other value ever has the same revision.")]
    changed_at: Timestamp
    classes: Annotated[
        OmitIfEmpty[DataClasses],
        JsonName("class"),
        Doc("Data classes of the value. If there are any, `value` may be masked."),
    ] = ()


class GetKv(Query[KvView], frozen=True, tag=1):
    """Returns one entry. Raises NotFound."""

    method = "engine.kv"
    masks_credentials = True
    allowed_callers = "any node"
    allows_local_read = True
    tenant: str
    key: str

    async def execute(self, leader: Coordinator) -> KvView:
        entry = VALUES.of(leader.state).get((self.tenant, self.key))
        if entry is None:
            raise NotFound(f"key {self.key[:200]!r} not found")
        return (await _decrypted_views(leader, self.tenant, [(self.key, entry)]))[0]


class ListKv(Query[Page[KvView]], frozen=True, tag=2):
    """Lists the entries whose key starts with `prefix`, sorted by key."""

    method = "engine.kv"
    masks_credentials = True
    allowed_callers = "any node"
    allows_local_read = True
    tenant: str
    prefix: str
    limit: int
    cursor: str | None

    async def execute(self, leader: Coordinator) -> Page[KvView]:
        limit = min(self.limit, _LIST_MAX)
        found = VALUES.of(leader.state).page(
            self.tenant, prefix=self.prefix, after=self.cursor, limit=limit + 1
        )
        cursor = found[limit - 1][0] if len(found) > limit else None
        return Page(await _decrypted_views(leader, self.tenant, found[:limit]), cursor)


class PutKvMutation(Mutation[KvView], frozen=True, tag=90):
    """Stores a value. Raises Conflict, TooLarge or Overloaded.

    With `if_revision`, the entry must have that revision. 0 means that it must not exist.
    """

    allowed_callers = "any node"
    tenant: str
    key: str
    value: Value
    if_revision: int | None = None
    operation: OnceDigest = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> KvView:
        command = state.PutKv(self.tenant, self.key, self.value, self.if_revision, self.operation)
        return _view(self.key, await leader.commands.propose(command, size=len(self.value) + len(self.key)))


class PutClassifiedKvMutation(PutKvMutation, frozen=True, tag=220):
    """Stores a value with a `KvClassification`. `row` is an encoded `NewDataKey`, or nil.

    The response has the mask instead of the value, which the writer already knows.
    """

    row: Plain = b"\xc0"
    sets_subjects: bool = msgspec.field(default=False, name="says_subjects")

    async def execute(self, leader: Coordinator, in_doubt: bool) -> KvView:
        row = msgspec.msgpack.decode(self.row, type=NewDataKey | None)
        if row is not None:
            await classified_data(leader.state).check_classification(
                leader,
                self.tenant,
                WorkflowClassification(inputs={"*": row.classes}),
            )
        command = state.PutKv(
            self.tenant,
            self.key,
            self.value,
            self.if_revision,
            self.operation,
            state.KvClassification(row, self.sets_subjects),
        )
        view = _view(
            self.key,
            await leader.commands.propose(command, size=len(self.value) + len(self.key) + len(self.row)),
        )
        return (
            view if row is None else replace(view, value=text_element(mask(row.classes)), classes=row.classes)
        )


class DeleteKvMutation(Mutation[None], frozen=True, tag=91):
    """Deletes an entry. Raises NotFound or Conflict."""

    allowed_callers = "any node"
    tenant: str
    key: str
    if_revision: int | None = None
    operation: OnceDigest = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.commands.propose(state.DeleteKv(self.tenant, self.key, self.if_revision, self.operation))


async def _decrypted_views(
    leader: Coordinator, tenant: str, found: Sequence[tuple[str, KvEntry]]
) -> list[KvView]:
    """Return views of the entries, with classified values decrypted or masked.

    This happens on the leader. By the time another node requested the keys, they might have been deleted with the
    value.
    """
    views = [_view(key, entry) for key, entry in found]
    key_scopes = {
        index: key_scope
        for index, view in enumerate(views)
        if (key_scope := key_scope_of(view.value)) is not None
    }
    if not key_scopes or leader.signal_cipher.encryption is None:
        return views
    released = await classified_data(leader.state).release_keys(leader, tenant, list(key_scopes.values()), ())
    keys = ClassKeys(
        await leader.signal_cipher.encryption.class_key(tenant) if released.parts else b"",
        parts=released.parts,
    )
    for (index, key_scope), reason in zip(key_scopes.items(), released.whys, strict=True):
        value = (
            keys.decrypt(views[index].value)
            if reason is None
            else text_element(mask(key_scope.classes, reason))
        )
        views[index] = replace(views[index], value=value, classes=key_scope.classes)
    return views


def _view(key: str, entry: KvEntry) -> KvView:
    return KvView(key, entry.value, entry.revision, entry.changed_at)
