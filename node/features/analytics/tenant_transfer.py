"""Copies a moving tenant's parts from the leader of its old partition to the voters of its new one.

The source uploads one part at a time to the target's leader. That adds the executions which did not come with the
history (store/moved_tenants.py), and has a majority of its voters copy them.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from pathlib import Path
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from node.cluster.background import NodeContext
from node.cluster.rpc.wire import decoded
from node.coordinator.coordinator import Coordinator
from node.errors import NotLeader, RequestInvalid, StorageFull, ThaiyyalError, Unavailable
from node.features.analytics.exchange.log_replicator import ImportedLogReplicator, is_majority
from node.features.analytics.exchange.state import IMPORTED_LOGS
from node.features.analytics.ingestion_manager import IngestionManager
from node.features.analytics.part_replicator import PartReplicator, read_file_chunks
from node.features.analytics.store import jobs
from node.features.analytics.store.parts import WORK_FOLDER, TablePart, tenant_folder

UPLOAD_METHOD: Final = "analytics.upload"
RECEIVE_METHOD: Final = "analytics.receive"
PULL_METHOD: Final = "analytics.pull"
_CALL_TIMEOUT_S: Final = 120.0
_PULL_TIMEOUT_S: Final = 60.0

_encode: Final = msgspec.msgpack.Encoder().encode


class PartChunk(Struct, frozen=True):
    """A piece of the file `part.files[file]`."""

    part: TablePart
    file: Annotated[int, Meta(ge=0)]
    offset: Annotated[int, Meta(ge=0)]
    data: bytes


class UploadedPart(Struct, frozen=True):
    """A part whose files have been uploaded. `source` is the number of the partition that sends it."""

    part: TablePart
    source: Annotated[int, Meta(ge=0, lt=1 << 22)]


class TenantTransfer:
    """Sends and receives the parts of moving tenants, on a node that stores the history."""

    def __init__(
        self,
        node: NodeContext,
        logs: ImportedLogReplicator,
        coordinator: Coordinator,
        ingestion: IngestionManager,
        replicator: PartReplicator,
    ) -> None:
        self._node = node
        self._logs = logs
        self._coordinator = coordinator
        self._ingestion = ingestion
        self._replicator = replicator
        self._node.calls.serve(UPLOAD_METHOD, self._on_upload)
        self._node.calls.serve(RECEIVE_METHOD, self._on_receive)
        self._node.calls.serve(PULL_METHOD, self._on_pull)

    async def send(self, tenant: str, target: str) -> None:
        """Send all parts of a tenant, including its imported logs. This is safe to repeat."""
        ingestion, calls = self._ingestion, self._node.partition_calls
        self._check_complete()
        with ingestion.reading():
            for part in reversed(await ingestion.read(lambda catalog: catalog.parts(tenant))):
                for index, file in enumerate(part.files):
                    offset = 0
                    async with contextlib.aclosing(
                        read_file_chunks(ingestion.folder / part.path(file.table))
                    ) as chunks:
                        async for data in chunks:
                            chunk = _encode(PartChunk(part, index, offset, data))
                            await calls.call(target, UPLOAD_METHOD, chunk, timeout_s=_CALL_TIMEOUT_S)
                            offset += len(data)
                uploaded = _encode(UploadedPart(part, self._node.partition.number))
                try:
                    await calls.call(target, RECEIVE_METHOD, uploaded, timeout_s=_CALL_TIMEOUT_S)
                except ThaiyyalError:
                    # A damaged file must not block the move.
                    await ingestion.run_job(jobs.VerifyParts((part.name,)))
                    raise

    def _check_complete(self) -> None:
        """Raise `Unavailable` unless this node knows which executions its history and its tables have."""
        if self._ingestion.gaps() or self._replicator.gaps():
            raise Unavailable("the leader is still filling its analytics tables; try again later")

    def _folder_for(self, part: TablePart) -> Path:
        """Return the folder of an upload, relative to the analytics folder."""
        if not self._coordinator.is_leading:
            raise NotLeader("this node is not the leader")
        self._coordinator.state.tenant_homes.check_tenant(part.tenant)
        return WORK_FOLDER / f"incoming-{tenant_folder(part.tenant).name}"

    async def _on_upload(self, caller: str, payload: bytes) -> bytes:
        chunk = decoded(payload, PartChunk)
        files, folder = chunk.part.files, self._ingestion.folder / self._folder_for(chunk.part)
        if chunk.file >= len(files) or chunk.offset + len(chunk.data) > files[chunk.file].bytes:
            raise RequestInvalid("the chunk is outside of the part's files")

        def write() -> None:
            if not chunk.file and not chunk.offset:
                shutil.rmtree(folder, ignore_errors=True)
            self._ingestion.folder.mkdir(mode=0o700, exist_ok=True)
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            with (folder / chunk.part.file_name(files[chunk.file].table)).open("ab") as file:
                file.truncate(min(chunk.offset, file.tell()))  # The chunk may be a repetition.
                file.write(chunk.data)

        try:
            await asyncio.to_thread(write)
        except OSError as error:
            raise StorageFull(f"an analytics file cannot be written: {error.strerror}") from error
        return b""

    async def _on_receive(self, caller: str, payload: bytes) -> bytes:
        uploaded, coordinator = decoded(payload, UploadedPart), self._coordinator
        part, folder = uploaded.part, self._folder_for(uploaded.part)
        try:
            if part.log and not any(
                log.id == part.log for log in IMPORTED_LOGS.of(coordinator.state).values()
            ):
                return b""
            await coordinator.history_transfer.wait_stored(coordinator.replica.applied_index)
            self._check_complete()
            count = await self._ingestion.run_job(jobs.AdoptPart(part, str(folder), uploaded.source))
        finally:
            await asyncio.to_thread(shutil.rmtree, self._ingestion.folder / folder, ignore_errors=True)
        if count and not is_majority(
            await (self._logs.sync_voters(part.log) if part.log else self._spread(part.day))
        ):
            raise Unavailable("most voters could not store the tenant's analytics; try again later")
        return b""

    async def _spread(self, day: int) -> dict[str, str]:
        """Have the other voters copy a day's missing parts. Return each voter's failure reason, or ""."""
        node = self._node

        async def pull(voter: str) -> str:
            try:
                if voter != node.node_id:
                    await node.calls.call(voter, PULL_METHOD, _encode(day), timeout_s=_PULL_TIMEOUT_S)
            except ThaiyyalError as error:
                return error.message
            return ""

        voters = sorted(node.full_voters())
        return dict(zip(voters, await asyncio.gather(*map(pull, voters)), strict=True))

    async def _on_pull(self, caller: str, payload: bytes) -> bytes:
        for part in await self._replicator.missing_parts(caller, decoded(payload, int)):
            await self._replicator.copy(caller, part)
        return b""
