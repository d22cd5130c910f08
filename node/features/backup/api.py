"""The routes that stream a backup of the cluster, and that review and resume a restored one."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import AsyncIterator
from datetime import datetime
from io import BytesIO
from typing import Annotated, Final

from msgspec import Struct

from node.api.call import Call
from node.api.openapi.schema import UPDATE_PROBLEMS
from node.api.requests.query_parameters import Cursor, Limit
from node.api.responses.problems import invalid_value
from node.api.responses.replies import AnyReply, Reply, StreamReply
from node.api.router import Route
from node.api.shared.partitions import (
    UnavailablePartitions,
    gather_partitions,
    query_partition,
    query_partitions,
)
from node.authorization.permissions import Permission
from node.cluster.partitions.directory import DEFAULT_PARTITION, unknown_partition_text
from node.cluster.rpc.queries import Query
from node.errors import (
    Conflict,
    ConsentRequired,
    NotFound,
    OutsideRegion,
    Overloaded,
    RequestInvalid,
    ThaiyyalError,
)
from node.features.backup.cluster_stream import ClusterBackup
from node.features.backup.format import BACKUP_MAGIC, BackupDecoder
from node.features.backup.next_writes import PendingWrites
from node.features.backup.queries import (
    GetPause,
    ListPendingPeriods,
    ListPendingWrites,
    PausedPartition,
    ResumeClusterMutation,
)
from node.features.triggers.runs.after_restore import PendingPeriod
from node.schema.feature_levels import LEVEL_0_24
from node.schema.json_fields import Doc, Envelope, TimeText
from node.schema.pages import Page
from thaiyyal.api.backup import FAILURE_MARK, KEYS_HEADER

TAG: Final = "cluster"
_PERIODS_AT_ONCE: Final = 500

log = logging.getLogger(__name__)


class ClusterPause(Struct, frozen=True):
    """The partitions that are paused after a restore or recovery. A cluster that is running has none."""

    paused: list[PausedPartition]
    unavailable_partitions: UnavailablePartitions = ()


class SkippedPeriod(Struct, frozen=True, forbid_unknown_fields=True):
    """A schedule whose periods the old cluster has covered up to the time `until`."""

    schedule: str
    until: TimeText
    tenant: str = "default"


class ResumeClusterBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/cluster/resume`.

    `repeat_writes` accepts that the listed executions send their writes, and that the listed schedules cover their
    periods, even if the old cluster has done so too. `skip_periods` moves the `schedule.since` of listed schedules
    forward. `ignore_missing_key` accepts that encrypted data is unreadable. Without `partition`, all partitions are
    resumed.
    """

    repeat_writes: bool = False
    partition: str | None = None
    skip_periods: list[SkippedPeriod] = []
    ignore_missing_key: bool = False


PendingPeriodsPage = Annotated[Page[PendingPeriod], Envelope("PendingPeriodsPage", "items")]
PendingWritesPage = Annotated[Page[PendingWrites], Envelope("PendingWritesPage", "items")]


@Route("GET /v1/cluster/pause", "getClusterPause", Permission.VIEW, problems=(503,))
async def pause(call: Call) -> ClusterPause:
    """List the partitions that are paused after a restore or recovery."""
    return await _pause_of(call)


async def _pause_of(call: Call) -> ClusterPause:
    if call.node.level() < LEVEL_0_24:
        return ClusterPause([])
    results = await query_partitions(call, GetPause())
    paused = [PausedPartition(name, since) for name, since in results.found.items() if since is not None]
    return ClusterPause(paused, tuple(results.problems))


@Route(
    "GET /v1/cluster/pause/writes",
    "listPendingWrites",
    Permission.CLUSTER_ADMIN,
    problems=(400, 404, 503),
    is_dry_run=True,
)
async def pending_writes(
    call: Call,
    *,
    partition: Annotated[str, Doc("The paused partition.")] = DEFAULT_PARTITION,
    limit: Limit = 100,
    cursor: Cursor = None,
) -> PendingWritesPage:
    """List the executions of a paused partition that will send a write once it is resumed, oldest first.

    The old cluster may have sent these writes after the backup. A page can be empty before the list has ended.
    """
    if cursor is not None and not (cursor.isascii() and cursor.isdigit() and len(cursor) < 19):
        raise invalid_value("cursor", "this is not the cursor of a previous page")
    _check_known(call, partition)
    if call.node.level() < LEVEL_0_24:
        return Page([], None)
    return await _query_in(call, partition, ListPendingWrites(limit, int(cursor or 0)))


