"""The pool of subprocesses (`job_process.py`) that evaluate workflows for the editor.

They are started on demand and stopped when idle, so a node that nobody edits on has none.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Final, Self

import msgspec

from node.api.call import Call
from node.api.responses.problems import ApiError
from node.cluster.background import NodeContext
from node.errors import Problem, TooLarge, Unavailable
from node.features.editor.test_runs.installed_steps import PythonStepInfo, packages_for
from node.features.editor.test_runs.messages import (
    EditorJob,
    EditorJobRejected,
    EditorJobResult,
    EncodedTestRun,
    FromProcess,
    SampleJob,
    ValuesRequest,
    message_bytes_max,
)
from node.features.editor.test_runs.queries import SourceExecutionValues
from node.features.editor.test_runs.sample_runs.cluster_run import SampleRunBuilder
from node.supervision.framing import encode_frame
from node.supervision.helper_process import HelperPool, HelperProcess, SupervisedHelper
from node.supervision.job_limit import JobLimit

log = logging.getLogger(__name__)

processes_max: Final = 2
"""Processes per node that evaluate expressions for the editor."""
jobs_max: Final = 64
"""The limit on running and queued jobs. Further ones are rejected."""
jobs_of_caller_max: Final = 32
"""The limit per caller. It is high because a form previews all its fields at once."""
answer_s_max: Final = 15.0
"""The timeout for each message from a subprocess.

The subprocess's own limits end a job much earlier, unless it is stuck in a single operation.
"""
fetched_bytes_max: Final = 64 * 1024 * 1024
"""The limit on the recorded values that one job may fetch."""
IDLE_S: Final = 300.0

_decode: Final = msgspec.msgpack.Decoder(FromProcess).decode

ValueFetcher = Callable[[ValuesRequest], Awaitable[SourceExecutionValues]]


class EditorProcessPool(SampleRunBuilder):
    """Owns the subprocesses and queues jobs for them."""

    is_cluster_wide = True

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Create an empty pool."""
        return cls()

    def __init__(self) -> None:
        self._slots = asyncio.Semaphore(processes_max)
        self._helpers = HelperPool(lambda: SupervisedHelper("node.features.editor.test_runs.job_process"))
        self._limit = JobLimit(jobs_max, jobs_of_caller_max, "expressions", "are waiting to be evaluated")
        self._tasks: set[asyncio.Task[EditorJobResult]] = set()
        self._was_used = False

    async def on_sample(self, call: Call, workflow: bytes, sample: bytes) -> tuple[bytes, bytes]:
        """Build a sample run in a subprocess. See `SampleRunBuilder`."""
        own = call.server.singleton(PythonStepInfo)
        job = SampleJob(
            workflow=workflow,
            sample=sample,
            own=own.effects(call),
            connected=own.connected(call),
            packages=await packages_for(call, workflow),
            with_code=own.with_code(call),
        )
        result = await self.run_for_call(call, job, _no_values)
        assert isinstance(result, EncodedTestRun)
        return result.definition, result.inputs

    async def run_for_call(
        self, call: Call, job: EditorJob | SampleJob, fetch: ValueFetcher
    ) -> EditorJobResult:
        """Run a job that counts against the caller's limit. Raises `ApiError` if the job is rejected."""
        result = await self.run_job(job, fetch, who=f"{call.caller.tenant} {call.caller.subject}")
        if isinstance(result, EditorJobRejected):
            problems = [Problem(path, message) for path, message in result.problems]
            raise ApiError(result.code, result.message, problems=problems)
        return result

    async def run_job(self, job: EditorJob | SampleJob, fetch: ValueFetcher, *, who: str) -> EditorJobResult:
        """Queue a job and return its result.

        Raises `Overloaded`, `Unavailable`, `TooLarge`, or any error of `fetch`.
        """
        with self._limit.admit(who):
            await self._slots.acquire()
            # While a user types, most requests are abandoned. The job still runs to its end, so that its process can be
            # reused.
            task = asyncio.create_task(self._run_in_slot(job, fetch), name="trials.compute")
            self._tasks.add(task)
            task.add_done_callback(self._release_slot)
            return await asyncio.shield(task)

    def _release_slot(self, task: asyncio.Task[EditorJobResult]) -> None:
        self._tasks.discard(task)
        self._slots.release()
        if not task.cancelled():
            task.exception()  # the caller has received it, or is gone

    async def _run_in_slot(self, job: EditorJob | SampleJob, fetch: ValueFetcher) -> EditorJobResult:
        self._was_used = True
        try:
            async with self._helpers.lease() as helper:
                return await helper.run_repeatable(lambda process: _exchange(process, job, fetch), _log_loss)
        except EOFError:
            text = (
                "the process that was evaluating this exited; try again, and check the node's log if the "
                "problem persists"
            )
            raise Unavailable(text) from None

    async def run(self) -> None:
        """Periodically stop the subprocesses if the pool has been unused."""
        while True:
            self._was_used = False
            await asyncio.sleep(IDLE_S)
            if not self._was_used:
                await self._helpers.stop_idle(asyncio.get_running_loop().time())

    async def close(self) -> None:
        """Cancel all jobs and stop all subprocesses."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._helpers.close()


async def _no_values(request: ValuesRequest) -> SourceExecutionValues:
    raise AssertionError("a sample takes no values of executions")


def _log_loss() -> None:
    log.warning("the editor's evaluation process exited", extra={"event": "trials.process_lost"})


async def _exchange(
    process: HelperProcess, job: EditorJob | SampleJob, fetch: ValueFetcher
) -> EditorJobResult:
    data, fetched = encode_frame(job), 0
    while True:
        try:
            async with asyncio.timeout(answer_s_max):
                await process.send(data)
                message = _decode(await process.receive(message_bytes_max, what="the test run"))
        except TimeoutError:
            raise TooLarge(f"this could not be computed within {answer_s_max:g} s (answer_s_max)") from None
        if not isinstance(message, ValuesRequest):
            result: EditorJobResult = message
            return result
        data = encode_frame(await fetch(message))
        fetched += len(data)
        if fetched > fetched_bytes_max:
            raise TooLarge(
                f"this needs more than {fetched_bytes_max} bytes of execution data (fetched_bytes_max)"
            )
