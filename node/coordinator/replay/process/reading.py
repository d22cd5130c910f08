"""What one job uses in its process: a `Reading` that asks the node.

A job computes with exactly what its caller may see. Where the leader does not give the keys of a marked value, its mask
stands for it before any expression does: so no result, no difference, no error and no search can tell of it.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterable
from functools import cache, cached_property
from typing import Any, Final

import msgspec

from node.coordinator.leader.unlocking import Unlocked
from node.coordinator.replay.plans import compiled
from node.coordinator.replay.process import messages as m
from node.coordinator.replay.process.timelines import Kept, Timelines, computed
from node.coordinator.replay.source import Source
from node.coordinator.replay.timeline import Timeline
from node.coordinator.state.recordings import Part
from node.errors import NotFound, Unavailable
from node.failure import Failure, error_of
from node.framing import read_from_node, write_to_node
from node.values.class_keys import ClassKeys
from node.values.marked import Lock, has_marks, is_marked, locks_in, locks_in_text, mask
from node.values.names import name_of
from node.values.references import MARK, Reference, replaced
from node.values.sealed import SEAL_MARK, TEXT_MARK, TEXT_MARK_BYTES, from_store
from node.values.sealing import SALT_BYTES, SealBroken, Sealer, Seals
from workflow import codec
from workflow.packages.pins import pins_in
from workflow.plan import Plan
from workflow.values import Value

GONE: Final = "[a big value that is kept no longer]"
"""Among the masks, where the name of a payload has stood for it."""
_LOCKS_MAX: Final = 5_000  # of one want: a tenth of a second of the leader
_PLANS_MAX: Final = 8

Plans = dict[tuple[bytes, tuple[str, ...]], Plan]
"""By definition, and the packages of it that were there."""


class ReadingOfNode:
    """For one job: keys and what they have opened end with it."""

    def __init__(self, timelines: Timelines, plans: Plans, *, id: str, until: int | None) -> None:
        self.masked: set[str] = set()
        self._timelines, self._plans = timelines, plans
        self._id, self._until = id, until
        self._used: dict[str, Kept] = {}
        self._compiled: dict[bytes, Plan] = {}
        self._parts: dict[bytes, dict[str, bytes]] = {}
        self._whys: dict[Lock, str | None] = {}
        self._withholds = False

    def give_back(self) -> None:
        """Its timelines may serve again: the job was not broken off in the midst of one."""
        for id, kept in reversed(self._used.items()):
            self._timelines.put(id, kept)

    def timeline(self, id: str) -> Timeline:
        """See Reading. The node is asked even for one that is here: it may be gone, or not for this caller."""
        if id in self._used:
            return self._used[id].timeline
        kept = self._timelines.take(id)
        until = self._until if id == self._id else None
        may_lag = kept is not None and kept.may_lag(until, time.monotonic())
        try:
            head, parts = _given(m.WantSource(id, kept and kept.stamp, may_lag), m.Head | None, Part)
        except Exception:
            if kept is not None:
                self._timelines.put(id, kept)  # whoever may not see it takes it from nobody
            raise
        if head is not None:
            kept = None  # its memory is needed
            kept = computed(Source(head.record, head.control, head.payload, parts), head.stamp)
            write_to_node(m.Computed(kept.timeline.exact_until))
        assert kept is not None
        self._used[id] = kept
        return kept.timeline

    def plan(self, payload: bytes) -> Plan:
        """See Reading. Python steps and those of packages are stand-ins. Raises Conflict."""
        if payload not in self._compiled:
            language = _language(pins_in(payload))
            key = payload, tuple(package.pin for package in language.packages)
            timelines = (kept.timeline for kept in self._used.values())
            plan = self._plans.pop(key, None) or compiled(payload, language, timelines)
            self._compiled[payload] = self._plans[key] = plan
            if len(self._plans) > _PLANS_MAX:
                del self._plans[next(iter(self._plans))]
        return self._compiled[payload]

    def source(self, id: str) -> Source:
        """What `timeline` would be computed from. Raises as that."""
        head, parts = _given(m.WantSource(id, None, False, for_timeline=False), m.Head, Part)
        return Source(head.record, head.control, head.payload, parts)

    def language(self, pins: Iterable[str]) -> m.Language:
        """With those of these packages that are there."""
        return _language(wanted) if (wanted := tuple(pins)) else _language_without_packages()

    def opened(self, encoded: bytes) -> Value:
        """See Reading."""
        return codec.decode(self.unsealed(encoded))

    def unsealed(self, encoded: bytes) -> bytes:
        """The same, encoded."""
        if MARK in encoded:
            encoded = replaced(encoded, self._payload)
        if SEAL_MARK in encoded or TEXT_MARK_BYTES in encoded:
            try:
                if self._sealer is not None and not is_marked(encoded):
                    encoded = self._sealer.open(encoded)
                if has_marks(encoded) and self._keys.of_classes is not None:
                    encoded = self._unlocked(locks_in(encoded)).open(encoded, self._mask)
            except SealBroken as error:
                raise Unavailable(f"a value cannot be opened: {error}") from None
        return encoded

    def opened_text(self, text: str) -> str:
        """See Reading."""
        if TEXT_MARK not in text:
            return text
        if self._sealer is not None:
            text = self._sealer.open_text(text)
        if (locks := locks_in_text(text)) and self._keys.of_classes is not None:
            text = self._unlocked(locks).open_text(text, self._mask)
        return text

    def withhold_marked(self) -> None:
        """See Reading. The keys of classes are not even asked for."""
        self._withholds = True

    def sealed(self, value: Value) -> bytes:
        """See Reading. Whatever marked value has gone into it, its caller may see: so it needs no class, only a key."""
        sealer: Seals | None = self._sealer
        if sealer is None and self._parts:
            sealer = self._unlocked(()).sealer(Lock(next(iter(self._parts)), ()))
        return codec.encode(value) if sealer is None else sealer.seal(codec.encode(value))

    @property
    def has_opened(self) -> bool:
        """May anything that was sealed have been opened for this job?"""
        return "_keys" in vars(self)

    def _payload(self, reference: Reference) -> bytes:
        try:
            _, chunks = _given(m.WantPayload(reference.hash, reference.size), None, m.Chunk)
        except NotFound:
            self.masked.add(GONE)
            return name_of(reference)
        return from_store(b"".join([chunk.data for chunk in chunks]))

    @cached_property
    def _keys(self) -> m.Keys:
        keys: m.Keys = _given(m.WantKeys(), m.Keys)[0]
        return keys

    @cached_property
    def _sealer(self) -> Sealer | None:
        keys = self._keys.of_data
        return None if keys is None else keys.sealer(os.urandom(SALT_BYTES))

    def _unlocked(self, locks: Iterable[Lock]) -> ClassKeys:
        wanted = sorted([lock for lock in locks if lock.classes and lock not in self._whys])
        for at in () if self._withholds else range(0, len(wanted), _LOCKS_MAX):
            some = wanted[at : at + _LOCKS_MAX]
            unlocked, _ = _given(m.WantUnlocked(some), Unlocked)
            self._whys.update(zip(some, unlocked.whys, strict=True))
            for row, parts in unlocked.parts.items():
                self._parts.setdefault(row, {}).update(parts)
        assert self._keys.of_classes is not None
        return ClassKeys(self._keys.of_classes, parts=self._parts)

    def _mask(self, lock: Lock) -> str:
        text = mask(lock.classes, self._whys.get(lock) or "")
        self.masked.add(text)
        return text


def _language(pins: tuple[str, ...]) -> m.Language:
    language: m.Language = _given(m.WantLanguage(pins), m.Language)[0]
    return language


@cache
def _language_without_packages() -> m.Language:
    """It stays as it is for as long as the node runs."""
    return _language(())


def _given(want: m.Want, kind: Any, piece: Any = None) -> tuple[Any, list[Any]]:
    """(what the node gives, its pieces). Raises what has kept it from that."""
    write_to_node(want)
    given = msgspec.msgpack.decode(read_from_node(), type=m.Given[kind] | Failure)
    if isinstance(given, Failure):
        raise error_of(given)
    return given.what, [msgspec.msgpack.decode(read_from_node(), type=piece) for _ in range(given.pieces)]