@Route(
    "GET /v1/cluster/pause/periods",
    "listPendingPeriods",
    Permission.CLUSTER_ADMIN,
    problems=(400, 404, 503),
    is_dry_run=True,
)
async def pending_periods(
    call: Call,
    *,
    partition: Annotated[str, Doc("The paused partition.")] = DEFAULT_PARTITION,
    limit: Limit = 100,
    cursor: Cursor = None,
) -> PendingPeriodsPage:
    """List the periods that the schedules of a paused partition will cover through `schedule.since`.

    The old cluster may have covered these periods after the backup.
    """
    _check_known(call, partition)
    if call.node.level() < LEVEL_0_24:
        return Page([], None)
    return await _query_in(call, partition, ListPendingPeriods(limit, cursor or ""))


async def _query_in[T](call: Call, partition: str, query: Query[T]) -> T:
    if not call.node.partitions.directory.partitions:
        return await call.call_leader(query)
    results = await gather_partitions(call, [partition], lambda name: query_partition(call, name, query))
    return results.complete()[partition]


@Route(
    "POST /v1/cluster/resume",
    "resumeCluster",
    Permission.CLUSTER_ADMIN,
    body_optional=True,
    problems=UPDATE_PROBLEMS,
)
async def resume(call: Call, body: ResumeClusterBody) -> ClusterPause:
    """Resume the executions and triggers of a restored or recovered cluster, and list what is still paused.

    If an execution would send a write, or a schedule would cover a past period, the response is 409 with the code
    `consent_required`, unless `repeat_writes` is set. If the node lacks a master key that the data needs, the code is
    `master_key_needed`. A partition whose data must stay within some regions is resumed only by a node in one of them.
    """
    if body.partition is not None:
        _check_known(call, body.partition)
    names = [each.name for each in (await _pause_of(call)).paused if body.partition in (None, each.name)]
    if names and not body.ignore_missing_key:
        await _refuse_missing_key(call)
    periods = {name: await _periods_in(call, name) for name in names}
    skipped = _skipped_times(body, [each for found in periods.values() for each in found]) if names else {}
    for name in () if body.repeat_writes else names:
        await _refuse_pending_writes(call, name)
        _refuse_pending_periods(periods[name], skipped)
    for name in reversed(names):  # `default` is last, because leaving it claims a change request.
        with contextlib.suppress(OutsideRegion):
            call = await call.in_partition(name)
            if name != DEFAULT_PARTITION and not body.ignore_missing_key:
                await _refuse_missing_key(call)
            keys = {(each.tenant, each.schedule) for each in periods[name]}
            own = tuple((*key, time) for key, time in skipped.items() if key in keys)
            await call.call_leader(ResumeClusterMutation(own))
    return await _pause_of(call)


def _check_known(call: Call, partition: str) -> None:
    if partition != DEFAULT_PARTITION and partition not in call.node.partitions.directory.partitions:
        raise NotFound(unknown_partition_text(partition))


async def _refuse_missing_key(call: Call) -> None:
    keys = await call.node.vault.overview()
    if missing := sorted(keys.in_use.keys() - set(keys.masters)):
        text = (
            f"the data is encrypted with the master key {', '.join(missing)}, which this node lacks, so steps would "
            "fail. Restart the node with the old cluster's key file. Only if that key is lost, resume with "
            "--ignore-missing-key (`ignore_missing_key` in the API)"
        )
        raise RequestInvalid(text, code="master_key_needed", status=409)


async def _periods_in(call: Call, partition: str) -> list[PendingPeriod]:
    found: list[PendingPeriod] = []
    cursor: str | None = ""
    while cursor is not None:
        page: Page[PendingPeriod] = await _query_in(
            call, partition, ListPendingPeriods(_PERIODS_AT_ONCE, cursor)
        )
        found += page.items
        cursor = page.cursor
    return found


def _skipped_times(body: ResumeClusterBody, periods: list[PendingPeriod]) -> dict[tuple[str, str], float]:
    """Validate `skip_periods`, and return its times by tenant and schedule."""
    listed, times = {(each.tenant, each.schedule): each for each in periods}, {}
    for each in body.skip_periods:
        if (period := listed.get(key := (each.tenant, each.schedule))) is None:
            text = f"schedule {each.schedule!r} of tenant {each.tenant!r} has no period to skip"
            raise invalid_value("skip_periods", text)
        try:
            time = datetime.fromisoformat(each.until)
        except ValueError:
            time = None
        if time is None or time.tzinfo is None or not period.since < time.timestamp() <= period.until:
            text = f"give a time with an offset, such as Z, within the listed period of {each.schedule!r}"
            raise invalid_value("skip_periods", text)
        times[key] = time.timestamp()
    return times


def _refuse_pending_periods(periods: list[PendingPeriod], skipped: dict[tuple[str, str], float]) -> None:
    for each in periods:
        if (each.tenant, each.schedule) not in skipped:
            raise ConsentRequired(
                f"schedules such as {each.schedule} would cover periods that the old cluster may have covered "
                "already; review them with GET /v1/cluster/pause/periods",
                field="repeat_writes",
            )


