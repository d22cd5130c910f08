"""Supervises a node's analytics processes.

A process is started on demand, monitored while it works, and stopped after it has been idle for a while. If it dies,
only its current job fails.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import secrets
import shutil
import socket
import sys
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

import msgspec

from node.errors import Overloaded, StorageFull, TooLarge, Unavailable
from node.features.analytics import limits
from node.features.analytics.process.messages import READER, JobResponse
from node.features.analytics.store.parts import WORK_FOLDER
from node.framing import HEAD_BYTES, encode_frame
from node.worker.settings import helper_process_environment

log = logging.getLogger(__name__)

IDLE_S: Final = 300.0
START_S_MAX: Final = 30.0
_POLL_S: Final = 0.1
_MESSAGE_BYTES_MAX: Final = 2 * limits.answer_bytes_max
_PAGE_BYTES: Final = os.sysconf("SC_PAGE_SIZE")
_decode: Final = msgspec.msgpack.Decoder(JobResponse).decode


class AnalyticsProcessLost(Unavailable):
    """An analytics process died during a job.

    The query may have caused the crash, so it is not tried on another voter, and clients do not retry it.
    """

    def __init__(self, message: str) -> None:
        super().__init__(message)
        self.limit = "query_process"  # This field survives serialization between nodes.


class AnalyticsProcess:
    """A child process that runs one job at a time, and is restarted when needed."""

    def __init__(
        self, kind: str, folder: Path, *, memory_bytes_max: int = limits.query_memory_bytes_max
    ) -> None:
        self._kind = kind
        self._folder = folder
        self._memory_bytes_max = memory_bytes_max
        self._process: asyncio.subprocess.Process | None = None
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self.used_at = 0.0
        self.starts = 0

    @property
    def pid(self) -> int | None:
        """The process ID, or None if no process is running."""
        return None if self._process is None or self._process.returncode is not None else self._process.pid

    async def prepare(self) -> None:
        """Start the process if it is not running. Errors are left for `run_job` to report."""
        if self.pid is None:
            with contextlib.suppress(OSError, EOFError):
                await self._start()

    async def run_job(self, job: msgspec.Struct, s_max: float) -> JobResponse:
        """Run a job and return its result. Cancelling the call kills the process.

        Raises TooLarge if a limit is exceeded, or Unavailable if the process dies.
        """
        loop = asyncio.get_running_loop()
        try:
            if self.pid is None:
                await self._start()
            assert self._streams is not None, "it was started"
            self._streams[1].write(encode_frame(job))
            result = await self._wait_for_result(self._streams[0], s_max)
        except (OSError, EOFError, RuntimeError, msgspec.MsgspecError) as error:
            await self.stop()
            about = {"event": "analytics.process_lost", "kind": self._kind, "error": type(error).__name__}
            log.warning("a process of analytics has ended", extra=about)
            raise AnalyticsProcessLost(
                "a process of analytics has ended in the midst of this; the next gets another"
            ) from error
        except BaseException:
            await asyncio.shield(self.stop())
            raise
        finally:
            self.used_at = loop.time()
        if result.fault:
            log.error(
                "analytics failed by a fault of ours",
                extra={"event": "analytics.fault", "trace": result.fault},
            )
        return result

    async def _start(self) -> None:
        await self.stop()
        ours, theirs = socket.socketpair()
        try:
            with theirs:
                self._process = await asyncio.create_subprocess_exec(
                    *(sys.executable, "-P", "-m", f"{__package__}.server", self._kind),
                    *(str(os.getpid()), str(theirs.fileno()), str(self._folder)),
                    stdin=asyncio.subprocess.DEVNULL,
                    pass_fds=[theirs.fileno()],
                    env=helper_process_environment() | {"MALLOC_ARENA_MAX": "1"},
                )
            self._streams = await asyncio.open_unix_connection(sock=ours, limit=1 << 20)
        except BaseException:
            ours.close()
            await asyncio.shield(self.stop())
            raise
        self.starts += 1
        try:
            async with asyncio.timeout(START_S_MAX):
                await _read_message(self._streams[0])
        except BaseException:
            await asyncio.shield(self.stop())
            raise

    async def _wait_for_result(self, reader: asyncio.StreamReader, s_max: float) -> JobResponse:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + s_max
        response = asyncio.create_task(_read_message(reader), name="analytics.answer")
        try:
            while not (await asyncio.wait([response], timeout=_POLL_S))[0]:
                if loop.time() > deadline:
                    text = f"the query takes more than {s_max:g} s (limit: query_s_max); {limits.NARROW_QUERY_HINT}"
                    raise TooLarge(text)
                if self.memory_bytes() > self._memory_bytes_max:
                    raise TooLarge(
                        limits.describe_exceeded_limit(
                            self._memory_bytes_max, "of memory", "query_memory_bytes_max"
                        )
                    )
            return response.result()
        finally:
            response.cancel()

    def memory_bytes(self) -> int:
        """Return the resident memory of the process, excluding shared file mappings."""
        try:
            _, resident, shared, *_ = Path(f"/proc/{self.pid}/statm").read_bytes().split()
        except (OSError, ValueError):
            return 0
        return (int(resident) - int(shared)) * _PAGE_BYTES

    async def stop(self) -> None:
        """Kill the process, even if it is running a job."""
        process, streams, self._process, self._streams = self._process, self._streams, None, None
        if streams is not None:
            streams[1].transport.abort()
        if process is not None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()


async def _read_message(reader: asyncio.StreamReader) -> JobResponse:
    size = int.from_bytes(await reader.readexactly(HEAD_BYTES), "big")
    if size > _MESSAGE_BYTES_MAX:
        raise EOFError
    return _decode(await reader.readexactly(size))


class ReaderPool:
    """Manages the reader processes, and limits concurrent queries per tenant and in total."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._idle: list[AnalyticsProcess] = []
        self._busy: set[AnalyticsProcess] = set()
        self._global_slots = asyncio.Semaphore(limits.queries_max)
        self._internal_slot = asyncio.Lock()
        self._tenant_slots: dict[str | None, asyncio.Semaphore] = {}
        self._request_counts: Counter[str | None] = Counter()

    @property
    def busy(self) -> int:
        """The number of running queries."""
        return len(self._busy)

    @property
    def pids(self) -> list[int]:
        """The IDs of all running reader processes."""
        return [child.pid for child in (*self._idle, *self._busy) if child.pid is not None]

    @contextlib.asynccontextmanager
    async def acquire(self, tenant: str | None, *, is_own: bool = False) -> AsyncIterator[AnalyticsProcess]:
        """Wait for a free slot for the tenant, and yield a reader. Raises Overloaded.

        The node's own queries (`is_own`) have a separate slot.
        """
        async with self._internal_slot if is_own else self._acquire_slot(tenant):
            child = self._idle.pop() if self._idle else AnalyticsProcess(READER, self._folder)
            self._busy.add(child)
            try:
                yield child
            finally:
                self._busy.discard(child)
                # The next query must have the full memory limit available.
                if child.memory_bytes() > limits.query_memory_bytes_max // 2:
                    await asyncio.shield(child.stop())
                if child.pid is not None:
                    self._idle.append(child)

    @contextlib.asynccontextmanager
    async def _acquire_slot(self, tenant: str | None) -> AsyncIterator[None]:
        if self._request_counts[tenant] >= limits.queries_of_tenant_max + limits.queries_waiting_max:
            raise _overloaded_error(
                limits.queries_of_tenant_max, "queries of this tenant", "queries_of_tenant_max"
            )
        self._request_counts[tenant] += 1
        own = self._tenant_slots.setdefault(tenant, asyncio.Semaphore(limits.queries_of_tenant_max))
        refusal = _overloaded_error(
            limits.queries_of_tenant_max, "queries of this tenant", "queries_of_tenant_max"
        )
        try:
            async with contextlib.AsyncExitStack() as slots:
                try:
                    async with asyncio.timeout(limits.turn_s_max):
                        await slots.enter_async_context(own)
                        refusal = _overloaded_error(limits.queries_max, "queries", "queries_max")
                        await slots.enter_async_context(self._global_slots)
                except TimeoutError:
                    raise refusal from None
                yield
        finally:
            self._request_counts[tenant] -= 1
            if not self._request_counts[tenant]:
                del self._request_counts[tenant], self._tenant_slots[tenant]

    async def stop_idle(self, before: float) -> None:
        """Stop the readers that were last used before the given event loop time."""
        for child in [child for child in self._idle if child.used_at < before]:
            if child in self._idle:
                self._idle.remove(child)
                await child.stop()

    async def close(self) -> None:
        """Stop all readers."""
        for child in (*self._idle, *self._busy):
            await child.stop()


def _overloaded_error(count_max: int, what: str, limit: str) -> Overloaded:
    return Overloaded(
        f"{count_max} {what} are under way at this node (limit: {limit}); ask again in a moment", limit=limit
    )


@contextlib.asynccontextmanager
async def work_folder(folder: Path) -> AsyncIterator[Path]:
    """Create a temporary working folder, and yield its path relative to `folder`. Raises StorageFull."""
    work = WORK_FOLDER / secrets.token_hex(8)
    try:
        folder.mkdir(mode=0o700, exist_ok=True)  # noqa: ASYNC240 - microseconds
        (folder / work).mkdir(mode=0o700, parents=True)
    except OSError as error:
        raise StorageFull(f"analytics cannot make a folder to work in: {error.strerror}") from error
    try:
        yield work
    finally:
        try:
            (folder / work).rmdir()
        except OSError:
            await asyncio.shield(asyncio.to_thread(shutil.rmtree, folder / work, ignore_errors=True))
