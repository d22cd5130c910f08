"""Reports the extent of the audit log and the status of its storage."""

from __future__ import annotations

from typing import Annotated, Any

from msgspec import Struct

from node.features.audit.log.maintenance import AuditMaintenance
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.segments import AuditSegment
from node.schema.json_fields import Count, Doc, OmitIfEmpty

_DAY_MS = 86_400_000


_Problem = Annotated[str | None, Doc("The error of the last attempt, if it failed.")]


class AuditDiskStatus(Struct, frozen=True):
    """The segment storage on the leader's disk.

    `reaches_s` is how long the disk budget lasts at the last day's rate, or None without data. `lost_at` is when a
    premature loss of records was last detected.
    """

    bytes: Annotated[Count, Doc("The size of the segments on the leader's disk.")]
    bytes_max: Count
    unarchived_bytes: Count
    reaches_s: Annotated[
        float | None, Doc("How many seconds of records fit in `bytes_max`, at the rate of the last day.")
    ]
    keep_s: float
    lost_at: Annotated[int | None, Doc("When records were last deleted before their retention period ended.")]
    problem: _Problem


class ArchiveStatus(Struct, frozen=True):
    """The status of the archive. `behind` counts the finalized records that are not yet archived."""

    address: str
    segments: Count
    behind: Annotated[Count, Doc("The number of finalized records that are not yet archived.")]
    problem: _Problem


class TimestampStatus(Struct, frozen=True):
    """The status of timestamping. `behind` counts the segments since the last timestamp."""

    address: str
    behind: Annotated[Count, Doc("The number of segments since the last timestamp.")]
    problem: _Problem


class PartitionAuditStatus(Struct, frozen=True):
    """A summary of one partition's audit log."""

    name: str
    audit_id: Annotated[str, Doc("The `cluster` of its seals, and the name of its folder in an archive.")]
    records: Annotated[Count | None, Doc("The number of its newest record. Null if it did not respond.")]
    problem: Annotated[str | None, Doc("Why it did not respond, or what is wrong with its log.")]


class AuditStatus(Struct, frozen=True):
    """The audit log status. Locations and errors are shown only to callers who may see the records of all tenants."""

    records: Annotated[Count, Doc("The number of the newest record.")]
    segments: Count
    sealed: Annotated[Count, Doc("The number of the last record that is in a segment.")]
    gone: Annotated[
        list[tuple[Count, Count]],
        Doc("The ranges of records that no longer exist anywhere, as pairs of first and last number."),
    ]
    outside_time: Annotated[
        int | None, Doc("The time of the last external timestamp, in milliseconds since 1970.")
    ]
    outside_record: Annotated[Count, Doc("The last record that the external timestamp covers.")]
    disk: AuditDiskStatus | None = None
    archive: ArchiveStatus | None = None
    stamps: TimestampStatus | None = None
    partitions: Annotated[
        OmitIfEmpty[tuple[PartitionAuditStatus, ...]],
        Doc("All partitions, if there are several and the caller may see the records of all tenants."),
    ] = ()

    def problems(self) -> str | None:
        """Return the missing records and the failures as one text, or None."""
        found = [f"records {first} to {last} are missing" for first, last in self.gone[:3]]
        found += [each.problem for each in (self.disk, self.archive, self.stamps) if each and each.problem]
        return "; ".join(found) or None


async def build_audit_status(maintenance: AuditMaintenance, *, include_details: bool) -> AuditStatus:
    """Return the current status. Runs on the leader."""
    coordinator = maintenance.coordinator
    gone = await coordinator.singleton(AuditLog).deleted_ranges()
    segments = coordinator.singleton(AuditLog).segments
    return AuditStatus(
        records=coordinator.state.audit.number,
        segments=segments.newest.number,
        sealed=segments.newest.last,
        gone=gone,
        outside_time=segments.stamped.stamped or None,
        outside_record=segments.stamped.last,
        disk=_disk_status(maintenance) if include_details else None,
        archive=_archive_status(maintenance) if include_details else None,
        stamps=_timestamp_status(maintenance) if include_details else None,
    )


def collect_audit_metrics(maintenance: AuditMaintenance) -> dict[str, Any]:
    """Return the values of the metrics in `metrics.py`."""
    disk, segments = _disk_status(maintenance), maintenance.coordinator.singleton(AuditLog).segments
    found: dict[str, Any] = {
        "records_total": maintenance.coordinator.state.audit.number,
        "disk_bytes": disk.bytes,
        "disk_bytes_max": disk.bytes_max,
        "unarchived_bytes": disk.unarchived_bytes,
        "segments": segments.newest.number,
        "lost_total": maintenance.finalizer.lost_total,
        "failing": {name.lower(): int(bool(job.problem)) for name, job in maintenance.jobs.items()},
    }
    if (archive := _archive_status(maintenance)) is not None:
        found["archive_behind"] = archive.behind
    if maintenance.timestamper is not None:
        oldest = segments.get(segments.stamped.number + 1)
        now = maintenance.coordinator.cluster_clock.now()
        found["unstamped_s"] = (
            max(0.0, now - oldest.until / 1000) if oldest is not None and oldest.until else 0.0
        )
    return found


def _problem(maintenance: AuditMaintenance, *jobs: str) -> str | None:
    return "; ".join(filter(None, (maintenance.jobs[name].problem for name in jobs))) or None


def _disk_status(maintenance: AuditMaintenance) -> AuditDiskStatus:
    coordinator, disk = maintenance.coordinator, maintenance.disk
    budget_bytes = int(disk.budget.capacity)
    return AuditDiskStatus(
        bytes=coordinator.singleton(AuditLog).files.size,
        bytes_max=budget_bytes,
        unarchived_bytes=sum(each.size for each in disk.retained if not each.archive),
        reaches_s=_estimate_capacity_s(disk.retained, budget_bytes, coordinator.cluster_clock.now() * 1000),
        lost_at=max(coordinator.singleton(AuditLog).segments.lost_at.values(), default=None),
        keep_s=coordinator.settings.audit_keep_s,
        problem=_problem(maintenance, "cutting", "disk"),
    )


def _estimate_capacity_s(retained: list[AuditSegment], budget_bytes: int, now_ms: float) -> float | None:
    recent = [each for each in retained if each.until >= now_ms - _DAY_MS]
    if not recent:
        return None
    took_ms = max(now_ms - min(each.since for each in recent), 1000)
    return round(budget_bytes / max(1, sum(each.size for each in recent)) * took_ms / 1000)


def _archive_status(maintenance: AuditMaintenance) -> ArchiveStatus | None:
    if maintenance.archiver is None:
        return None
    segments, written = (
        maintenance.coordinator.singleton(AuditLog).segments,
        maintenance.archiver.progress.written,
    )
    last = segments.get(written)
    behind = segments.newest.last - (last.last if last is not None else 0)
    return ArchiveStatus(maintenance.addresses["Archive"], written, behind, _problem(maintenance, "Archive"))


def _timestamp_status(maintenance: AuditMaintenance) -> TimestampStatus | None:
    if maintenance.timestamper is None:
        return None
    segments = maintenance.coordinator.singleton(AuditLog).segments
    behind = segments.newest.number - segments.stamped.number
    return TimestampStatus(maintenance.addresses["Stamps"], behind, _problem(maintenance, "Stamps"))
