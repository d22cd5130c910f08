"""The route GET /v1/cluster/backup, which streams a backup of the cluster."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator
from io import BytesIO
from typing import Annotated, Final

from node.api.call import Call
from node.api.responses.replies import AnyReply, Reply, StreamReply
from node.api.router import Route
from node.authorization.permissions import Permission
from node.errors import Overloaded, ThaiyyalError
from node.feature_levels import AUDIT_LOG_LEVEL, LEVEL_0_23
from node.features.backup.cluster_stream import ClusterBackup
from node.features.backup.format import BACKUP_MAGIC, BackupDecoder
from node.json_fields import Doc
from thaiyyal.api.backup import FAILURE_MARK, KEYS_HEADER

TAG: Final = "cluster"

log = logging.getLogger(__name__)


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
        bool, Doc("1 sends the key file for classified data before the backup, if there is such data.")
    ] = False,
    audit: Annotated[bool, Doc("1 includes the audit log segments that the leader stores.")] = False,
    logs: Annotated[bool, Doc("1 includes the step logs.")] = False,
    partition: Annotated[str, Doc("Back up only this partition, on a node in its regions.")] = "",
) -> AnyReply:
    """Download a consistent backup of the running cluster.

    If the backup fails midway, the download is aborted and has no checksum. Classified data in a backup can be
    decrypted only with a key file. If there is one and it was not requested, the response has
    `X-Thaiyyal-Keys: left-out`.

    The backup has all partitions except those whose data must stay within some regions.
    """
    if logs:
        call.check_level(LEVEL_0_23, "backups with step logs")
    # Below this feature level there are no audit segments, and the leader may not know the option.
    with_audit = audit and call.node.level() >= AUDIT_LOG_LEVEL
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
        parts = source(with_keys=keys, with_audit=with_audit, with_logs=logs)
        first = await anext(parts, b"")  # a failure to start gives an error status, not a truncated stream
    except BaseException:
        backups.count -= 1
        raise
    headers = b""
    if first.startswith(BACKUP_MAGIC) and (
        several.has_keys if several else BackupDecoder(BytesIO(first), "the backup").header.lineage
    ):
        headers = f"{KEYS_HEADER}: left-out\r\n".encode()
        log.warning(
            "a backup was requested without its keys; its classified data can be decrypted only with a later key file",
            extra={"event": "api.backup_without_keys"},
        )
    return StreamReply(
        _BackupStream(first, parts, backups, sends_reason=several is not None),
        content_type="application/octet-stream",
        headers=headers,
    )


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
