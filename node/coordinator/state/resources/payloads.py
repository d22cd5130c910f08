"""The replicated part of the payload store: which payloads there are, who needs them, until when they are kept.

A payload begins as a *pin*: its chunks may now be sent to voters. It is *stored* once a majority has them on disk. Only
then may a command name it. It is kept while a live execution refers to it, and until `keep_until`: the end of its pin,
or of the history of the last execution that referred to it. It is deleted by an applied command and by nothing else;
a replica deletes files only of payloads that are not in this table.

Each payload is of one tenant, and only executions of that tenant may name it. The wheels of step packages are the
cluster's own (`CLUSTER`): no execution can name them, and their packages refer to them (packages.py).
Rows of features may refer to payloads too (`Rows.referred_payloads`).

Pure; changed by `apply` only. `references` and `uses` are derived from the executions and the rows.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from msgspec import Struct

from node.caller import DEFAULT_TENANT
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, Table
from node.values.references import (
    HASH_BYTES,
    REFERENCE_MARKER,
    REFERENCE_MARKER_BYTE,
    PayloadManifest,
    PayloadReference,
    ReferenceInvalid,
    find_references,
    split_hashes,
)

PIN_KEEP_S_MAX: Final = 30 * 86_400.0
DROPPED_PER_COMMAND_MAX: Final = 500


class PayloadLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Bounds that decide inside of `apply`."""

    count_max: int = 500_000
    """Maximum stored payloads, about 300 bytes of memory each. Further payloads are rejected."""
    bytes_max: int = 64 * 1024**3
    """Maximum total size of payloads, all of which every voter stores. Further payloads are rejected."""
    size_max: int = 64 * 1024**2 + 1024
    """Maximum size of one payload: the codec's limit plus space for a header. Larger payloads are rejected."""
    history_keep_s: float = 7 * 86_400.0
    """Time for which a payload is retained after the last execution that references it ends."""


class PayloadRow(Struct, array_like=True):
    """One payload. `chunks` are hashes, one after the other."""

    size: int
    head: int
    chunks: bytes
    stored: bool
    keep_until: float  # cluster time
    references: int = 0  # live executions, or packages; not kept on disk
    tenant: str = DEFAULT_TENANT

    @property
    def manifest(self) -> PayloadManifest:
        """Its hash is the payload's name."""
        return PayloadManifest(self.size, self.head, split_hashes(self.chunks), self.tenant)


class PayloadView(Struct, array_like=True, frozen=True):
    """What a client of the table is told."""

    hash: bytes
    size: int
    head: int
    stored: bool
    keep_until: float
    tenant: str = DEFAULT_TENANT

    @property
    def reference(self) -> PayloadReference:
        """For commands."""
        return PayloadReference(self.hash, self.size, self.head)


