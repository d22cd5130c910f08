"""Pages through the leader's results on the node that received the request.

It loads payloads and removes encryption at rest. Classified values stay encrypted.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import Final, Self

from node.api.dependencies import ApiDependencies
from node.api.responses.problems import invalid_value
from node.errors import NotFound, Unavailable
from node.features.privacy.subject_requests.execution_values import ExecutionValues
from node.features.privacy.subject_requests.locations import DataLocation, rows_per_query_max
from node.features.privacy.subject_requests.queries import (
    DataLocationPage,
    GetDataLocations,
    GetExecutionValues,
)
from node.features.privacy.subject_requests.responses import (
    LocationIdentity,
    PersonItem,
    PersonTotals,
    WorkflowTotal,
)
from node.values.class_keys import ClassKeys, hash_subjects
from node.values.classified_format import key_scope_of, may_contain_classified
from node.values.data_subjects import SubjectInvalid
from node.values.encrypted_format import ENCRYPTED_MARKER, ENCRYPTED_TEXT_MARKER_BYTES, from_store
from node.values.encryption import DecryptionFailed
from node.values.references import PayloadReference

_IN_LOOP_BYTES: Final = 8 * 1024


async def process_value[T](work: Callable[[bytes], T], value: bytes) -> T:
    """Return `work(value)`, computed in a thread if the value is large."""
    return work(value) if len(value) <= _IN_LOOP_BYTES else await asyncio.to_thread(work, value)


def is_masked(value: bytes) -> bool:
    """Return whether the whole value is masked for a reader who has access to no data class."""
    key_scope = key_scope_of(value)
    return key_scope is not None and bool(key_scope.classes)


class SubjectDataReader:
    """Reads the data locations and values of one tenant, for one request."""

    def __init__(self, node: ApiDependencies, tenant: str) -> None:
        self.node: Final = node
        self._tenant = tenant
        self._has_keys = False

    @classmethod
    async def of(cls, node: ApiDependencies, tenant: str) -> Self:
        """Create a reader, after fetching the tenant's class key if it has one. Raises Unavailable."""
        if not node.vault.has_class_key(tenant):
            await node.vault.catch_up(tenant)
        return cls(node, tenant)

    def digest(self, subject: str) -> bytes:
        """Return the digest of a data subject, or b"" if the tenant has never classified any data.

        Raises ApiError or `KeyMissing`.
        """
        key = self.node.vault.class_key(self._tenant)
        try:
            digest = hash_subjects(key or b"", [subject])
        except SubjectInvalid as error:
            raise invalid_value("subject", str(error)) from None
        return digest if key else b""

    async def page(
        self, digest: bytes, after: bytes = b"", limit: int = rows_per_query_max
    ) -> DataLocationPage:
        """Return one page of the locations of a data subject's data."""
        return (
            await self.node.call_leader(GetDataLocations(digest, after, limit))
            if digest
            else DataLocationPage([], None)
        )

    async def locations(
        self, digest: bytes, first: DataLocationPage | None = None
    ) -> AsyncIterator[list[DataLocation]]:
        """Yield all pages of locations, without duplicates."""
        seen: set[bytes] = set()
        page = first or await self.page(digest)
        while True:
            yield [each for each in page.items if each.row not in seen]
            if page.after is None:
                return
            seen.update([each.row for each in page.items])
            await asyncio.sleep(0)  # on the leader, a query may never yield to the event loop
            page = await self.page(digest, page.after)

    async def execution_values(self, ids: list[str]) -> AsyncIterator[tuple[ExecutionValues, bool]]:
        """Yield the values of the executions in order, each batch with whether it is the last of its execution."""
        skip = 0
        while ids:
            page = await self.node.call_leader(GetExecutionValues(ids, skip))
            for execution in page.items:
                yield execution, execution is not page.items[-1] or not page.skip
                await asyncio.sleep(0)
            ids, skip = ids[len(page.items) - bool(page.skip) :], page.skip

    async def payload(self, reference: PayloadReference) -> bytes | None:
        """Return the value of a payload, or None if it is no longer stored."""
        try:
            return from_store(
                b"".join([each async for each in self.node.payloads.read(reference.hash, self._tenant)])
            )
        except NotFound:
            return None

    async def unclassified_payload(self, reference: PayloadReference) -> bytes | None:
        """Return the unclassified parts of a payload, or None if it is gone or classified as a whole.

        In the last case, only its first chunk is read.
        """
        chunks: list[bytes] = []
        with suppress(NotFound):
            async for chunk in self.node.payloads.read(reference.hash, self._tenant):
                if not chunks and is_masked(from_store(chunk)):
                    return None
                chunks.append(chunk)
            return await self.unclassified(from_store(b"".join(chunks)))
        return None

    async def decrypt_at_rest(self, value: bytes) -> bytes:
        """Decrypt what the tenant's data keys protect, but not classified values. Raises `KeyMissing` or
        Unavailable.
        """
        if ENCRYPTED_MARKER not in value and ENCRYPTED_TEXT_MARKER_BYTES not in value:
            return value
        if not self._has_keys:
            await self.node.vault.catch_up(self._tenant)
            self._has_keys = True
        encryptor = self.node.vault.encryptor(self._tenant)
        try:
            return value if encryptor is None else await process_value(encryptor.decrypt, value)
        except DecryptionFailed as error:
            raise Unavailable(f"a value cannot be decrypted: {error}") from None

    async def unclassified(self, value: bytes) -> bytes:
        """Return the value as any reader of its execution sees it, with empty strings for the classified parts."""
        value = await self.decrypt_at_rest(value)
        if not may_contain_classified(value):
            return value
        keys = ClassKeys(self.node.vault.class_key(self._tenant) or b"")
        return await process_value(lambda classified: keys.decrypt(classified, lambda _: ""), value)


