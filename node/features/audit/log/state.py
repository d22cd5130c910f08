"""Replicated audit log metadata: archives, timestamps, CAs and the status of external services."""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, Table
from node.features.audit.storage.removals import (
    SEGMENT_REMOVALS,
    TENANT_REMOVALS,
    VERSIONS_MAX,
    SegmentRemoval,
    TenantRemoval,
    versions_of,
)
from node.features.audit.storage.segments import SEGMENTS, AuditSegment, follows
from node.features.audit.storage.stubs import REMOVAL_ACTION

STORED_STAMPS_MAX: Final = 32
"""The number of recent timestamps that are replicated, so that none is lost with a leader.

Each voter also writes them to files.
"""
ARCHIVES_MAX: Final = 1_000

ExternalAuditService = Literal["Archive", "Stamps"]


class ArchiveProgress(Struct, array_like=True, frozen=True):
    """The write progress of the folder `cluster` in the archive at `address`. The row is cluster-wide."""

    address: str
    cluster: str
    written: int = 0  # A segment number.
    stamps_written: int = 0


class ExternalServiceStatus(Struct, array_like=True, frozen=True):
    """The location and health of the archive or timestamp authority, as last reported by a leader. Cluster-wide."""

    address: str = ""
    fails: bool = False


class StoredAuthority(Struct, array_like=True, frozen=True):
    """The content of a CA's file in an archive. The row is cluster-wide."""

    text: bytes


class StoredTimestamp(Struct, array_like=True, frozen=True):
    """The response of a timestamp authority. The row is cluster-wide."""

    answer: bytes


ARCHIVES: Final = Table(
    "audit_archives", "number INTEGER, row BLOB", Rows[int, ArchiveProgress], home="cluster", shared=False
)
EXTERNAL_SERVICES: Final = Table(
    "audit_outside", "outlet TEXT, row BLOB", Rows[str, ExternalServiceStatus], home="cluster", shared=False
)
STAMPS: Final = Table(
    "audit_stamps", "segment INTEGER, row BLOB", Rows[int, StoredTimestamp], home="cluster", shared=False
)
AUTHORITIES: Final = Table(
    "audit_authorities",
    "cluster TEXT, fingerprint TEXT, row BLOB",
    Rows[tuple[str, str], StoredAuthority],
    home="cluster",
    shared=False,
)


def find_archive(
    archives: Rows[int, ArchiveProgress], address: str, cluster: str
) -> tuple[int, ArchiveProgress]:
    """Return an archive's number and progress. An unknown archive gets the next free number."""
    for number, each in archives.items():
        if (each.address, each.cluster) == (address, cluster):
            return number, each
    return len(archives) + 1, ArchiveProgress(address, cluster)


class AddFinalizedSegment(InternalCommand, frozen=True, tag=223):
    """Add a segment after the leader has packed the oldest open records, or found them deleted."""

    segment: AuditSegment

    def apply(self, context: ApplyContext) -> None:
        segments, segment, head = SEGMENTS.of(context.state), self.segment, context.state.audit
        is_known = segment.last < head.number or (segment.last, segment.hash) == (head.number, head.hash)
        if not (follows(segments.newest, segment) and is_known):
            raise Refusal("conflict", f"segment {segment.number} does not follow {segments.newest.number}")
        segments.put(segment)


class DropSegments(Command, frozen=True, tag=224):
    """Record that no voter and no archive has these segments any more.

    `records` is a range such as "801-950" if the loss was premature, and empty otherwise.
    """

    first: int
    last: int
    records: str

    def apply(self, context: ApplyContext) -> None:
        segments = SEGMENTS.of(context.state)
        numbers = range(self.first, self.last + 1)
        if not segments.unarchived.issuperset(numbers):
            raise Refusal(
                "conflict", f"one of segments {self.first} to {self.last} is already archived or deleted"
            )
        for number in numbers:
            segments.put(
                replace(
                    segments[number], is_gone=True, lost_at=int(context.now * 1000) if self.records else 0
                )
            )

    def audit_description(self) -> AuditDescription | None:
        return AuditDescription("dropAuditRecords", self.records, of_cluster=True) if self.records else None


class RestoreSegment(Command, frozen=True, tag=252):
    """Record that the files of a lost segment were restored on the leader."""

    number: int
    records: str

    def apply(self, context: ApplyContext) -> None:
        segments = SEGMENTS.of(context.state)
        if self.number not in segments.gone:
            raise Refusal("conflict", f"segment {self.number} is not marked as deleted")
        segments.put(replace(segments[self.number], is_gone=False))

    def audit_description(self) -> AuditDescription:
        return AuditDescription("findAuditRecords", self.records, of_cluster=True)


class RecordArchiveProgress(InternalCommand, frozen=True, tag=225):
    """Record that an archive has the seals up to `written` and the timestamps up to `stamps_written`.

    `is_whole` means that it also has the records of segment `written`.
    """

    archive: ArchiveProgress
    is_whole: bool

    def apply(self, context: ApplyContext) -> None:
        archives, segments, reported = ARCHIVES.of(context.state), SEGMENTS.of(context.state), self.archive
        number, known = find_archive(archives, reported.address, reported.cluster)
        if number > ARCHIVES_MAX:
            raise Refusal(
                "overloaded", f"the cluster has already used {ARCHIVES_MAX} archives", limit="ARCHIVES_MAX"
            )
        archives[number] = replace(
            known,
            written=max(known.written, reported.written),
            stamps_written=max(known.stamps_written, reported.stamps_written),
        )
        if self.is_whole and reported.written in segments:
            segments.put(replace(segments[reported.written], archive=number, is_gone=False))


