"""Marked values on their way to a reader: opened where the leader gives the keys, else masked."""

from __future__ import annotations

from collections.abc import Collection
from contextvars import ContextVar
from typing import Final

from node.caller import current_caller
from node.cluster.payloads.questions import Unlock
from node.cluster.questions import Ask
from node.coordinator.leader.unlocking import NO_KEY
from node.values.class_keys import ClassKeys, Mask
from node.values.marked import ROW_BYTES, Lock, mask

_LOCKS_MAX: Final = 5_000  # of one question: a tenth of a second of the leader

on_record: Final[ContextVar[set[tuple[bytes, str]] | None]] = ContextVar("thaiyyal_on_record", default=None)
"""(row, class) of what the running request is recorded to have seen. The API server gives each its own."""


async def keys_for_reader(
    ask: Ask, tenant: str, tenant_key: bytes, locks: Collection[Lock], *, is_own: bool = False
) -> tuple[ClassKeys, Mask]:
    """(what opens for the caller, what stands for the rest). `is_own`: the values are of what the caller has just
    started, which has its record. Raises Unavailable."""
    known = on_record.get() if current_caller() is not None else None
    wanted = sorted([lock for lock in locks if lock.classes])
    parts: dict[bytes, dict[str, bytes]] = {}
    whys: dict[Lock, str] = {}
    for at in range(0, len(wanted), _LOCKS_MAX):
        some = wanted[at : at + _LOCKS_MAX]
        recorded = some if is_own else [lock for lock in some if known and _seen(lock) <= known]
        answer = await ask(Unlock(tenant, some, recorded), stale=is_own)
        if is_own and NO_KEY in answer.whys:  # this node's replica is behind
            answer = await ask(Unlock(tenant, some, recorded))
        for row, found in answer.parts.items():
            parts.setdefault(row, {}).update(found)
        for lock, why in zip(some, answer.whys, strict=True):
            if why is not None:
                whys[lock] = why
            elif known is not None and not is_own:
                known |= _seen(lock)
    return ClassKeys(tenant_key, parts=parts), lambda lock: mask(lock.classes, whys.get(lock, ""))


def _seen(lock: Lock) -> set[tuple[bytes, str]]:
    return {(lock.row[:ROW_BYTES], name) for name in lock.classes}
