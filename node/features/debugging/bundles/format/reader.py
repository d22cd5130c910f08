"""A `Reading` of a bundle: on it run the jobs that a leader runs on its recordings, with no node anywhere."""

from __future__ import annotations

import time
from collections import OrderedDict
from collections.abc import Mapping
from hashlib import sha256
from typing import Final

import msgspec

from node.coordinator.replay.plans import compile_for_inspection
from node.coordinator.replay.source import RecordingSource
from node.coordinator.replay.timeline import Timeline
from node.errors import NotFound, TooLarge
from node.features.debugging.bundles.format import file_limits as limits
from node.features.debugging.bundles.format.bundle import DebugBundle
from node.features.debugging.bundles.format.errors import BundleInvalid, printable, quoted
from node.language import codec
from node.language.plan import Plan
from node.language.values import Value

plans_max: Final = 16
"""Compiled definitions that a process keeps from one bundle to the next; the one that was used longest ago goes."""

_plans: OrderedDict[tuple[bytes, bytes], Plan] = OrderedDict()


class BundleRecordingReader:
    """For any number of jobs, one after the other: it keeps the timelines that it has computed."""

    def __init__(self, bundle: DebugBundle, sources: Mapping[str, RecordingSource] | None = None) -> None:
        """`sources`: in the place of the bundle's own, those that a replay of it has made."""
        self.bundle = bundle
        self.sources = bundle.sources if sources is None else sources
        self.masked: set[str] = set()
        self._masks = {mask: mask.encode() for mask in bundle.masked}
        self._spent_s = 0.0
        self._timelines: dict[str, Timeline] = {}
        self._compiled: dict[bytes, Plan] = {}

    def timeline(self, id: str) -> Timeline:
        """See Reading. Raises NotFound, BundleInvalid, TooLarge."""
        if id not in self._timelines:
            if id not in self.sources:
                why = f": {self.bundle.left_out[id]}" if id in self.bundle.left_out else ""
                raise NotFound(printable(f"execution {id} is not in this bundle{why}"))
            self._timelines[id] = self._compute_timeline(id)
        return self._timelines[id]

    def has_computed(self, id: str) -> bool:
        """That timeline."""
        return id in self._timelines

    def _compute_timeline(self, id: str) -> Timeline:
        began = time.thread_time() - self._spent_s
        try:
            timeline = Timeline(self.sources[id])
            while not timeline.advance(100) and time.thread_time() - began < limits.timelines_s_max:
                pass
        except MemoryError:
            raise
        except Exception:  # whoever has made the file may have written anything
            raise BundleInvalid(inconsistency_message(id)) from None
        self._spent_s = time.thread_time() - began
        if self._spent_s >= limits.timelines_s_max:
            raise timeline_timeout_error()
        return timeline

    def plan(self, payload: bytes) -> Plan:
        """See Reading. Python steps and those of packages are stand-ins. Raises Conflict."""
        if payload not in self._compiled:
            language = self.bundle.language
            key = payload, sha256(msgspec.msgpack.encode(language)).digest()
            plan = _plans.pop(key, None) or compile_for_inspection(
                payload, language, self._timelines.values()
            )
            self._compiled[payload] = _plans[key] = plan
            if len(_plans) > plans_max:
                _plans.popitem(last=False)
        return self._compiled[payload]

    def decrypt(self, encoded: bytes) -> Value:
        """See Reading. Masks and stand-ins were put in when the bundle was made."""
        self.masked.update([mask for mask, text in self._masks.items() if text in encoded])
        return codec.decode(encoded)

    def decrypt_text(self, text: str) -> str:
        """See Reading."""
        self.masked.update([mask for mask in self._masks if mask in text])
        return text

    def mask_all_classified(self) -> None:
        """See Reading. Nothing in a bundle is marked any more."""

    def encrypt(self, value: Value) -> bytes:
        """See Reading. Nothing of a bundle is sealed."""
        return codec.encode(value)


def inconsistency_message(id: str) -> str:
    """Why nothing can be computed of a file that is well formed."""
    return f"the record, plan and events of execution {quoted(id)} in this bundle do not fit together"


def timeline_timeout_error() -> TooLarge:
    """Its timelines have used up their time."""
    bound = f"{limits.timelines_s_max:g} s (timelines_s_max)"
    return TooLarge(f"the moments of this bundle could not be computed within {bound}")
