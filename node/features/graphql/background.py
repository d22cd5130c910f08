"""Manages the GraphQL resolver process, which starts on the first request and stops after an idle period.

A node without GraphQL traffic has no such process, and a crash of the process does not otherwise affect the node.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any, Final, Self

import msgspec

from node.cluster.background import BackgroundService, NodeContext
from node.coordinator.coordinator import Coordinator
from node.errors import Unavailable
from node.features.graphql.resolver import limits
from node.features.graphql.resolver.messages import (
    CancelGraphqlJob,
    FromProcess,
    GraphqlJob,
    JobDone,
    LoadOpenApi,
    OperationBatch,
    OperationReplies,
    OperationReply,
    ResolverReady,
    SubscriptionSpec,
    ToProcess,
)
from node.supervision.framing import encode_frame
from node.supervision.helper_process import HelperProcess
from node.supervision.job_limit import JobLimit

log = logging.getLogger(__name__)

jobs_max: Final = 256
"""The maximum number of concurrent requests. More are rejected. Subscription messages have their own limit."""
jobs_of_caller_max: Final = 64
UNRESPONSIVE_S_MAX: Final = limits.query_s_max + 5.0
"""The process stops a job itself after `query_s_max`. If it has not responded by this time, it is killed."""
START_S_MAX: Final = 60.0
IDLE_S: Final = 600.0
_MESSAGE_BYTES_MAX: Final = 2 * limits.answer_bytes_max
_PAUSE_S: Final = 1.0  # after a failed start
_LOST: Final = "the GraphQL process exited; a new one is started for the next request"

_decode: Final = msgspec.msgpack.Decoder(FromProcess).decode

OperationHandler = Callable[[OperationBatch], Awaitable[list[OperationReply]]]


class GraphqlJobLimit(JobLimit):
    """Counts the requests of one partition. Those that wait for its leader then block no other partition."""

    def __init__(self) -> None:
        super().__init__(jobs_max, jobs_of_caller_max, "queries", "are already running")


class GraphqlResolverService(BackgroundService):
    """Manages the resolver process and its jobs."""

    is_cluster_wide = True

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Create the service without starting the process."""
        return cls(node.cluster_id, node.coordinator)

    def __init__(self, cluster_id: str, coordinator: Coordinator | None = None) -> None:
        self.cluster_id = cluster_id
        self.counts: Counter[str] = Counter()
        self._coordinator = coordinator
        self._process: _ResolverProcess | None = None
        self._processes: dict[asyncio.Task[None], _ResolverProcess] = {}
        self._number = 0

    async def run_job(
        self, job: GraphqlJob, handle_operations: OperationHandler, openapi: Callable[[], bytes]
    ) -> JobDone | SubscriptionSpec:
        """Run a job in the resolver process, starting the process if necessary.

        `openapi` may block. Raises `Unavailable` if the process is lost, and propagates errors from
        `handle_operations`.
        """
        resolver = self._process
        if resolver is None or resolver.has_ended:
            self.counts["starts_total"] += 1
            resolver = self._process = _ResolverProcess()
            task = asyncio.create_task(resolver.run(openapi), name="graphql.process")
            self._processes[task] = resolver
            task.add_done_callback(self._processes.pop)
        self._number += 1
        self.counts["jobs_total"] += 1
        outcome = await resolver.run_job(msgspec.structs.replace(job, job=self._number), handle_operations)
        if isinstance(outcome, JobDone) and outcome.fault:
            about = {"event": "graphql.fault", "request_id": job.request_id, "trace": outcome.fault}
            log.error("a query failed with an internal error", extra=about)
        return outcome

    async def run(self) -> None:
        """Stop the process whenever it has been idle for `IDLE_S`."""
        loop = asyncio.get_running_loop()
        while True:
            resolver = self._process
            left_s = (
                IDLE_S if resolver is None or resolver.is_busy else resolver.used_at + IDLE_S - loop.time()
            )
            if resolver is not None and left_s <= 0:
                self._process = None
                resolver.end()
            else:
                await asyncio.sleep(left_s)

    async def close(self) -> None:
        """Stop the process, and wait for it to exit."""
        for resolver in self._processes.values():
            resolver.end()
        await asyncio.gather(*self._processes)

    def figures(self) -> dict[str, Any]:
        """Return the values for the metrics."""
        names = ("jobs_total", "starts_total", "subscriptions", "missed_total")
        figures = {name: self.counts[name] for name in names}
        if self._coordinator is not None:
            figures["feed_bytes"] = self._coordinator.replica.feed.bytes
        return figures


