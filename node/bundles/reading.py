"""A `Reading` of a bundle: on it run the jobs that a leader runs on its recordings, with no node anywhere."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Mapping
from hashlib import sha256
from typing import Final

import msgspec

from node.bundles.bundle import Bundle
from node.coordinator.replay.plans import compiled
from node.coordinator.replay.source import Source
from node.coordinator.replay.timeline import Timeline
from node.errors import NotFound
from workflow import codec
from workflow.plan import Plan
from workflow.values import Value

plans_max: Final = 16
"""Compiled definitions that a process keeps from one bundle to the next; the one that was used longest ago goes."""

_plans: OrderedDict[tuple[bytes, bytes], Plan] = OrderedDict()


class ReadingOfBundle:
    """For any number of jobs, one after the other: it keeps the timelines that it has computed."""

    def __init__(self, bundle: Bundle, sources: Mapping[str, Source] | None = None) -> None:
        """`sources`: in the place of the bundle's own, those that a replay of it has made."""
        self.bundle = bundle
        self.sources = bundle.sources if sources is None else sources
        self.masked = set(bundle.masked)
        self._timelines: dict[str, Timeline] = {}
        self._compiled: dict[bytes, Plan] = {}

    def timeline(self, id: str) -> Timeline:
        """See Reading. Raises NotFound."""
        if id not in self._timelines:
            if id not in self.sources:
                raise NotFound(f"execution {id} is not in this bundle")
            timeline = Timeline(self.sources[id])
            while not timeline.advance(10_000):
                pass
            self._timelines[id] = timeline
        return self._timelines[id]

    def plan(self, payload: bytes) -> Plan:
        """See Reading. Python steps and those of packages are stand-ins. Raises Conflict."""
        if payload not in self._compiled:
            language = self.bundle.language
            key = payload, sha256(msgspec.msgpack.encode(language)).digest()
            plan = _plans.pop(key, None) or compiled(payload, language, self._timelines.values())
            self._compiled[payload] = _plans[key] = plan
            if len(_plans) > plans_max:
                _plans.popitem(last=False)
        return self._compiled[payload]

    def opened(self, encoded: bytes) -> Value:
        """See Reading. Masks and stand-ins were put in when the bundle was made."""
        return codec.decode(encoded)

    def opened_text(self, text: str) -> str:
        """See Reading."""
        return text

    def withhold_marked(self) -> None:
        """See Reading. Nothing in a bundle is marked any more."""

    def sealed(self, value: Value) -> bytes:
        """See Reading. Nothing of a bundle is sealed."""
        return codec.encode(value)

    def forget(self) -> None:
        """A job was broken off, maybe in the midst of a timeline: these are computed anew."""
        self._timelines.clear()