class PayloadTable:
    """The table."""

    __slots__ = (
        "bytes_of",
        "bytes_total",
        "dropped",
        "fresh",
        "idle",
        "revision",
        "rows",
        "uses",
    )

    def __init__(self) -> None:
        self.rows: Rows[bytes, PayloadRow] = Rows()
        self.uses: dict[bytes, int] = {}  # chunk -> payloads that have it
        self.bytes_total = 0
        self.bytes_of: dict[str, int] = {}  # by tenant
        self.idle: dict[bytes, None] = {}  # rows without references
        # for the store and the service; not compared between replicas
        self.fresh: list[bytes] = []  # pinned or stored since the service looked
        self.dropped: list[tuple[bytes, bytes]] = []  # (hash, chunks) of deleted rows since then
        self.revision = 0

    # ---- commands ---------------------------------------------------------------------------------------------

    def pin(
        self, manifest: PayloadManifest, keep_until: float, limits: PayloadLimits, quota: int | None = None
    ) -> PayloadView:
        """Chunks of this payload may be stored. `quota`: bytes that its tenant may have. Raises Refusal."""
        if manifest.problem:
            raise Refusal("conflict", manifest.problem)
        name = manifest.reference.hash
        row = self.rows.get(name)
        if row is None:
            self._check_capacity(manifest, limits, quota)
            chunks = b"".join(manifest.chunks)
            row = PayloadRow(manifest.size, manifest.head, chunks, False, keep_until, tenant=manifest.tenant)
            self.rows[name] = row
            self._index_row(name, row)
        else:
            row.keep_until = max(row.keep_until, keep_until)
        self._mark_changed(name)
        return self._view(name, row)

    def _check_capacity(self, manifest: PayloadManifest, limits: PayloadLimits, quota: int | None) -> None:
        if manifest.size > limits.size_max:
            text = (
                f"a payload has up to {limits.size_max} bytes, not {manifest.size} (limit payloads.size_max)"
            )
            raise Refusal("too_large", text)
        if len(self.rows) >= limits.count_max:
            text = f"{len(self.rows)} payloads are stored (limit payloads.count_max)"
            raise Refusal("storage_full", text, "payloads.count_max")
        if self.bytes_total + manifest.size > limits.bytes_max:
            text = f"payloads take {self.bytes_total} of {limits.bytes_max} bytes (limit payloads.bytes_max)"
            raise Refusal("storage_full", text, "payloads.bytes_max")
        used_bytes = self.bytes_of.get(manifest.tenant, 0)
        if quota is not None and used_bytes + manifest.size > quota:
            text = (
                f"payloads of tenant {manifest.tenant} take {used_bytes} of the {quota} bytes that its quota has; "
                "they go when their time is over"
            )
            raise Refusal("overloaded", text, "payload_bytes_max")

    def store(self, name: bytes, keep_until: float) -> PayloadView:
        """A majority of the voters has it: it may be named from here on. Raises Refusal."""
        row = self.rows.get(name)
        if row is None:
            raise Refusal("not_found", f"payload {name.hex()} is not pinned (any more); upload it again")
        row.stored = True
        row.keep_until = max(row.keep_until, keep_until)
        self._mark_changed(name)
        return self._view(name, row)

    def drop(self, names: Iterable[bytes], now: float) -> int:
        """Delete those that nothing needs; how many these were."""
        count = 0
        for name in names:
            row = self.rows.get(name)
            if row is None or row.references or row.keep_until > now:
                continue
            del self.rows[name]
            self.idle.pop(name, None)
            self._count(row, -row.size)
            for chunk in split_hashes(row.chunks):
                left = self.uses[chunk] - 1
                if left:
                    self.uses[chunk] = left
                else:
                    del self.uses[chunk]
            self.dropped.append((name, row.chunks))
            self.revision += 1
            count += 1
        return count

    # ---- references of executions -----------------------------------------------------------------------------

    def reference_problem(self, tenant: str, *values: bytes | None) -> str:
        """Why these values may not enter an execution of this tenant; "" when every payload that they name is stored
        for it."""
        for value in values:
            if value is None or REFERENCE_MARKER_BYTE not in value or REFERENCE_MARKER not in value:
                continue
            try:
                found = find_references(value)
            except ReferenceInvalid as error:
                return f"not a value: {error}"
            for reference in found:
                row = self.rows.get(reference.hash)
                if row is None or not row.stored or row.tenant != tenant:
                    return f"payload {reference.hash.hex()} is not stored (any more); upload it again"
                if (row.size, row.head) != (reference.size, reference.head):
                    return f"payload {reference.hash.hex()} has {row.size} bytes, not {reference.size}"
        return ""

    def add_references(self, tenant: str, known: dict[bytes, None], value: bytes) -> None:
        """An execution of this tenant that refers to `known` now has this value too. Payloads that are gone, or
        another tenant's, are left out, and so is what is no value: runners run foreign code, and nothing that they send
        may stop a replica."""
        try:
            found = find_references(value)
        except ReferenceInvalid:
            return
        for reference in found:
            row = self.rows.get(reference.hash)
            if row is not None and row.tenant == tenant and reference.hash not in known:
                known[reference.hash] = None
                row.references += 1
                self.idle.pop(reference.hash, None)

    def release(self, known: Iterable[bytes], keep_until: float) -> None:
        """An execution has ended; its history still shows these."""
        for name in known:
            row = self.rows.get(name)
            if row is None:
                continue
            row.references -= 1
            row.keep_until = max(row.keep_until, keep_until)
            self.rows.changed[name] = None
            if not row.references:
                self.idle[name] = None

    # ---- reading ----------------------------------------------------------------------------------------------

    def view(self, name: bytes) -> PayloadView | None:
        """None: unknown."""
        row = self.rows.get(name)
        return self._view(name, row) if row is not None else None

    def expired(self, now: float, *, after: int = 0, count: int = 1 << 62) -> Iterator[bytes]:
        """What `drop` would delete, of `count` idle rows from the one with this number on."""
        for name in islice(self.idle, after, after + count):
            if self.rows[name].keep_until <= now:
                yield name

    def needs(self, digest: bytes) -> bool:
        """Is this a chunk or the manifest of a payload in the table?"""
        return digest in self.uses or digest in self.rows

    # ---- loading ----------------------------------------------------------------------------------------------

    def rebuild_indexes(self) -> None:
        """The rows are in, and the executions not yet."""
        for name, row in self.rows.items():
            row.references = 0
            self._index_row(name, row)

    def inherit_deletions(self, before: PayloadTable) -> None:
        """This table has come with a snapshot: what only the one before had was deleted meanwhile."""
        gone = [(name, row.chunks) for name, row in before.rows.items() if name not in self.rows]
        self.dropped = before.dropped + gone

    def load_references(self, known: Iterable[bytes]) -> None:
        """Of a package, or an execution from the store. Raises KeyError for a payload that is not in the table."""
        for name in known:
            self.rows[name].references += 1
            self.idle.pop(name, None)

    def check_invariants(self, referred: Iterable[Iterable[bytes]]) -> None:
        """`referred`: the payloads of each live execution."""
        counts: dict[bytes, int] = {}
        for names in referred:
            for name in names:
                counts[name] = counts.get(name, 0) + 1
        uses: dict[bytes, int] = {}
        for name, row in self.rows.items():
            assert len(name) == HASH_BYTES
            assert hashlib.sha256(row.manifest.encoded()).digest() == name
            assert row.references == counts.get(name, 0), f"payload {name.hex()}: {row.references} {counts}"
            assert row.stored or not row.references, "only what is stored is referred to"
            for chunk in split_hashes(row.chunks):
                uses[chunk] = uses.get(chunk, 0) + 1
        assert counts.keys() <= self.rows.keys(), "a live execution refers to a payload that was deleted"
        assert set(self.idle) == {name for name, row in self.rows.items() if not row.references}
        assert uses == self.uses
        assert self.bytes_total == sum(row.size for row in self.rows.values()) == sum(self.bytes_of.values())

    def _index_row(self, name: bytes, row: PayloadRow) -> None:
        self.idle[name] = None
        self._count(row, row.size)
        for chunk in split_hashes(row.chunks):
            self.uses[chunk] = self.uses.get(chunk, 0) + 1

    def _count(self, row: PayloadRow, size: int) -> None:
        self.bytes_total += size
        used_bytes = self.bytes_of.get(row.tenant, 0) + size
        if used_bytes:
            self.bytes_of[row.tenant] = used_bytes
        else:
            del self.bytes_of[row.tenant]

    def _mark_changed(self, name: bytes) -> None:
        self.rows.changed[name] = None
        self.fresh.append(name)
        self.revision += 1

    def _view(self, name: bytes, row: PayloadRow) -> PayloadView:
        return PayloadView(name, row.size, row.head, row.stored, row.keep_until, row.tenant)


PAYLOADS: Final = Table(
    "payloads", "hash BLOB, row BLOB", Rows[bytes, PayloadRow], home="tenant", at="payloads.rows"
)