class _ResolverProcess:
    """One resolver process and the connection to it."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self.used_at = self._loop.time()
        self.has_ended = False
        self._failure_reason = _LOST
        self._is_up = asyncio.Event()  # also set when it has ended
        self._process: HelperProcess | None = None
        self._jobs: dict[int, asyncio.Future[FromProcess | None] | None] = {}

    @property
    def is_busy(self) -> bool:
        return bool(self._jobs)

    def end(self) -> None:
        """Kill the process, which makes `run` return without logging a warning."""
        self.has_ended = True
        if self._process is not None:
            self._process.kill()

    async def run_job(
        self, job: GraphqlJob, handle_operations: OperationHandler
    ) -> JobDone | SubscriptionSpec:
        self._jobs[job.job] = None
        message: FromProcess | None = None
        try:
            await self._is_up.wait()
            message = await self._exchange(job)
            while isinstance(message, OperationBatch):
                message = await self._exchange(OperationReplies(job.job, await handle_operations(message)))
        finally:
            del self._jobs[job.job]
            self.used_at = self._loop.time()
            if not isinstance(message, JobDone | SubscriptionSpec):
                self._write(CancelGraphqlJob(job.job))
        assert not isinstance(message, ResolverReady), "it has no number"
        return message

    async def _exchange(self, message: GraphqlJob | OperationReplies) -> FromProcess:
        """Send a message, and wait for the job's next one.

        The write buffer is bounded, because a message is buffered no longer than its job lasts, and jobs are limited.
        """
        if self._process is None or self.has_ended:
            raise Unavailable(self._failure_reason)
        response = self._jobs[message.job] = self._loop.create_future()
        self._write(message)
        watchdog = self._loop.call_later(UNRESPONSIVE_S_MAX, self._process.kill)
        try:
            found: FromProcess | None = await response
        finally:
            watchdog.cancel()
        if found is None:
            raise Unavailable(self._failure_reason)
        return found

    def _write(self, message: ToProcess) -> None:
        if self._process is not None:
            self._process.write(encode_frame(message))

    async def run(self, openapi: Callable[[], bytes]) -> None:
        """Start the process, and read its messages until it exits or `end` is called."""
        try:
            process = self._process = await HelperProcess.start(
                "node.features.graphql.resolver.process",
                variables={"MALLOC_ARENA_MAX": "1"},  # each arena reserves 64 MiB
                stdout=None,
            )
            if self.has_ended:
                return
            async with asyncio.timeout(START_S_MAX):
                self._write(LoadOpenApi(await asyncio.to_thread(openapi)))
                await process.ready()
            self._is_up.set()
            while True:
                self._deliver(_decode(await process.receive(_MESSAGE_BYTES_MAX)))
        except (OSError, EOFError, msgspec.MsgspecError) as error:
            if not self.has_ended:
                about = {"event": "graphql.process_lost", "error": type(error).__name__}
                log.warning("the GraphQL process exited", extra=about)
            if not self.has_ended and not self._is_up.is_set():
                self._failure_reason = "the GraphQL process failed to start; see the node's log"
                await asyncio.sleep(_PAUSE_S)
        finally:
            self._close()
            if self._process is not None:
                await self._process.stop()

    def _deliver(self, message: FromProcess) -> None:
        response = None if isinstance(message, ResolverReady) else self._jobs.get(message.job)
        if response is not None and not response.done():
            response.set_result(message)

    def _close(self) -> None:
        self.end()
        self._is_up.set()
        for response in self._jobs.values():
            if response is not None and not response.done():
                response.set_result(None)
