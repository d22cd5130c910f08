"""The leader's pool of job processes, which start on demand and stop when idle.

A job is routed to the process that has cached the timeline of its execution.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

import msgspec
from cachetools import FIFOCache

from node.errors import Overloaded, Unavailable
from node.errors.serialization import deserialize_error
from node.features.debugging.recordings.jobs import RecordingJob, job_result_type
from node.features.debugging.recordings.process import limits
from node.features.debugging.recordings.process.data_provider import JobDataProvider, JobResources
from node.features.debugging.recordings.process.job_session import JobSession
from node.features.debugging.recordings.process.messages import JobFinished
from node.supervision.helper_process import SupervisedHelper

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

log = logging.getLogger(__name__)


# How long a job waits for the process that has its timeline, even if another is free.
_AFFINITY_WAIT_S: Final = 0.5
# Extra wait for a job that is about to be killed, since telling the caller to retry would be wrong.
_GRACE_S: Final = 2.0
_INEXACT_MAX: Final = 1000  # divergent executions remembered as already logged


@dataclass(eq=False, slots=True)
class _Slot:
    """A pool slot, which holds one process at a time."""

    helper: SupervisedHelper = field(default_factory=lambda: SupervisedHelper(f"{__package__}.serving"))
    cached_ids: list[str] = field(default_factory=list)
    busy: JobSession | None = None

    def has(self, id: str) -> bool:
        return id in self.cached_ids or (self.busy is not None and self.busy.job.id == id)

    def is_computing(self, id: str) -> bool:
        """Return whether the process is computing this timeline, or has just finished a slow one.

        In the second case, waiting for the rest of its job is faster than using another process.
        """
        session = self.busy
        return session is not None and (
            session.computing_id == id or session.took_s.get(id, 0.0) > limits.turn_s_max
        )


class RecordingJobPool:
    """Owns the job processes and queues jobs for them."""

    def __init__(self, coordinator: Coordinator) -> None:
        self.resources = JobResources()
        self._c = coordinator
        self._slots = [_Slot() for _ in range(limits.computations_max)]
        self._freed = asyncio.Event()
        self._waiting = 0
        self._bulk = asyncio.Lock()
        self._bulk_waiting = 0
        self._tasks: set[asyncio.Task[JobFinished]] = set()
        self._inexact: FIFOCache[str, None] = FIFOCache(_INEXACT_MAX)
        self._totals = {"jobs_total": 0, "refused_total": 0, "seconds_total": 0.0, "inexact_total": 0}
        coordinator.close_callbacks.append(self.close)

    async def run_job[A](self, job: RecordingJob[A]) -> A:
        """Run a job on behalf of `current_caller()` and return its result.

        Raises the job's own errors, `NotRecorded`, `Overloaded`, `TooLarge` or `Unavailable`.
        """
        return (await self.compute(job))[0]

    async def compute[A](
        self, job: RecordingJob[A], *, until: int | None = None
    ) -> tuple[A, list[str], list[tuple[bytes, str]]]:
        """Run a job. Return its result, the masks applied, and the (row, data class) pairs recorded as read.

        `until` promises that the job reads no later event, so a stale timeline of a long-running execution can be used.
        """
        if not job.is_bulk:
            return await self._compute(job, until)
        await self._acquire_bulk_lock()
        try:
            return await self._compute(job, until)
        finally:
            self._bulk.release()

    async def _acquire_bulk_lock(self) -> None:
        self._bulk_waiting += 1
        try:
            if self._bulk_waiting <= limits.waiting_max:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(limits.turn_s_max):
                        await self._bulk.acquire()
                        return
        finally:
            self._bulk_waiting -= 1
        self._totals["refused_total"] += 1
        raise Overloaded("other executions are being exported; try again in a moment", limit="turn_s_max")

    async def _compute[A](
        self, job: RecordingJob[A], until: int | None
    ) -> tuple[A, list[str], list[tuple[bytes, str]]]:
        found = await self._c.executions.live_or_ended(job.id)
        provider = JobDataProvider(self._c, self.resources, *found)
        session = JobSession(job, until, provider, self._note_inexact)
        deadline = asyncio.get_running_loop().time() + limits.job_s_max
        try:
            slot = await self._acquire_slot(session, deadline)
            work = asyncio.create_task(self._work(slot, session), name="replays.job")
            self._tasks.add(work)
            work.add_done_callback(self._forget)
            ended = await _wait_for_job(work, session, deadline)
        except Overloaded:
            self._totals["refused_total"] += 1
            raise
        finally:
            session.is_awaited = False
        if ended.failure is not None:
            raise deserialize_error(ended.failure)
        answer = msgspec.msgpack.decode(ended.answer, type=job_result_type(type(job)))
        return answer, ended.masked, sorted(provider.audited_reads)

    async def _acquire_slot(self, session: JobSession, deadline: float) -> _Slot:
        now, id = asyncio.get_running_loop().time, session.job.id
        began = now()
        if self._waiting >= limits.waiting_max:
            raise _busy_error()
        self._waiting += 1
        try:
            while True:
                free = [slot for slot in self._slots if slot.busy is None]
                if session.job.is_bulk and any(slot.busy and slot.busy.job.is_bulk for slot in self._slots):
                    free = []  # a bulk job is still running after its caller left
                preferred = [slot for slot in self._slots if slot.has(id)]
                is_coming = any(slot.is_computing(id) for slot in preferred)
                has_affinity = is_coming or (preferred and now() < began + _AFFINITY_WAIT_S)
                if fitting := [slot for slot in free if slot in preferred or not has_affinity]:
                    slot = max(fitting, key=lambda slot: (slot in preferred, slot.helper.pid is not None))
                    slot.busy = session
                    return slot
                ends = (
                    deadline
                    if is_coming
                    else began + (_AFFINITY_WAIT_S if has_affinity else limits.turn_s_max)
                )
                if now() >= ends:
                    raise _still_computing_error(id) if is_coming else _busy_error()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout_at(ends):
                        await self._freed.wait()
        finally:
            self._waiting -= 1

    async def _work(self, slot: _Slot, session: JobSession) -> JobFinished:
        now = asyncio.get_running_loop().time
        began = now()
        try:
            ended = await _run_session(slot, session)
        except BaseException:
            await _stop_process(slot)
            raise
        finally:
            self._totals["jobs_total"] += 1
            self._totals["seconds_total"] += now() - began
            slot.busy = None
            self._freed.set()
            self._freed = asyncio.Event()
        slot.cached_ids = ended.kept
        if ended.fault:
            about = {"event": "moments.fault", "execution_id": session.job.id, "trace": ended.fault}
            log.error("time travel failed with an internal error", extra=about)
        return ended

    def _forget(self, work: asyncio.Task[JobFinished]) -> None:
        self._tasks.discard(work)
        if not work.cancelled():
            work.exception()  # the caller has received it, or has left

    def _note_inexact(self, id: str, exact_until: int) -> None:
        if id in self._inexact:
            return
        self._inexact[id] = None
        self._totals["inexact_total"] += 1
        log.warning(
            "the replay of an execution does not match its history; time travel stops before that event",
            extra={"event": "moments.inexact", "execution_id": id, "exact_until": exact_until},
        )

    def figures(self) -> dict[str, Any]:
        """Return the counters for the metrics."""
        return {**self._totals, "processes": sum(slot.helper.pid is not None for slot in self._slots)}

    async def end_idle(self, before: float) -> None:
        """Stop the processes that were last used before the event loop time `before`."""
        for slot in self._slots:
            if slot.busy is None and slot.helper.used_at < before:
                await _stop_process(slot)

    async def close(self) -> None:
        """Cancel all jobs and stop all processes."""
        for work in self._tasks:
            work.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for slot in self._slots:
            await _stop_process(slot)


async def _wait_for_job(work: asyncio.Task[JobFinished], session: JobSession, deadline: float) -> JobFinished:
    """Wait for a job without cancelling it on timeout. Raises `Overloaded` if timelines used up the time."""
    now = asyncio.get_running_loop().time
    deadline = min(now(), deadline - limits.job_s_max + limits.turn_s_max) + limits.job_s_max
    await asyncio.wait([work], timeout=deadline - now())
    if not work.done() and not session.computing_id:
        await asyncio.wait([work], timeout=_GRACE_S)
    if not work.done():
        raise _still_computing_error(session.job.id)
    if work.cancelled():
        raise Unavailable("the node is stopping")
    return work.result()


async def _run_session(slot: _Slot, session: JobSession) -> JobFinished:
    def on_lost() -> None:
        slot.cached_ids = []
        log.warning("a time travel process exited", extra={"event": "moments.process_lost"})

    if slot.cached_ids and slot.helper.pid is None:  # The process died while it was idle.
        on_lost()
    try:
        return await slot.helper.run_repeatable(session.run, on_lost)
    except EOFError:
        raise Unavailable(
            "the process that was computing this exited; try again, and check the leader's log if the "
            "problem persists"
        ) from None


async def _stop_process(slot: _Slot) -> None:
    slot.cached_ids = []
    await slot.helper.stop()


def _busy_error() -> Overloaded:
    return Overloaded(
        f"{limits.computations_max} time travel requests are already being computed; try again in a moment",
        limit="computations_max",
    )


def _still_computing_error(id: str) -> Overloaded:
    return Overloaded(
        f"the past states of execution {id} take more than {limits.job_s_max:g} s to compute; the "
        "computation continues, so try again",
        limit="job_s_max",
    )
