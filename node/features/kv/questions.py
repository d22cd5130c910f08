"""What is asked about small values under names: `/v1/kv`. Linearizable: each takes effect once, between its beginning
and its end."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.cluster.questions import Change, OnceDigest, Question
from node.coordinator.leader.marking import check_marks
from node.coordinator.leader.unlocking import unlock
from node.errors import NotFound
from node.features.kv import state
from node.features.kv.state import VALUES, KvEntry
from node.values.class_keys import ClassKeys
from node.values.fields import Plain, Value
from node.values.marked import Classes, lock_of, mask
from node.values.references import text_element
from workflow.messages import Marks, NewKey

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_LIST_MAX: Final = 1000


class KvView(Struct, frozen=True, array_like=True):
    """One value. `revision` is never that of another value, whatever the name."""

    key: str
    value: Value
    revision: int
    changed_at: float
    classes: Classes = ()


class KvPage(Struct, frozen=True, array_like=True):
    """In the order of keys; `cursor` continues after the last one, None at the end."""

    items: list[KvView]
    cursor: str | None


class GetKv(Question[KvView], frozen=True, tag=1):
    """One value. Raises NotFound."""

    method = "engine.kv"
    asked_by = "any node"
    is_near = True
    tenant: str
    key: str

    async def answer(self, leader: Coordinator) -> KvView:
        entry = VALUES.of(leader.state).get((self.tenant, self.key))
        if entry is None:
            raise NotFound(f"there is no value under {self.key[:200]!r}")
        return (await _opened(leader, self.tenant, [(self.key, entry)]))[0]


class ListKv(Question[KvPage], frozen=True, tag=2):
    """Those whose key begins with `prefix`."""

    method = "engine.kv"
    asked_by = "any node"
    is_near = True
    tenant: str
    prefix: str
    limit: int
    cursor: str | None

    async def answer(self, leader: Coordinator) -> KvPage:
        limit = min(self.limit, _LIST_MAX)
        found = VALUES.of(leader.state).page(
            self.tenant, prefix=self.prefix, after=self.cursor, limit=limit + 1
        )
        cursor = found[limit - 1][0] if len(found) > limit else None
        return KvPage(await _opened(leader, self.tenant, found[:limit]), cursor)


class PutKv(Change[KvView], frozen=True, tag=90):
    """Keep a value. `if_revision`: only instead of that one, 0: only where there is none. Raises Conflict, TooLarge,
    Overloaded."""

    asked_by = "any node"
    tenant: str
    key: str
    value: Value
    if_revision: int | None = None
    operation: OnceDigest = ""

    async def answer(self, leader: Coordinator, in_doubt: bool) -> KvView:
        command = state.PutKv(self.tenant, self.key, self.value, self.if_revision, self.operation)
        return _view(self.key, await leader.propose(command, size=len(self.value) + len(self.key)))


class PutMarkedKv(PutKv, frozen=True, tag=220):
    """See `state.KvMarks`. `row`: an encoded NewKey, or nil. The answer has the mask: who writes knows the value."""

    feature_level = state.MARKS_LEVEL
    row: Plain = b"\xc0"
    says_subjects: bool = False

    async def answer(self, leader: Coordinator, in_doubt: bool) -> KvView:
        row = msgspec.msgpack.decode(self.row, type=NewKey | None)
        if row is not None:
            await check_marks(leader, self.tenant, Marks(inputs={"*": row.classes}))
        command = state.PutKv(
            self.tenant,
            self.key,
            self.value,
            self.if_revision,
            self.operation,
            state.KvMarks(row, self.says_subjects),
        )
        view = _view(
            self.key, await leader.propose(command, size=len(self.value) + len(self.key) + len(self.row))
        )
        return (
            view if row is None else replace(view, value=text_element(mask(row.classes)), classes=row.classes)
        )


class DeleteKv(Change[None], frozen=True, tag=91):
    """Forget a value. Raises NotFound, Conflict."""

    asked_by = "any node"
    tenant: str
    key: str
    if_revision: int | None = None
    operation: OnceDigest = ""

    async def answer(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.propose(state.DeleteKv(self.tenant, self.key, self.if_revision, self.operation))


async def _opened(leader: Coordinator, tenant: str, found: Sequence[tuple[str, KvEntry]]) -> list[KvView]:
    """Marked values are opened or masked here, with the keys of this very moment: by the time that another node asked
    for them, they might have gone with the value."""
    views = [_view(key, entry) for key, entry in found]
    locks = {place: lock for place, view in enumerate(views) if (lock := lock_of(view.value)) is not None}
    if not locks or leader.signalling.sealing is None:
        return views
    given = await unlock(leader, tenant, list(locks.values()), ())
    keys = ClassKeys(
        await leader.signalling.sealing.class_key(tenant) if given.parts else b"", parts=given.parts
    )
    for (place, lock), why in zip(locks.items(), given.whys, strict=True):
        value = keys.open(views[place].value) if why is None else text_element(mask(lock.classes, why))
        views[place] = replace(views[place], value=value, classes=lock.classes)
    return views


def _view(key: str, entry: KvEntry) -> KvView:
    return KvView(key, entry.value, entry.revision, entry.changed_at)
