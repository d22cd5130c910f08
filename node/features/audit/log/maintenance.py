"""Runs a voter's background jobs for the audit log.

Jobs are independent of each other, and at most one run of each is active. A failed job reports its error and is
retried.
"""

from __future__ import annotations

import asyncio
import logging
import sqlite3
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final
from urllib.parse import urlsplit
from weakref import WeakKeyDictionary

from node.authorization.caller import Caller
from node.cluster.background import NodeContext
from node.cluster.partitions.calls import CLOSE_AUDIT_LOG
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.audit.audit_records import CLUSTER
from node.errors import Conflict, NotLeader, ThaiyyalError, Unavailable
from node.features.audit.log.archive_folders import ArchivePool, BestEffortArchiveSource
from node.features.audit.log.archiver import SegmentArchiver
from node.features.audit.log.certificate_authorities import CertificateAuthorityTracker
from node.features.audit.log.local_segments import LocalSegmentManager
from node.features.audit.log.record_remover import RecordRemover
from node.features.audit.log.segment_finalizer import SegmentFinalizer
from node.features.audit.log.segment_transfer import (
    SEGMENT_RANGE_METHOD,
    VoterSegmentSource,
    serve_segment_range,
)
from node.features.audit.log.state import (
    ARCHIVES,
    EXTERNAL_SERVICES,
    ExternalAuditService,
    ExternalServiceStatus,
    RecordExternalServiceStatus,
    RecordFinalizeRequest,
)
from node.features.audit.log.timestamps.timestamper import SegmentTimestamper
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.segment_copy import SegmentSource
from node.features.audit.storage.segments import AuditSegment
from node.supervision.supervisor import report_fault
from node.system.beat import until_beat

log = logging.getLogger(__name__)

RETRY_S_MAX: Final = 30.0
FAILS_AFTER_S: Final = 60.0
"""An archive or timestamp failure that lasts this long is recorded in the audit log."""
_FINALIZE_POLL_S: Final = 0.05

_by_coordinator: Final[WeakKeyDictionary[Coordinator, AuditMaintenance]] = WeakKeyDictionary()


@dataclass(slots=True)
class AuditMaintenanceJob:
    """A background job and its retry state. `problem` is the error of the last run, or "" if it succeeded."""

    is_due: Callable[[], bool]
    work: Callable[[], Awaitable[Any]]
    is_leader_only: bool = True
    is_running: bool = False
    has_succeeded: bool = False
    problem: str = ""
    failures: int = 0
    failing_since: float = 0.0
    next_at: float = 0.0


def get_audit_maintenance(leader: Coordinator) -> AuditMaintenance:
    """Return the `AuditMaintenance` of the leader's node. Raises `Unavailable` during startup and shutdown."""
    if leader not in _by_coordinator:
        raise Unavailable("this node is starting or stopping")
    return _by_coordinator[leader]