class StoreTimestamp(InternalCommand, frozen=True, tag=226):
    """Store a segment's timestamp. Duplicate and out-of-order timestamps are ignored."""

    segment: int
    at_ms: int
    answer: bytes

    def apply(self, context: ApplyContext) -> None:
        segments, stamps = SEGMENTS.of(context.state), STAMPS.of(context.state)
        if self.segment <= segments.stamped.number or self.segment not in segments:
            return
        segments.put(replace(segments[self.segment], stamped=self.at_ms))
        stamps[self.segment] = StoredTimestamp(self.answer)
        if len(stamps) > STORED_STAMPS_MAX:
            del stamps[min(stamps)]


class StoreAuthority(InternalCommand, frozen=True, tag=227):
    """Store a CA's file. The first version is never replaced."""

    cluster: str
    fingerprint: str
    text: bytes

    def apply(self, context: ApplyContext) -> None:
        authorities = AUTHORITIES.of(context.state)
        if (self.cluster, self.fingerprint) not in authorities:
            authorities[self.cluster, self.fingerprint] = StoredAuthority(self.text)


class RecordExternalServiceStatus(Command, frozen=True, tag=228):
    """Record that archiving or timestamping has started, stopped, been failing for a while, or recovered."""

    outlet: ExternalAuditService
    event: Literal["start", "stop", "fail", "resume"]
    address: str

    def apply(self, context: ApplyContext) -> None:
        rows = EXTERNAL_SERVICES.of(context.state)
        now = (
            ExternalServiceStatus()
            if self.event == "stop"
            else ExternalServiceStatus(self.address, self.event == "fail")
        )
        if rows.get(self.outlet, ExternalServiceStatus()) == now:
            raise Refusal("conflict", "this status is already recorded")
        rows[self.outlet] = now

    def audit_description(self) -> AuditDescription:
        return AuditDescription(f"{self.event}Audit{self.outlet}", self.address, of_cluster=True)


class RecordFinalizeRequest(Command, frozen=True, tag=229):
    """Write the audit record for a request to finalize the open segment. The command has no other effect."""

    def apply(self, context: ApplyContext) -> None:
        return None

    def audit_description(self) -> AuditDescription:
        return AuditDescription("sealAudit", "", of_cluster=True)


class StartRecordRemoval(InternalCommand, frozen=True, tag=590):
    """Record that the partition `target` has committed a moved tenant's records up to a number."""

    moved_tenant: str
    target: str
    up_to: int

    def apply(self, context: ApplyContext) -> None:
        rows = TENANT_REMOVALS.of(context.state)
        known = rows.get(self.moved_tenant, TenantRemoval("", 0))
        if known.up_to < self.up_to <= context.state.audit.number:
            rows[self.moved_tenant] = TenantRemoval(self.target, self.up_to, known.done)


class RemoveRecords(Command, frozen=True, tag=591):
    """Add the next version of a segment. The command's audit record justifies the stubs of that version."""

    segment: int
    version: int
    removal: SegmentRemoval
    size: int
    about: str

    def apply(self, context: ApplyContext) -> None:
        state, removal = context.state, self.removal
        segments, versions = SEGMENTS.of(state), SEGMENT_REMOVALS.of(state)
        segment, committed = segments.get(self.segment), TENANT_REMOVALS.of(state).get(removal.tenant)
        if committed is None or removal.up_to > committed.up_to:
            raise Refusal("conflict", f"no other partition has these records of the tenant {removal.tenant}")
        if segment is None or segment.is_gone or len(versions_of(state, segment)) != self.version:
            raise Refusal("conflict", f"segment {self.segment} has changed")
        if len(versions) >= VERSIONS_MAX:
            for key in sorted(versions):
                if (old := segments.get(key[0])) is None or (old.is_gone and not old.lost_at):
                    del versions[key]
        if len(versions) >= VERSIONS_MAX:
            text = f"records have been removed from segments {VERSIONS_MAX} times"
            raise Refusal("overloaded", text, limit="VERSIONS_MAX")
        versions[self.segment, self.version] = removal
        segments.put(replace(segment, size=self.size))

    def audit_description(self) -> AuditDescription:
        return AuditDescription(REMOVAL_ACTION, self.removal.tenant, self.about, of_cluster=True)


class AdvanceRecordRemoval(InternalCommand, frozen=True, tag=592):
    """Record that the segments up to the record `done` need no further version for a moved tenant."""

    moved_tenant: str
    done: int

    def apply(self, context: ApplyContext) -> None:
        rows = TENANT_REMOVALS.of(context.state)
        if (row := rows.get(self.moved_tenant)) is not None and row.done < self.done <= row.up_to:
            rows[self.moved_tenant] = replace(row, done=self.done)
