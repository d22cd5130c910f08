"""The `RecordingReader` of a job process, which requests its data from the node.

A job computes with exactly the data that its caller may see. If the leader withholds the keys of a classified value,
the value is masked before any expression reads it. No result, diff, error or search can therefore reveal it.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterable
from functools import cache, cached_property
from typing import Any, Final

import msgspec
from cachetools import LRUCache

from node.cluster.classified_data import ReleasedKeys
from node.coordinator.state.executions.recordings import RecordingPart
from node.errors import NotFound, Unavailable
from node.errors.serialization import SerializedError, deserialize_error
from node.features.debugging.recordings.jobs import RecordingJob
from node.features.debugging.recordings.plans import compile_for_inspection
from node.features.debugging.recordings.process import messages as m
from node.features.debugging.recordings.process.timeline_cache import (
    CachedTimeline,
    TimelineCache,
    compute_timeline,
)
from node.features.debugging.recordings.source import RecordingSource
from node.features.debugging.recordings.timeline import Timeline
from node.language import codec
from node.language.packages.pins import pins_in
from node.language.plan import Plan
from node.language.values import Value
from node.supervision.framing import read_from_node, write_to_node
from node.values.class_keys import ClassKeys
from node.values.classified_format import (
    KeyScope,
    is_classified_value,
    key_scopes_in,
    key_scopes_in_text,
    mask,
    may_contain_classified,
)
from node.values.credentials import CREDENTIAL_MASK, CREDENTIALS, Credentials, may_have_credentials
from node.values.encrypted_format import (
    ENCRYPTED_MARKER,
    ENCRYPTED_TEXT_MARKER,
    ENCRYPTED_TEXT_MARKER_BYTES,
    from_store,
)
from node.values.encryption import SALT_BYTES, DecryptionFailed, Encryptor, TenantEncryptor
from node.values.json_references import to_json_reference
from node.values.references import REFERENCE_MARKER, PayloadReference, replace_references

GONE: Final = "[a large value that is no longer stored]"
"""The mask that is reported when a missing payload has been replaced by its name."""
_LOCKS_MAX: Final = 5_000  # per request: about 0.1 s of work for the leader
PLANS_MAX: Final = 8

PlanCache = LRUCache[tuple[bytes, tuple[str, ...]], Plan]
"""Compiled plans, by definition and the pins of its installed packages."""


class ClusterRecordingReader:
    """Reads recordings for one job. Keys and decrypted values are discarded with it."""

    def __init__(
        self, timelines: TimelineCache, plans: PlanCache, job: RecordingJob[Any], *, until: int | None
    ) -> None:
        self.masked: set[str] = set()
        self._timelines, self._plans = timelines, plans
        self._id, self._until, self._needs_credentials = job.id, until, job.needs_credentials
        self._used: dict[str, CachedTimeline] = {}
        self._compiled: dict[bytes, Plan] = {}
        self._parts: dict[bytes, dict[str, bytes]] = {}
        self._denial_reasons: dict[KeyScope, str | None] = {}
        self._masks_all = False

    def release_timelines(self) -> None:
        """Return the job's timelines to the cache. Call this only if the job was not interrupted while using one."""
        for id, cached in reversed(self._used.items()):
            self._timelines.put(id, cached)

    def timeline(self, id: str) -> Timeline:
        """Return a timeline. The node is consulted even on a cache hit, as the execution may be gone or forbidden."""
        if id in self._used:
            return self._used[id].timeline
        cached = self._timelines.take(id)
        until = self._until if id == self._id else None
        may_lag = cached is not None and cached.may_lag(until, time.monotonic())
        try:
            head, parts = _request_from_node(
                m.SourceRequest(id, cached and cached.stamp, may_lag), m.SourceHeader | None, RecordingPart
            )
        except Exception:
            if cached is not None:
                self._timelines.put(id, cached)  # an unauthorized caller must not evict it
            raise
        if head is not None:
            cached = None  # free its memory first
            cached = compute_timeline(
                RecordingSource(head.record, head.control, head.payload, parts), head.stamp
            )
            write_to_node(m.TimelineComputed(cached.timeline.exact_until))
        assert cached is not None
        self._used[id] = cached
        return cached.timeline

    def plan(self, payload: bytes) -> Plan:
        """Compile a definition, with stubs for Python and package steps. Raises `Conflict`."""
        if payload not in self._compiled:
            language = _language(pins_in(payload))
            key = payload, tuple(package.pin for package in language.packages)
            timelines = (cached.timeline for cached in self._used.values())
            plan = self._plans.get(key) or compile_for_inspection(payload, language, timelines)
            self._compiled[payload] = self._plans[key] = plan
        return self._compiled[payload]

    def source(self, id: str) -> RecordingSource:
        """Return the source that `timeline` would use. Raises the same errors."""
        head, parts = _request_from_node(
            m.SourceRequest(id, None, False, for_timeline=False), m.SourceHeader, RecordingPart
        )
        return RecordingSource(head.record, head.control, head.payload, parts)

    def language(self, pins: Iterable[str]) -> m.LanguageEnvironment:
        """Return the language environment, including those of the pinned packages that are installed."""
        return _language(wanted) if (wanted := tuple(pins)) else _language_without_packages()

    def decrypt(self, encoded: bytes) -> Value:
        """See `RecordingReader.decrypt`."""
        return codec.decode(self.decrypt_encoded(encoded))

    def decrypt_encoded(self, encoded: bytes) -> bytes:
        """Decrypt a value like `decrypt`, but leave it encoded."""
        if REFERENCE_MARKER in encoded:
            encoded = replace_references(encoded, self._payload)
        if ENCRYPTED_MARKER in encoded or ENCRYPTED_TEXT_MARKER_BYTES in encoded:
            try:
                if self._cipher is not None and not is_classified_value(encoded):
                    encoded = self._cipher.decrypt(encoded)
                if may_contain_classified(encoded) and self._keys.of_classes is not None:
                    encoded = self._unlocked(key_scopes_in(encoded)).decrypt(encoded, self._mask)
            except DecryptionFailed as error:
                raise Unavailable(f"a value cannot be read: {error}") from None
        if self._needs_credentials or not may_have_credentials(encoded):
            return encoded
        found = Credentials([encoded], links=True)
        if found and (self._masks_all or not self._shows_credentials):
            self.masked.add(CREDENTIAL_MASK)
            return found.masked(encoded)
        return encoded

    @cached_property
    def _shows_credentials(self) -> bool:
        return _request_from_node(m.JobUnlockRequest([CREDENTIALS]), ReleasedKeys)[0].whys[0] is None

    def decrypt_text(self, text: str) -> str:
        """See `RecordingReader.decrypt_text`."""
        if ENCRYPTED_TEXT_MARKER not in text:
            return text
        if self._cipher is not None:
            text = self._cipher.decrypt_text(text)
        if (locks := key_scopes_in_text(text)) and self._keys.of_classes is not None:
            text = self._unlocked(locks).decrypt_text(text, self._mask)
        return text

    def mask_all_classified(self) -> None:
        """Mask all classified data, without requesting the key parts of any data class."""
        self._masks_all = True

    def encrypt(self, value: Value) -> bytes:
        """Encrypt a computed value. It needs no data class, because the caller may see all data that went into it."""
        cipher: Encryptor | None = self._cipher
        if cipher is None and self._parts:
            cipher = self._unlocked(()).encryptor(KeyScope(next(iter(self._parts)), ()))
        return codec.encode(value) if cipher is None else cipher.encrypt(codec.encode(value))

    @property
    def has_decrypted(self) -> bool:
        """Whether this job may have decrypted anything."""
        return "_keys" in vars(self)

    def _payload(self, reference: PayloadReference) -> bytes:
        try:
            _, chunks = _request_from_node(
                m.JobPayloadRequest(reference.hash, reference.size), None, m.JobPayloadChunk
            )
        except NotFound:
            self.masked.add(GONE)
            return to_json_reference(reference)
        return from_store(b"".join([chunk.data for chunk in chunks]))

    @cached_property
    def _keys(self) -> m.JobKeys:
        keys: m.JobKeys = _request_from_node(m.JobKeysRequest(), m.JobKeys)[0]
        return keys

    @cached_property
    def _cipher(self) -> TenantEncryptor | None:
        keys = self._keys.of_data
        return None if keys is None else keys.encryptor(os.urandom(SALT_BYTES))

    def _unlocked(self, locks: Iterable[KeyScope]) -> ClassKeys:
        wanted = sorted([lock for lock in locks if lock.classes and lock not in self._denial_reasons])
        for at in () if self._masks_all else range(0, len(wanted), _LOCKS_MAX):
            some = wanted[at : at + _LOCKS_MAX]
            unlocked, _ = _request_from_node(m.JobUnlockRequest(some), ReleasedKeys)
            self._denial_reasons.update(zip(some, unlocked.whys, strict=True))
            for row, parts in unlocked.parts.items():
                self._parts.setdefault(row, {}).update(parts)
        assert self._keys.of_classes is not None
        return ClassKeys(self._keys.of_classes, parts=self._parts)

    def _mask(self, lock: KeyScope) -> str:
        text = mask(lock.classes, self._denial_reasons.get(lock) or "")
        self.masked.add(text)
        return text


def _language(pins: tuple[str, ...]) -> m.LanguageEnvironment:
    language: m.LanguageEnvironment = _request_from_node(m.LanguageRequest(pins), m.LanguageEnvironment)[0]
    return language


@cache
def _language_without_packages() -> m.LanguageEnvironment:
    """Return the base language environment, which does not change while the node runs."""
    return _language(())


def _request_from_node(request: m.DataRequest, kind: Any, piece: Any = None) -> tuple[Any, list[Any]]:
    """Send a request to the node and return the data and its pieces. Raises the node's error on failure."""
    write_to_node(request)
    response = msgspec.msgpack.decode(read_from_node(), type=m.JobDataResponse[kind] | SerializedError)
    if isinstance(response, SerializedError):
        raise deserialize_error(response)
    return response.what, [
        msgspec.msgpack.decode(read_from_node(), type=piece) for _ in range(response.pieces)
    ]