class AuditMaintenance:
    """Schedules the audit log jobs of one voter."""

    def __init__(self, node: NodeContext, coordinator: Coordinator) -> None:
        self.node = node
        self.coordinator = coordinator
        settings = coordinator.settings
        self._node_caller = Caller(f"node:{node.node_id}", CLUSTER, "", "node")
        self._archives = ArchivePool(lock_s=settings.audit_keep_s)
        self._wake = asyncio.Event()
        self.disk = LocalSegmentManager(coordinator)
        self.finalizer = SegmentFinalizer(coordinator, self.disk, self._node_caller)
        self.authorities = CertificateAuthorityTracker(
            coordinator, node.identity_manager, node.partition.number
        )
        self.addresses: dict[ExternalAuditService, str] = {
            "Archive": settings.audit_archive,
            "Stamps": _redact_url(settings.audit_tsa),
        }
        self.jobs = {
            "disk": AuditMaintenanceJob(self.disk.is_due, self.disk.step, is_leader_only=False),
            "cutting": AuditMaintenanceJob(self.finalizer.is_due, self.finalizer.step),
            "losses": AuditMaintenanceJob(self.finalizer.is_loss_check_due, self.finalizer.drop_lost),
            "authorities": AuditMaintenanceJob(self.authorities.is_due, self.authorities.files),
            "news": AuditMaintenanceJob(lambda: bool(self._status_changes()), self._record_status_changes),
        }
        self.archiver: SegmentArchiver | None = None
        self.timestamper: SegmentTimestamper | None = None
        if settings.audit_archive:
            folder = self._archives.folder(settings.audit_archive, node.audit_id)
            self.archiver = SegmentArchiver(coordinator, folder, self.authorities)
            self.jobs["Archive"] = AuditMaintenanceJob(self.archiver.is_due, self.archiver.step)
        remover = RecordRemover(coordinator, self.finalizer, self.archiver, self._node_caller)
        self.jobs["removal"] = AuditMaintenanceJob(remover.is_due, remover.step)
        if settings.audit_tsa:
            self.timestamper = SegmentTimestamper(coordinator, settings.audit_tsa)
            self.jobs["Stamps"] = AuditMaintenanceJob(self.timestamper.is_due, self.timestamper.step)
        node.calls.serve_stream(
            SEGMENT_RANGE_METHOD, partial(serve_segment_range, coordinator, self.disk.unpackable)
        )
        coordinator.singleton(AuditLog).finalized.other_sources = self._remote_sources
        node.calls.serve(CLOSE_AUDIT_LOG, self._close_chain)
        coordinator.segments_complete = self.disk.is_complete
        coordinator.has_moved_records = self.disk.has_moved_records
        _by_coordinator[coordinator] = self

    def close(self) -> None:
        """Release resources. Call this after `run` has ended."""
        _by_coordinator.pop(self.coordinator, None)
        self._archives.close()

    def _remote_sources(self, segment: AuditSegment) -> list[SegmentSource]:
        """Return the remote sources of a segment, in the order in which to try them.

        The archive that is known to have it comes first, because other voters may be down and have usually deleted the
        same segments. Other archives may have it too, such as that of the cluster from which this one was restored.
        """
        node, archives = self.node, ARCHIVES.of(self.coordinator.state)
        found: list[SegmentSource] = [
            VoterSegmentSource(node.calls, id) for id in sorted(node.voters() - {node.node_id})
        ]
        for number, each in reversed(archives.items()):
            folder = self._archives.folder(each.address, each.cluster)
            if number == segment.archive:
                found.insert(0, folder)
            elif self.archiver is None or folder != self.archiver.folder or each.written >= segment.number:
                found.append(BestEffortArchiveSource(folder))
        if self.archiver is not None and segment.number > self.archiver.progress.written:
            found.append(BestEffortArchiveSource(self.archiver.folder))
        return found

    async def finalize_open_segment(self) -> AuditSegment:
        """Finalize the open segment whatever its size, and return the segment that holds its last record.

        Raises `Unavailable` or `NotLeader`.
        """
        coordinator, job = self.coordinator, self.jobs["cutting"]
        self.finalizer.requested_up_to = up_to = coordinator.state.audit.number
        job.next_at, failures = 0.0, job.failures
        while (segment := coordinator.singleton(AuditLog).segments.find_by_record(up_to)) is None:
            if not coordinator.is_leading:
                raise NotLeader("this node is no longer the leader")
            if job.failures > failures or not coordinator.history_complete:
                reason = job.problem or "this node is still copying the audit log from another node"
                raise Unavailable(
                    f"the segment cannot be finalized: {reason}; the node will retry automatically"
                )
            self._wake.set()
            await asyncio.sleep(_FINALIZE_POLL_S)
        self._wake.set()
        return segment

    async def _close_chain(self, sender: str, payload: bytes) -> bytes:
        """Finalize and archive all records, because the partition is about to be deleted. Return the chain's head."""
        await self.coordinator.commands.read_barrier()
        if self.archiver is not None and self.coordinator.state.pause:
            raise Conflict("its audit log is not archived until you run `thaiyyal-node cluster resume`")
        await self.coordinator.commands.propose(RecordFinalizeRequest(), caller=self._node_caller)
        segment, archiver = await self.finalize_open_segment(), self.archiver
        while archiver is not None and archiver.progress.written < segment.number:
            if not self.coordinator.is_leading:
                raise NotLeader("this node is no longer the leader")
            if problem := self.jobs["Archive"].problem:
                raise Conflict(f"its audit log cannot be archived: {problem}")
            await asyncio.sleep(_FINALIZE_POLL_S)
        head = f"audit log {self.node.audit_id} ends with record {segment.last}, hash {segment.hash.hex()}"
        return f"{head}, {'not archived' if archiver is None else 'archived'}".encode()

    async def run(self) -> None:
        """Start jobs as they become due, until cancelled."""
        coordinator = self.coordinator
        async with asyncio.TaskGroup() as running:
            while True:
                await until_beat(unless=self._wake)
                self._wake.clear()
                now = coordinator.clock.monotonic()
                for name, job in self.jobs.items():
                    if job.is_running or now < job.next_at:
                        continue
                    if name in self.addresses and coordinator.state.pause:
                        continue  # A restore that is only a test must not write to the archive.
                    if job.is_leader_only and not coordinator.is_leading:
                        job.problem, job.has_succeeded = "", False
                    elif job.problem or job.is_due():
                        job.is_running = True
                        running.create_task(self._run_job(name, job), name=f"audit.{name}")

    async def _run_job(self, name: str, job: AuditMaintenanceJob) -> None:
        try:
            await job.work()
        except NotLeader:
            pass
        except Exception as error:  # The other jobs continue.
            is_bug = not isinstance(error, ThaiyyalError | OSError | sqlite3.Error)
            if is_bug:
                report_fault(error)
            now = self.coordinator.clock.monotonic()
            if not job.problem:
                job.failing_since = now
                log.warning(
                    "an audit log maintenance job failed; will retry",
                    extra={"event": "audit.failed", "work": name.lower(), "error": str(error)},
                    exc_info=is_bug,
                )
            job.failures += 1
            job.problem = str(error) or type(error).__name__
            job.next_at = now + min(RETRY_S_MAX, 0.5 + (now - job.failing_since) / 2)
        else:
            job.problem, job.has_succeeded = "", True
        finally:
            job.is_running = False

    def _status_changes(self) -> list[RecordExternalServiceStatus]:
        """Return the archive and timestamp status changes that are not yet in the audit log."""
        known, now = EXTERNAL_SERVICES.of(self.coordinator.state), self.coordinator.clock.monotonic()
        changes = []
        for service, address in self.addresses.items():
            recorded, job = known.get(service, ExternalServiceStatus()), self.jobs.get(service)
            if recorded.address != address:
                event = (
                    RecordExternalServiceStatus(service, "stop", recorded.address)
                    if recorded.address
                    else None
                )
                changes.append(event or RecordExternalServiceStatus(service, "start", address))
            elif job is None:
                continue
            elif recorded.fails and job.has_succeeded and not job.problem:
                changes.append(RecordExternalServiceStatus(service, "resume", address))
            elif not recorded.fails and job.problem and now >= job.failing_since + FAILS_AFTER_S:
                changes.append(RecordExternalServiceStatus(service, "fail", address))
        return changes

    async def _record_status_changes(self) -> None:
        while changes := self._status_changes():
            await self.coordinator.commands.propose(changes[0], caller=self._node_caller)


def _redact_url(address: str) -> str:
    """Return the URL without the parts that may hold a secret."""
    parts = urlsplit(address)
    return address and f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{parts.path}"
