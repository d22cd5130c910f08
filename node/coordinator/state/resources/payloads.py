"""The replicated metadata of the payload store: the payloads, their references, and their retention.

A payload starts as a *pin*, which allows its chunks to be sent to voters. It becomes *stored* once a majority has them
on disk, and only then may a command refer to it. It is retained while a live execution refers to it, and until
`keep_until`: the end of its pin, or of the history retention of the last execution that referred to it. Only an applied
command deletes a payload, and a replica deletes only the files of payloads that are not in this table.

Each payload belongs to one tenant, and only that tenant's executions may refer to it. The wheels of step packages
belong to the cluster (`CLUSTER`), so only packages refer to them (packages.py). The rows of features can also refer to
payloads (`Rows.payloads_of`).

This module is pure, and only `apply` changes the table. `references` and `uses` are derived from the executions and the
rows.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import DEFAULT_TENANT
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Columns, Rows, Table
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
    """The payload limits that `apply` enforces."""

    count_max: int = 500_000
    """Maximum stored payloads, about 300 bytes of memory each. Further payloads are rejected."""
    bytes_max: int = 64 * 1024**3
    """Maximum total size of payloads, all of which every voter stores. Further payloads are rejected."""
    size_max: int = 64 * 1024**2 + 1024
    """Maximum size of one payload: the codec's limit plus space for a header. Larger payloads are rejected."""
    history_keep_s: float = 7 * 86_400.0
    """Time for which a payload is retained after the last execution that references it ends. It follows the leader's
    `history_keep_s`."""


class PayloadRow(Struct, array_like=True):
    """The metadata of one payload. `chunks` holds the concatenated chunk hashes."""

    size: int
    head: int
    chunks: bytes
    stored: bool
    keep_until: float  # cluster time
    references: int = 0  # from live executions and packages; recomputed on loading
    tenant: str = DEFAULT_TENANT
    is_rounded: bool = False  # a number of the uploaded JSON has lost digits; from feature level 21 on

    @property
    def manifest(self) -> PayloadManifest:
        """The payload's manifest, whose hash is the payload's name."""
        return PayloadManifest(self.size, self.head, split_hashes(self.chunks), self.tenant)


class PayloadView(Struct, array_like=True, frozen=True):
    """A read-only description of a payload."""

    hash: bytes
    size: int
    head: int
    stored: bool
    keep_until: float
    tenant: str = DEFAULT_TENANT
    is_rounded: bool = False

    @property
    def reference(self) -> PayloadReference:
        """The reference to use for this payload in commands."""
        return PayloadReference(self.hash, self.size, self.head)


class PayloadTable:
    """The table of payloads, with reference counts and size totals."""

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
        self.uses: dict[bytes, int] = {}  # chunk -> number of payloads that contain it
        self.bytes_total = 0
        self.bytes_of: dict[str, int] = {}  # by tenant
        self.idle: dict[bytes, None] = {}  # rows without references
        # for the store and the service; not compared between replicas
        self.fresh: list[bytes] = []  # pinned or stored since the service last checked
        self.dropped: list[tuple[bytes, bytes]] = []  # (hash, chunks) of deleted rows since then
        self.revision = 0

    # ---- commands ---------------------------------------------------------------------------------------------

    def pin(
        self, manifest: PayloadManifest, keep_until: float, limits: PayloadLimits, quota: int | None = None
    ) -> PayloadView:
        """Allow the chunks of a payload to be stored. `quota` is the tenant's limit in bytes. Raises `Refusal`."""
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
        """Mark a payload as stored on a majority of voters, so that commands may refer to it. Raises `Refusal`."""
        row = self.rows.get(name)
        if row is None:
            raise Refusal("not_found", f"payload {name.hex()} is not pinned (any more); upload it again")
        row.stored = True
        row.keep_until = max(row.keep_until, keep_until)
        self._mark_changed(name)
        return self._view(name, row)

    def drop(self, names: Iterable[bytes], now: float) -> int:
        """Delete those of the named payloads that are unreferenced and expired, and return their number."""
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
        """Return why these values cannot enter the tenant's execution, or "" if all their payloads are
        stored for it.
        """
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
        """Add the payloads in `value` to `known`, an execution's set of references.

        Missing payloads, other tenants' payloads and malformed values are ignored. Runners execute untrusted code, and
        nothing that they send may stop a replica.
        """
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
        """Release the references of an ended execution. Its history needs the payloads until `keep_until`."""
        for name in known:
            row = self.rows.get(name)
            if row is None:
                continue
            row.references -= 1
            row.keep_until = max(row.keep_until, keep_until)
            self.rows.changed[name] = None
            if not row.references:
                self.idle[name] = None

    def extend_retention(self, by_s: float) -> None:
        """Retain every stored payload longer. The table does not know which of them the history refers to."""
        for name, row in self.rows.items():
            if row.stored:
                row.keep_until += by_s
                self.rows.changed[name] = None

    # ---- reading ----------------------------------------------------------------------------------------------

    def view(self, name: bytes) -> PayloadView | None:
        """Return a description of the payload, or None if it is unknown."""
        row = self.rows.get(name)
        return self._view(name, row) if row is not None else None

    def expired(self, now: float, *, after: int = 0, count: int = 1 << 62) -> Iterator[bytes]:
        """Yield the payloads that `drop` would delete, checking `count` idle rows from position `after`."""
        for name in islice(self.idle, after, after + count):
            if self.rows[name].keep_until <= now:
                yield name

    def needs(self, digest: bytes) -> bool:
        """Return whether the digest is that of a chunk or a manifest of a payload in the table."""
        return digest in self.uses or digest in self.rows

    # ---- loading ----------------------------------------------------------------------------------------------

    def rebuild_indexes(self) -> None:
        """Build the indexes after the rows have been loaded, and before the executions are."""
        for name, row in self.rows.items():
            row.references = 0
            self._index_row(name, row)

    def inherit_deletions(self, before: PayloadTable) -> None:
        """After a snapshot is installed, treat payloads that only the previous table had as deleted."""
        gone = [(name, row.chunks) for name, row in before.rows.items() if name not in self.rows]
        self.dropped = before.dropped + gone

    def load_references(self, known: Iterable[bytes]) -> None:
        """Count the references of a package or a loaded execution. Raises `KeyError` for an unknown payload."""
        for name in known:
            self.rows[name].references += 1
            self.idle.pop(name, None)

    def check_invariants(self, referred: Iterable[Iterable[bytes]]) -> None:
        """Assert that the counts are consistent. `referred` has the payloads of each live execution or other owner."""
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
        return PayloadView(name, row.size, row.head, row.stored, row.keep_until, row.tenant, row.is_rounded)


class _PayloadRowTable(Table[Rows[bytes, PayloadRow]]):
    def pack(self, row: PayloadRow) -> Columns:
        """Omit `references`, which changes without a flush. Otherwise replicas would store different counts."""
        return super().pack(replace(row, references=0))


PAYLOADS: Final = _PayloadRowTable(
    "payloads", "hash BLOB, row BLOB", Rows[bytes, PayloadRow], home="tenant", at="payloads.rows"
)
