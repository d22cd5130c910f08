"""Sends step log lines from this node's runners to the leader and the other voters, and serves readers.

Every voter gets every line, so the logs survive the loss of any voter. A voter that was down lacks some lines, so a
read queries all of them.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import sqlite3
import time
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Final, Self

import msgspec

from node.api.responses.json_types import render
from node.api.shared.step_refusals import StepRefusal
from node.cluster.background import BackgroundService, NodeContext
from node.cluster.leader_watch import LeaderWatch
from node.cluster.partitions.calls import PartitionCalls
from node.cluster.rpc.wire import decoded
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.store.history import HistoryReader
from node.errors import NotLeader, StorageFull, ThaiyyalError, Unavailable
from node.features.executions.step_logs.backup import (
    COVERAGE,
    LINES,
    RECLASSIFIED,
    install_logs,
    record_missing_logs,
)
from node.features.executions.step_logs.gaps import combine_coverage
from node.features.executions.step_logs.lines import (
    COPY,
    GATHER_COVERED,
    PAGE,
    PUT,
    READ,
    RECEIVE,
    REFUSALS_SUFFIX,
    RESTORE,
    STREAM_SUFFIX,
    GatheredStepLogs,
    MovedStepLogs,
    StepLine,
    StepLogCoverage,
    StepLogPage,
    StepLogReadRequest,
    StepLogReadResult,
    execution_of,
)
from node.features.executions.step_logs.moves import send_logs, without_execution
from node.features.executions.step_logs.render import LogLineView
from node.features.executions.step_logs.retention_exemptions import retention_exempt_among
from node.features.executions.step_logs.store import FILE_NAME, LINE_BYTES, StepLogSettings, StepLogStore
from node.peers.rpc import PeerRpc
from node.worker.messages import LogLine
from thaiyyal.contract.emitted_values import EMIT

log = logging.getLogger(__name__)


CALL_TIMEOUT_S: Final = 5.0
PEER_TIMEOUT_S: Final = 1.0
"""The timeout of nested calls to other voters. A voter that is down must not use up `CALL_TIMEOUT_S`."""
REFUSALS_TIMEOUT_S: Final = 0.2
"""The shorter timeout for reading access denials, because `why` is used most when a voter is down."""
RETRY_S: Final = 0.5
DRAIN_S: Final = 0.5
"""The time to send the remaining lines at shutdown."""
BATCH_BYTES_MAX: Final = 512 * 1024
"""The size limit of one message, so that it fits in one frame and one short transaction."""
FOLLOW_INTERVAL_S: Final = 0.3
SETTLE_S: Final = 1.0
"""The time to wait for the last lines after an execution has ended."""
VOTE_CHECK_S: Final = 2.0
"""The interval at which a node that has never voted checks whether it has become a voter."""
DROP_NOTICES_MAX: Final = 1000
"""Maximum executions that get a notice about dropped lines while the outbox is full."""
_IDS_PER_FRAME: Final = 10_000
_DROP_NOTICE: Final = (
    "… (lines were dropped here, because the node could not send them to the leader in time)"
)

_encode: Final = msgspec.msgpack.Encoder().encode
_decode_lines: Final = msgspec.msgpack.Decoder(list[StepLine]).decode
_decode_gathered: Final = msgspec.msgpack.Decoder(GatheredStepLogs).decode
_decode_page: Final = msgspec.msgpack.Decoder(StepLogPage).decode
_decode_row: Final = msgspec.msgpack.Decoder(int).decode
_decode_read_request: Final = msgspec.msgpack.Decoder(StepLogReadRequest).decode
_decode_read_result: Final = msgspec.msgpack.Decoder(StepLogReadResult).decode


class StepLogService(BackgroundService):
    """Forwards the step logs of one node. With a data directory, it also stores those of the whole cluster."""

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Create the service for a node. Raises `sqlite3.Error` or `StoreDamaged`."""
        return cls(
            node_id=node.node_id,
            calls=node.calls,
            watch=node.watch,
            voters=node.voters,
            data_dir=node.data_dir if node.coordinator is not None else None,
            coordinator=node.coordinator,
            partition=node.partition.number,
            partition_calls=node.partition_calls,
        )

    def __init__(
        self,
        *,
        node_id: str,
        calls: PeerRpc,
        watch: LeaderWatch,
        voters: Callable[[], frozenset[str]],
        data_dir: Path | None,
        coordinator: Coordinator | None = None,
        settings: StepLogSettings | None = None,
        wall: Callable[[], float] = time.time,
        partition: int = 0,
        partition_calls: PartitionCalls | None = None,
    ) -> None:
        """Open the store, unless `data_dir` is None (a node without a Raft log).

        Raises `sqlite3.Error` or `StoreDamaged`.
        """
        self._node_id = node_id
        self._calls = calls
        self._coordinator = coordinator  # Knows the legal holds.
        self._watch = watch
        self._voters = voters
        self._wall = wall
        self._partition_calls = partition_calls
        self._opened_at = wall()
        self._notified: set[str] = set()  # executions with a notice about dropped lines in the outbox
        self.settings = settings or StepLogSettings()
        if (
            settings is None
            and coordinator is not None
            and coordinator.settings.history_keep_s > self.settings.keep_s
        ):
            self.settings = StepLogSettings(keep_s=coordinator.settings.history_keep_s)
        self._store = StepLogStore(data_dir / FILE_NAME, self.settings) if data_dir is not None else None
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="step-logs")
        self._outbox: list[StepLine] = []
        self._outbox_bytes = 0
        self._has_pending = asyncio.Event()
        self._sent = asyncio.Event()
        self._sent.set()
        # Higher than before a restart, at under a million lines per second. Lines can move to another
        # partition, so each partition has its own range.
        self._number = int(wall() * 1e6) + (partition % 2048 << 52)
        self._lines_total = self._dropped_total = 0
        self._has_refusals = False  # Whether the outbox contains access denials.
        self.revision = 0
        """Increases when lines are erased or arrive with a tenant, so that copies in memory are discarded."""
        if self._store is not None:
            calls.serve(PUT, self._on_put)
            calls.serve(COPY, self._on_copy)
            calls.serve(READ, self._on_read)
            calls.serve(GATHER_COVERED, self._on_gather_covered)
            calls.serve(PAGE, self._on_page)
            calls.serve(RECEIVE, self._on_receive)
            calls.serve(RESTORE, self._on_restore)

    async def close(self) -> None:
        """Close the store. Call this after `run` has ended."""
        if self._store is not None:
            await self._in_thread(self._store.close)
            self._store = None
        self._thread.shutdown(wait=False)

    async def scrub(self) -> None:
        """Erase from this disk the lines that executions printed before they were re-encrypted.

        Executions under legal hold are skipped. Raises `Unavailable` while the history may still have records from
        before the re-encryption, or `StorageFull`.
        """
        coordinator = self._coordinator
        assert coordinator is not None, "only a node with a replica scrubs"
        stores = coordinator.stores
        if stores.gap is not None:
            raise Unavailable(
                "this node is still copying its history from another voter; try again when it has finished"
            )
        store, after = self._store, 0
        if store is None:
            return
        try:
            while page := await stores.read_history(
                partial(HistoryReader.rewritten_after, after=after, limit=500)
            ):
                exempt = (
                    await retention_exempt_among(coordinator, [id for _, id, _ in page])
                    if stores.exemptions()
                    else ()
                )
                due = {id: at for _, id, at in page if id not in exempt}
                await self._in_thread(partial(store.drop_unencrypted, due))
                self.revision += 1
                after = page[-1][0]
            await self._in_thread(store.overwrite)
        except (sqlite3.Error, OSError) as error:
            raise Unavailable(f"logs.db could not be rewritten: {error}; check the disk") from error

    def figures(self) -> dict[str, Any]:
        """Return the values of the step log metrics."""
        values = {"lines_total": self._lines_total, "dropped_total": self._dropped_total}
        return values if self._store is None else {**values, "bytes": self._store.bytes}

    async def _in_thread[T](self, work: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, work)

    # ---- from the runners -------------------------------------------------------------------------------------

    def on_step_logs(self, lines: Iterable[LogLine]) -> None:
        """Queue lines from the runner pool. Lines that belong to no attempt appear only in the node's own log."""
        now = self._wall()
        for line in lines:
            if line.execution_id is None:
                continue
            self._lines_total += 1
            if self._outbox_bytes >= self.settings.outbox_bytes_max:
                self._dropped_total += 1
                if line.execution_id not in self._notified and len(self._notified) < DROP_NOTICES_MAX:
                    self._notified.add(line.execution_id)
                    notice = msgspec.structs.replace(line, text=_DROP_NOTICE, stream="stderr")
                    self._enqueue(notice, line.execution_id, {}, now)
                continue
            self._enqueue(line, line.execution_id, line.fields, now)
            if line.refusal is not None:
                self._enqueue(line, line.execution_id + REFUSALS_SUFFIX, line.refusal, now)
                self._has_refusals = True
        if self._outbox:
            self._sent.clear()
            self._has_pending.set()

    def _enqueue(self, line: LogLine, log_key: str, fields: dict[str, Any], now: float) -> None:
        self._number += 1
        self._outbox_bytes += len(line.text) + LINE_BYTES
        self._outbox.append(
            StepLine(
                self._node_id,
                self._number,
                now,
                log_key,
                line.step,
                line.path,
                line.attempt,
                line.stream,
                line.text,
                fields,
            )
        )

    async def run(self) -> None:
        """Send queued lines in batches until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._start_coverage())
            await self._send_loop()

    async def _start_coverage(self) -> None:
        """Record when this node first becomes a voter, because it receives no lines before that."""
        store, since = self._store, self._opened_at
        if store is None:
            return
        while self._node_id not in self._voters():
            since = self._wall()
            await asyncio.sleep(VOTE_CHECK_S)
        # A full disk must not stop the node. The next start tries again.
        with contextlib.suppress(sqlite3.Error):
            await self._in_thread(lambda: store.start_coverage(since))

    async def _send_loop(self) -> None:
        while True:
            await self._has_pending.wait()
            if not self._has_refusals:  # Denials are sent at once, because a `why` request is likely.
                await asyncio.sleep(self.settings.send_interval_s)
            while self._outbox:
                batch = self._next_batch()
                if not await self._send(batch):
                    await asyncio.sleep(RETRY_S)
                    continue
                del self._outbox[: len(batch)]
                self._outbox_bytes -= _size(batch)
            self._has_refusals = False
            self._notified.clear()
            self._has_pending.clear()
            self._sent.set()

    def _next_batch(self) -> list[StepLine]:
        size = 0
        for count, line in enumerate(self._outbox):
            size += len(line.text) + LINE_BYTES
            if size > BATCH_BYTES_MAX and count:
                return self._outbox[:count]
        return self._outbox[:]

    async def _send(self, batch: list[StepLine]) -> bool:
        leader = self._watch.leader_id
        if leader is None:
            return False
        try:
            await self._calls.call(leader, PUT, _encode(batch), timeout_s=CALL_TIMEOUT_S)
        except ThaiyyalError as error:
            log.debug(
                "step log lines were not accepted",
                extra={"event": "steplogs.not_taken", "error": error.message},
            )
            return False
        return True

    async def drain(self, timeout_s: float = DRAIN_S) -> None:
        """Wait until the remaining lines are sent, or the timeout expires."""
        try:
            async with asyncio.timeout(timeout_s):
                await self._sent.wait()
        except TimeoutError:
            self._dropped_total += len(self._outbox)

    # ---- to the voters ----------------------------------------------------------------------------------------

    async def _on_put(self, caller: str, payload: bytes) -> bytes:
        await self._on_copy(caller, payload)
        await self._call_other_voters(COPY, payload)
        return b""

    async def _on_copy(self, caller: str, payload: bytes) -> bytes:
        await self.add(_decode_lines(payload))
        return b""

    async def add(self, lines: list[StepLine]) -> None:
        """Store lines on this node. Raises `StorageFull` or `Unavailable`."""
        try:
            await self._store_lines(self._open_store(), lines, self._wall())
        except sqlite3.Error as error:
            raise StorageFull(f"step logs cannot be written on this node: {error}") from error

    async def missing_lines(self, lines: list[StepLine]) -> list[StepLine]:
        """Return the lines that this node neither has nor has erased. Raises `Unavailable`."""
        return await self._in_thread(partial(self._open_store().missing_lines, lines))

    def _open_store(self) -> StepLogStore:
        if self._store is None:
            raise Unavailable(f"node {self._node_id} is stopping")
        return self._store

    async def _store_lines(self, store: StepLogStore, lines: list[StepLine], now: float) -> None:
        coordinator = self._coordinator
        if coordinator is None or not coordinator.stores.exemptions():
            await self._in_thread(lambda: store.add(lines, now))
        elif due := await self._in_thread(lambda: store.add_without_evicting(lines, now)):
            exempt = await retention_exempt_among(coordinator, list(map(execution_of, due)))
            await self._in_thread(lambda: store.evict_except(due, exempt))

    async def _call_other_voters(
        self, method: str, payload: bytes, timeout_s: float = PEER_TIMEOUT_S
    ) -> list[bytes]:
        """Call all other voters, and return the responses that arrive in time."""
        others = sorted(self._voters() - {self._node_id})
        waits_s = dict.fromkeys(others, timeout_s)
        if (vicinity := self._watch.vicinity) is not None:
            waits_s = {
                other: timeout_s + vicinity.latency_allowance_s(other)
                for other in others
                if vicinity.reaches(other)
            }
        calls = [
            self._calls.call(other, method, payload, timeout_s=wait_s) for other, wait_s in waits_s.items()
        ]
        responses = await asyncio.gather(*calls, return_exceptions=True)
        for response in responses:
            if isinstance(response, BaseException) and not isinstance(response, ThaiyyalError):
                raise response
        return [response for response in responses if isinstance(response, bytes)]

    # ---- tenants that move ------------------------------------------------------------------------------------

    async def send_tenant(self, tenant: str, target: str, epoch: int) -> None:
        """Send the tenant's lines from all voters that respond."""
        if self._coordinator is not None and self._partition_calls is not None:
            await send_logs(self._coordinator, self.backup_frames(), self._partition_calls, tenant, target)

    async def delete_departed(self) -> None:
        """Delete the lines of all executions that this partition no longer has, because lines name no tenant."""
        coordinator, store, after = self._coordinator, self._store, ""
        if coordinator is None or store is None:
            return
        while keys := await self._in_thread(partial(store.executions_after, after, 500)):
            if gone := await without_execution(coordinator, keys):
                await self._in_thread(partial(store.erase, gone))
                self.revision += 1
            after = keys[-1]

    async def _on_receive(self, caller: str, payload: bytes) -> bytes:
        if self._coordinator is None or not self._coordinator.is_leading:
            raise NotLeader("this node is not the leader")
        await self._on_restore(caller, payload)
        if (
            1 + len(await self._call_other_voters(RESTORE, payload, CALL_TIMEOUT_S))
            <= len(self._voters()) // 2
        ):
            raise Unavailable("most voters could not store the tenant's step logs; try again later")
        return b""

    async def _on_restore(self, caller: str, payload: bytes) -> bytes:
        store = self._open_store()
        try:
            await self._in_thread(partial(store.add_moved, decoded(payload, MovedStepLogs), self._wall()))
            self.revision += 1
        except sqlite3.Error as error:
            raise StorageFull(f"step logs cannot be written on this node: {error}") from error
        return b""

    # ---- to readers -------------------------------------------------------------------------------------------

    async def _on_read(self, caller: str, payload: bytes) -> bytes:
        return _encode(await self._read_local(_decode_read_request(payload)))

    async def _on_gather_covered(self, caller: str, payload: bytes) -> bytes:
        if self._watch.is_standby():
            raise Unavailable(f"node {self._node_id} is a standby and does not receive step logs")
        return _encode(await self.gather(payload.decode()))

    def _receives_lines(self) -> bool:
        return self._store is not None and not self._watch.is_standby()

    async def _gather_remotely(self, method: str, execution_id: str) -> bytes:
        """Have a voter in this region, or else the leader, gather the lines."""
        payload, vicinity = execution_id.encode(), self._watch.vicinity
        for gatherer in vicinity.replicas_here() if vicinity is not None else ():
            with contextlib.suppress(Unavailable):
                return await self._calls.call(gatherer, method, payload, timeout_s=CALL_TIMEOUT_S)
        leader = await self._watch.wait(CALL_TIMEOUT_S)
        return await self._calls.call(leader, method, payload, timeout_s=CALL_TIMEOUT_S)

    async def _read_local(self, request: StepLogReadRequest) -> StepLogReadResult:
        store = self._store
        return (
            await self._in_thread(lambda: store.read(request))
            if store is not None
            else StepLogReadResult([], request.after)
        )

    async def read(self, execution_id: str) -> list[StepLine]:
        """Return all stored lines of an execution, in order.

        Raises `Unavailable` on a worker or standby that finds no leader.
        """
        return (await self.gather(execution_id)).lines

    async def gather(self, execution_id: str) -> GatheredStepLogs:
        """Return the lines as `read` does, with the facts from which gaps.py tells whether some are missing."""
        if not self._receives_lines():
            return _decode_gathered(await self._gather_remotely(GATHER_COVERED, execution_id))
        request = StepLogReadRequest(execution_id)
        found = [await self._read_local(request)]
        timeout_s = REFUSALS_TIMEOUT_S if execution_id.endswith(REFUSALS_SUFFIX) else PEER_TIMEOUT_S
        found += map(_decode_read_result, await self._call_other_voters(READ, _encode(request), timeout_s))
        return GatheredStepLogs(
            merge_lines([each.lines for each in found]),
            [each.coverage for each in found],
            any(each.is_reclassified for each in found),
            len(found) > len(self._voters()) // 2,
        )

    async def _on_page(self, caller: str, payload: bytes) -> bytes:
        store = self._open_store()
        try:
            return _encode(await self._in_thread(partial(store.page, _decode_row(payload), BATCH_BYTES_MAX)))
        except sqlite3.Error as error:
            raise Unavailable(f"the step logs of node {self._node_id} cannot be read: {error}") from error

    install_logs = staticmethod(install_logs)
    record_missing_logs = staticmethod(record_missing_logs)

    async def backup_frames(self) -> AsyncIterator[tuple[str, list[Any]]]:
        """Yield the step logs of all voters that respond as (table, rows). Raises Unavailable without a majority.

        The leader alone may lack the lines from a time when it was down. Several voters can supply the same line.
        A page without new lines is yielded as an empty frame, so that the stream does not fall silent.
        """
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._sent.wait(), DRAIN_S)
        store, voters = self._store, self._voters()
        assert store is not None, "only the leader writes backups"
        coverage: list[StepLogCoverage] = []
        for voter in [self._node_id, *sorted(voters - {self._node_id})]:
            try:
                page = first = await self._page_of(voter, 0)
                while page.lines:
                    lines = page.lines
                    if voter != self._node_id:
                        lines = await self._in_thread(partial(store.missing_lines, lines))
                    yield LINES, lines
                    if page.row >= first.last_row:  # Steps that go on printing must not prolong the backup.
                        break
                    page = await self._page_of(voter, page.row)
                coverage.append(page.coverage)
            except ThaiyyalError:
                if voter == self._node_id:
                    raise
        if len(coverage) <= len(voters) // 2:
            raise Unavailable("most voters did not send their step logs; run the backup again")
        after = ""
        while ids := await self._in_thread(partial(store.reclassified, after, _IDS_PER_FRAME)):
            yield RECLASSIFIED, ids
            after = ids[-1]
        yield COVERAGE, [combine_coverage(coverage)]

    async def _page_of(self, voter: str, after: int) -> StepLogPage:
        if voter == self._node_id:
            return _decode_page(await self._on_page(voter, _encode(after)))
        return _decode_page(await self._calls.call(voter, PAGE, _encode(after), timeout_s=CALL_TIMEOUT_S))

    async def rendered_lines(self, execution_id: str, count_max: int) -> list[dict[str, Any]]:
        """Return the last `count_max` lines as JSON objects. See `StepLogSource`."""
        return [render(LogLineView.of(line)) for line in (await self.read(execution_id))[-count_max:]]

    async def emitted(self, execution_id: str) -> list[StepLine]:
        """Return every stored value that an execution has emitted. See `StepLogSource`."""
        return [line for line in await self.read(execution_id + STREAM_SUFFIX) if line.stream == EMIT]

    async def refusals(self, execution_id: str) -> list[StepRefusal]:
        """Return an execution's access denials, after waiting briefly for this node's own. See `StepRefusalSource`."""
        if self._has_refusals:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(SETTLE_S):
                    await self._sent.wait()
        found = []
        for line in await self.read(execution_id + REFUSALS_SUFFIX):
            line_fields = {"step": line.step, "attempt": line.attempt, "time": line.time, "text": line.text}
            with contextlib.suppress(msgspec.ValidationError):  # Skips the truncation notice.
                found.append(msgspec.convert(line.fields | line_fields, StepRefusal))
        return found

    async def follow(self, execution_id: str, ended: asyncio.Future[Any]) -> AsyncIterator[list[StepLine]]:
        """Yield new lines, each once, until `ended` is done and the last lines have arrived.

        An empty list is yielded periodically while there are no new lines.
        """
        seen: set[tuple[str, int]] = set()
        after = 0
        is_last = False
        lines = await self.read(execution_id)
        while True:
            fresh = [line for line in lines if (line.node, line.number) not in seen]
            seen.update([(line.node, line.number) for line in fresh])
            yield fresh
            if is_last:
                return
            await asyncio.wait([ended], timeout=FOLLOW_INTERVAL_S)
            if ended.done():
                await asyncio.sleep(SETTLE_S)
                is_last = True
            if is_last or not self._receives_lines():
                lines = await self.read(execution_id)
            else:
                found = await self._read_local(StepLogReadRequest(execution_id, after))
                lines, after = merge_lines([found.lines]), found.row


def merge_lines(copies: Sequence[Sequence[StepLine]]) -> list[StepLine]:
    """Merge the lines from several stores, sorted and without duplicates."""
    lines = {(line.node, line.number): line for copy in copies for line in copy}
    return sorted(lines.values(), key=lambda line: line.order)


def _size(lines: Iterable[StepLine]) -> int:
    return sum([len(line.text) + LINE_BYTES for line in lines])