class DataLocationTotals:
    """Accumulates the totals of a data subject's locations."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self.classes: set[str] = set()
        self._hosts: set[str] = set()
        self._workflows: Counter[str] = Counter()
        self._since = 0.0

    def add(self, locations: list[DataLocation]) -> None:
        """Add locations to the totals. Each must be added only once."""
        counts = self.counts
        for location in locations:
            if location.is_hidden:
                counts["hidden"] += 1
                continue
            if location.execution:
                self._workflows[location.workflow] += 1
                counts["running"] += location.presence == "live"
            counts[f"{location.kind}s"] += 1
            counts["dead_letters"] += location.letters
            counts["shared"] += location.is_shared
            counts["barred"] += location.is_barred
            counts["in_backups"] += location.presence == "in_backups"
            self.classes.update(location.classes)
            self._hosts.update(location.hosts)
            self._since = min(self._since or location.since, location.since or self._since)

    def view(self) -> PersonTotals:
        """Return the API view of the totals."""
        return PersonTotals(
            **self.counts,
            since=self._since,
            workflows=[
                WorkflowTotal(workflow_id=id, executions=count) for id, count in self._workflows.most_common()
            ],
            classes=sorted(self.classes),
            hosts=sorted(self._hosts),
        )


def location_identity(location: DataLocation) -> LocationIdentity:
    """Return the fields that identify a location."""
    return LocationIdentity(location.kind, location.execution or location.kept, location.workflow)


def location_view(location: DataLocation) -> PersonItem:
    """Return the API view of a location."""
    return PersonItem(
        identity=location_identity(location),
        presence=location.presence,
        since=location.since,
        classes=sorted(location.classes),
        kept_until={name: until for name, until in location.classes.items() if until},
        erased={name: at for name, at in location.erased.items() if name not in location.classes},
        hosts=location.hosts,
        dead_letters=location.letters,
        shared=location.is_shared,
        barred=location.is_barred,
    )
