"""The replicated state of the removal of moved tenants' records from audit segments.

Files never change, so each removal creates a new *version* of a segment's records and index. All versions have the same
seal. Each voter converts its own copy to the newest version, and a reader can use any version.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct
from msgspec.structs import astuple, replace

from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table
from node.features.audit.storage.index import STAMP
from node.features.audit.storage.segments import AuditSegment

VERSIONS_MAX: Final = 200_000
"""The maximum number of later versions of all segments. Beyond it, removals wait until older segments expire."""


class TenantRemoval(Struct, array_like=True, frozen=True):
    """The partition `target` has committed a tenant's records up to `up_to`. Those up to `done` have been removed."""

    target: str
    up_to: int
    done: int = 0


class SegmentRemoval(Struct, array_like=True, frozen=True, gc=False):
    """The removal of a tenant's records up to a number from one segment. `digest` is that of the new index."""

    tenant: str
    up_to: int
    digest: bytes


TENANT_REMOVALS: Final = Table(
    "audit_tenant_removals", "name TEXT, row BLOB", Rows[str, TenantRemoval], home="cluster", shared=False
)
SEGMENT_REMOVALS: Final = Table(
    "audit_segment_removals",
    "segment INTEGER, version INTEGER, row BLOB",  # The original segment is version 0, and has no row.
    Rows[tuple[int, int], SegmentRemoval],
    home="cluster",
    shared=False,
)


class SegmentVersion(AuditSegment, array_like=True, frozen=True, gc=False):
    """A segment in which stubs also replace the records of `tenant` up to `up_to`. It is never stored or sent."""

    tenant: str = ""
    up_to: int = 0

    def file(self, end: str) -> str:
        return self.name + end if end == STAMP else f"{self.name}.{self.digest.hex()[:16]}{end}"


def versions_of(state: State, segment: AuditSegment) -> list[AuditSegment]:
    """Return the segment, followed by its later versions."""
    rows, versions = SEGMENT_REMOVALS.of(state), [segment]
    while (row := rows.get((segment.number, len(versions)))) is not None:
        versions.append(_version(segment, row))
    return versions


def newest_version(state: State, segment: AuditSegment) -> AuditSegment:
    """Return the last of `versions_of`, without building the others."""
    rows, count = SEGMENT_REMOVALS.of(state), 0
    while (segment.number, count + 1) in rows:
        count += 1
    return _version(segment, rows[segment.number, count]) if count else segment


def _version(segment: AuditSegment, row: SegmentRemoval) -> SegmentVersion:
    fields: tuple[Any, ...] = (*astuple(replace(segment, digest=row.digest)), row.tenant, row.up_to)
    return SegmentVersion(*fields)


def pending_removals(state: State) -> dict[str, TenantRemoval]:
    """Return the removals that the leader has not finished, by tenant."""
    return {tenant: row for tenant, row in TENANT_REMOVALS.of(state).items() if row.done < row.up_to}
