"""A `RecordingReader` for a debug bundle, so that the leader's recording jobs can run without a node."""

from __future__ import annotations

import time
from collections.abc import Mapping
from hashlib import sha256
from typing import Final

import msgspec
from cachetools import LRUCache

from node.errors import NotFound, TooLarge
from node.features.debugging.bundles.format import file_limits as limits
from node.features.debugging.bundles.format.bundle import DebugBundle
from node.features.debugging.bundles.format.errors import BundleInvalid, printable, quoted
from node.features.debugging.recordings.plans import compile_for_inspection
from node.features.debugging.recordings.source import RecordingSource
from node.features.debugging.recordings.timeline import Timeline
from node.language import codec
from node.language.plan import Plan
from node.language.values import Value

plans_max: Final = 16
"""The size of the LRU cache of compiled definitions, which is shared between bundles."""

_plans: LRUCache[tuple[bytes, bytes], Plan] = LRUCache(plans_max)


class BundleRecordingReader:
    """Reads a bundle for any number of sequential jobs, and caches the timelines that it computes."""

    def __init__(self, bundle: DebugBundle, sources: Mapping[str, RecordingSource] | None = None) -> None:
        """Create a reader. `sources`, if given, are the recordings of a replay, which replace the bundle's own."""
        self.bundle = bundle
        self.sources = bundle.sources if sources is None else sources
        self.masked: set[str] = set()
        self._masks = {mask: mask.encode() for mask in bundle.masked}
        self._spent_s = 0.0
        self._timelines: dict[str, Timeline] = {}
        self._compiled: dict[bytes, Plan] = {}

    def timeline(self, id: str) -> Timeline:
        """Return an execution's timeline. Raises `NotFound`, `BundleInvalid` or `TooLarge`."""
        if id not in self._timelines:
            if id not in self.sources:
                why = f": {self.bundle.left_out[id]}" if id in self.bundle.left_out else ""
                raise NotFound(printable(f"execution {id} is not in this bundle{why}"))
            self._timelines[id] = self._compute_timeline(id)
        return self._timelines[id]

    def has_computed(self, id: str) -> bool:
        """Return whether the execution's timeline is cached."""
        return id in self._timelines

    def _compute_timeline(self, id: str) -> Timeline:
        began = time.thread_time() - self._spent_s
        try:
            timeline = Timeline(self.sources[id])
            while not timeline.advance(100) and time.thread_time() - began < limits.timelines_s_max:
                pass
        except MemoryError:
            raise
        except Exception:  # the file is untrusted and may contain anything
            raise BundleInvalid(inconsistency_message(id)) from None
        self._spent_s = time.thread_time() - began
        if self._spent_s >= limits.timelines_s_max:
            raise timeline_timeout_error()
        return timeline

    def plan(self, payload: bytes) -> Plan:
        """Compile a definition, with stubs for Python and package steps. Raises `Conflict`."""
        if payload not in self._compiled:
            language = self.bundle.language
            key = payload, sha256(msgspec.msgpack.encode(language)).digest()
            plan = _plans.pop(key, None) or compile_for_inspection(
                payload, language, self._timelines.values()
            )
            self._compiled[payload] = _plans[key] = plan
        return self._compiled[payload]

    def decrypt(self, encoded: bytes) -> Value:
        """Decode a value and record the masks in it. Masks and placeholders were inserted on export."""
        self.masked.update([mask for mask, text in self._masks.items() if text in encoded])
        return codec.decode(encoded)

    def decrypt_text(self, text: str) -> str:
        """Return the text unchanged, and record the masks in it."""
        self.masked.update([mask for mask in self._masks if mask in text])
        return text

    def mask_all_classified(self) -> None:
        """Do nothing: values in a bundle carry no classification."""

    def encrypt(self, value: Value) -> bytes:
        """Encode a value. Nothing in a bundle is encrypted."""
        return codec.encode(value)


def inconsistency_message(id: str) -> str:
    """Return the error message for a well-formed bundle whose parts contradict each other."""
    return f"the record, plan and events of execution {quoted(id)} in this bundle are inconsistent"


def timeline_timeout_error() -> TooLarge:
    """Return the error for timelines that exceeded their time limit."""
    bound = f"{limits.timelines_s_max:g} s (timelines_s_max)"
    return TooLarge(f"the past states in this bundle could not be computed within {bound}")