async def _refuse_pending_writes(call: Call, partition: str) -> None:
    page = await _query_in(call, partition, ListPendingWrites(1, 0))
    while not page.items and page.cursor is not None:
        page = await _query_in(call, partition, ListPendingWrites(1, int(page.cursor)))
    if page.items:
        raise ConsentRequired(
            f"executions such as {page.items[0].id} would send writes that the old cluster may have sent already; "
            "review them with GET /v1/cluster/pause/writes",
            field="repeat_writes",
        )


class _ActiveBackups:
    """Counts the backups that are being downloaded from this node."""

    count = 0


@Route(
    "GET /v1/cluster/backup",
    "getBackup",
    Permission.CLUSTER_ADMIN,
    {200: ""},
    problems=(400, 404, 409, 429, 503),
    content="application/octet-stream",
    is_audited=True,
)
async def backup(
    call: Call,
    *,
    keys: Annotated[
        bool | None, Doc("1 sends the key file for classified data before the backup, and 0 omits it.")
    ] = None,
    audit: Annotated[bool, Doc("0 omits the audit log, except for its newest records.")] = True,
    logs: Annotated[bool, Doc("0 omits the step logs.")] = True,
    partition: Annotated[str, Doc("Back up only this partition, on a node in its regions.")] = "",
) -> AnyReply:
    """Download a consistent backup of the running cluster.

    If the backup fails midway, the download is aborted and has no checksum. Classified data in a backup can be
    decrypted only with a key file. If there is one, a request without `keys` gets 409, and the response to `keys=0`
    has `X-Thaiyyal-Keys: left-out`.

    The backup has all partitions except those whose data must stay within some regions.
    """
    if call.request.method == "HEAD":
        return Reply(b"", content_type="application/octet-stream")
    backups = call.server.singleton(_ActiveBackups)
    if backups.count >= call.node.settings.backups_max:
        raise Overloaded(
            "a backup is already being downloaded from this node; wait for it to finish (limit: backups_max)",
            limit="backups_max",
            retry_after_s=10.0,
        )
    several = None
    backups.count += 1
    try:
        if partition or call.node.partitions.directory.partitions:
            several = ClusterBackup(call, partition)
        source = call.node.admin.backup if several is None else several.chunks
        parts = source(with_keys=bool(keys), with_audit=bool(audit), with_logs=bool(logs))
        first = await anext(parts, b"")  # a failure to start gives an error status, not a truncated stream
    except BaseException:
        backups.count -= 1
        raise
    stream, headers = _BackupStream(first, parts, backups, sends_reason=several is not None), b""
    if first.startswith(BACKUP_MAGIC) and (
        several.has_keys if several else BackupDecoder(BytesIO(first), "the backup").header.lineage
    ):
        if keys is None:
            await stream.aclose()
            raise Conflict(
                "the cluster has classified data, which can be restored only with its key file; request it with "
                "`keys=1` (in Python, `keys=file.write`), or omit it with `keys=0` (`keys=False`)"
            )
        headers = f"{KEYS_HEADER}: left-out\r\n".encode()
    return StreamReply(stream, content_type="application/octet-stream", headers=headers)


class _BackupStream:
    """Iterates over the chunks of one backup. It always releases its slot, even if it is never read."""

    def __init__(
        self, first: bytes, rest: AsyncIterator[bytes], backups: _ActiveBackups, *, sends_reason: bool
    ) -> None:
        self._first: bytes | None = first
        self._rest = rest
        self._sends_reason = sends_reason  # so that the user learns which partition has failed
        self._has_failed = False
        self._backups: _ActiveBackups | None = backups

    def __aiter__(self) -> _BackupStream:
        return self

    async def __anext__(self) -> bytes:
        if self._has_failed:
            raise ConnectionResetError("the backup cannot be finished")
        if self._first:
            first, self._first = self._first, None
            return first
        try:
            part = await anext(self._rest)
            while not part:
                part = await anext(self._rest)  # an empty chunk would end the response
            return part
        except StopAsyncIteration:
            raise
        except ThaiyyalError as error:
            log.warning(
                "a backup was interrupted", extra={"event": "api.backup_cut_off", "reason": error.message}
            )
            if not self._sends_reason:
                raise ConnectionResetError("the backup cannot be finished") from error
            self._has_failed = True
            return FAILURE_MARK + error.message.encode()

    async def aclose(self) -> None:
        """Release the slot and close the source."""
        self._release_slot()
        close = getattr(self._rest, "aclose", None)
        if close is not None:
            await close()

    def __del__(self) -> None:
        self._release_slot()  # the client may have disconnected before the response started

    def _release_slot(self) -> None:
        backups, self._backups = self._backups, None
        if backups is not None:
            backups.count -= 1
