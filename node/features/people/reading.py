"""At the node that was asked: through the leader's pages, and from what is stored to what only marks still close."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import Any, Final, Self, TypeVar

from node.api.parts import ApiParts
from node.api.problems import invalid_value
from node.api.render import time_or_null
from node.errors import NotFound, Unavailable
from node.features.people.holdings import Holding
from node.features.people.questions import GetHoldings, GetTraces, Traces
from node.features.people.traces import Trace, rows_at_once_max
from node.values.class_keys import ClassKeys, digests_of
from node.values.marked import has_marks, lock_of
from node.values.references import Reference
from node.values.sealed import SEAL_MARK, TEXT_MARK_BYTES, from_store
from node.values.sealing import SealBroken
from node.values.subjects import SubjectInvalid

T = TypeVar("T")

_IN_LOOP_BYTES: Final = 8 * 1024


async def worked(work: Callable[[bytes], T], value: bytes) -> T:
    """What is big is left to a thread."""
    return work(value) if len(value) <= _IN_LOOP_BYTES else await asyncio.to_thread(work, value)


def is_masked(value: bytes) -> bool:
    """As a whole, for who may see no class."""
    lock = lock_of(value)
    return lock is not None and bool(lock.classes)


class Reading:
    """For one request."""

    def __init__(self, node: ApiParts, tenant: str) -> None:
        self.node: Final = node
        self._tenant = tenant
        self._has_keys = False

    @classmethod
    async def of(cls, node: ApiParts, tenant: str) -> Self:
        """With the tenant's key of classes, if there is one. Raises Unavailable."""
        if not node.vault.has_class_key(tenant):
            await node.vault.catch_up(tenant)
        return cls(node, tenant)

    def digest(self, subject: str) -> bytes:
        """b"": the tenant has never marked anything. Raises ApiError, KeyMissing."""
        key = self.node.vault.class_key(self._tenant)
        try:
            digest = digests_of(key or b"", [subject])
        except SubjectInvalid as error:
            raise invalid_value("subject", str(error)) from None
        return digest if key else b""

    async def page(self, digest: bytes, after: bytes = b"", limit: int = rows_at_once_max) -> Traces:
        """Of what is about a subject."""
        return await self.node.ask(GetTraces(digest, after, limit)) if digest else Traces([], None)

    async def traces(self, digest: bytes, first: Traces | None = None) -> AsyncIterator[list[Trace]]:
        """All pages, with each trace once."""
        seen: set[bytes] = set()
        page = first or await self.page(digest)
        while True:
            yield [each for each in page.items if each.row not in seen]
            if page.after is None:
                return
            seen.update([each.row for each in page.items])
            await asyncio.sleep(0)  # on the leader a question need not wait for anything
            page = await self.page(digest, page.after)

    async def holdings(self, ids: list[str]) -> AsyncIterator[tuple[Holding, bool]]:
        """In their order, each with whether it is the last one of its execution."""
        skip = 0
        while ids:
            page = await self.node.ask(GetHoldings(ids, skip))
            for holding in page.items:
                yield holding, holding is not page.items[-1] or not page.skip
                await asyncio.sleep(0)
            ids, skip = ids[len(page.items) - bool(page.skip) :], page.skip

    async def payload(self, reference: Reference) -> bytes | None:
        """None: it is not kept any more."""
        try:
            return from_store(
                b"".join([each async for each in self.node.payloads.read(reference.hash, self._tenant)])
            )
        except NotFound:
            return None

    async def unmarked_payload(self, reference: Reference) -> bytes | None:
        """As `unmarked`. None also for one that is marked as a whole, of which only the beginning is read."""
        chunks: list[bytes] = []
        with suppress(NotFound):
            async for chunk in self.node.payloads.read(reference.hash, self._tenant):
                if not chunks and is_masked(from_store(chunk)):
                    return None
                chunks.append(chunk)
            return await self.unmarked(from_store(b"".join(chunks)))
        return None

    async def unsealed(self, value: bytes) -> bytes:
        """With what the tenant's data keys seal opened; marked values stay. Raises KeyMissing, Unavailable."""
        if SEAL_MARK not in value and TEXT_MARK_BYTES not in value:
            return value
        if not self._has_keys:
            await self.node.vault.catch_up(self._tenant)
            self._has_keys = True
        sealer = self.node.vault.sealer(self._tenant)
        try:
            return value if sealer is None else await worked(sealer.open, value)
        except SealBroken as error:
            raise Unavailable(f"a value cannot be opened: {error}") from None

    async def unmarked(self, value: bytes) -> bytes:
        """What everybody sees who may read its execution; empty texts stand for the rest."""
        value = await self.unsealed(value)
        if not has_marks(value):
            return value
        keys = ClassKeys(self.node.vault.class_key(self._tenant) or b"")
        return await worked(lambda marked: keys.open(marked, lambda _: ""), value)


COUNTS: Final = {
    "executions": "Those in backups too.",
    "kept_values": "Of /v1/kv.",
    "calls": "That wait for an agreement.",
    "dead_letters": "Of these executions.",
    "running": "Executions that have not ended.",
    "shared": "Also about other people.",
    "barred": "Would be erased but for a hold.",
    "in_backups": "Gone from the cluster; their keys are not, so backups open.",
    "hidden": "Rules hide them from the caller: they are in no other count.",
}


class Totals:
    """Of traces."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter(dict.fromkeys(COUNTS, 0))
        self.classes: set[str] = set()
        self._hosts: set[str] = set()
        self._workflows: Counter[str] = Counter()
        self._since = 0.0

    def add(self, traces: list[Trace]) -> None:
        """Each once."""
        counts = self.counts
        for trace in traces:
            if trace.is_hidden:
                counts["hidden"] += 1
                continue
            if trace.execution:
                self._workflows[trace.workflow] += 1
                counts["running"] += trace.presence == "live"
            counts[f"{trace.kind}s"] += 1
            counts["dead_letters"] += trace.letters
            counts["shared"] += trace.is_shared
            counts["barred"] += trace.is_barred
            counts["in_backups"] += trace.presence == "in_backups"
            self.classes.update(trace.classes)
            self._hosts.update(trace.hosts)
            self._since = min(self._since or trace.since, trace.since or self._since)

    def as_object(self) -> dict[str, Any]:
        """As the API tells them."""
        return {
            **self.counts,
            "since": time_or_null(self._since or None),
            "workflows": [
                {"workflow_id": id, "executions": count} for id, count in self._workflows.most_common()
            ],
            "classes": sorted(self.classes),
            "hosts": sorted(self._hosts),
        }


def where_object(trace: Trace) -> dict[str, Any]:
    """What it is."""
    return {
        "kind": trace.kind,
        "id": trace.execution or trace.kept,
        "workflow_id": trace.workflow,
    }


def trace_object(trace: Trace) -> dict[str, Any]:
    """As the API tells it."""
    return where_object(trace) | {
        "presence": trace.presence,
        "since": time_or_null(trace.since or None),
        "classes": sorted(trace.classes),
        "kept_until": {name: time_or_null(until) for name, until in trace.classes.items() if until},
        "erased": {name: time_or_null(at) for name, at in trace.erased.items() if name not in trace.classes},
        "hosts": trace.hosts,
        "dead_letters": trace.letters,
        "shared": trace.is_shared,
        "barred": trace.is_barred,
    }
