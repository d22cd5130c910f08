"""The leader's processes for jobs: started when somebody asks, ended when nobody has for a while. A job goes to the one
that has the timeline of its execution."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from asyncio.subprocess import Process
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, TypeVar

import msgspec

from node import helper_process
from node.coordinator.replay.jobs import RecordingJob, job_result_type
from node.coordinator.replay.process import limits
from node.coordinator.replay.process.data_provider import JobDataProvider, JobResources
from node.coordinator.replay.process.job_session import JobSession
from node.coordinator.replay.process.messages import JobFinished
from node.coordinator.state.feature_levels import RECORDING_LEVEL
from node.errors import NotRecorded, Overloaded, Unavailable
from node.failure import deserialize_error

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

log = logging.getLogger(__name__)

A = TypeVar("A")

_AFFINITY_WAIT_S: Final = (
    0.5  # a job waits so long for the process that has its timeline, though another is free
)
_GRACE_S: Final = 2.0  # a job that is about to be killed is waited for: "ask again" would be wrong advice
_INEXACT_MAX: Final = 1000  # executions of which it is remembered that the log has them


@dataclass(eq=False, slots=True)
class _Slot:
    """For one process after another."""

    process: Process | None = None
    cached_ids: list[str] = field(default_factory=list)
    busy: JobSession | None = None
    used_at: float = 0.0

    def has(self, id: str) -> bool:
        return id in self.cached_ids or (self.busy is not None and self.busy.job.id == id)

    def is_computing(self, id: str) -> bool:
        """That timeline; or it has just made it, and another process would take longer than the rest of this job."""
        session = self.busy
        return session is not None and (
            session.computing_id == id or session.took_s.get(id, 0.0) > limits.turn_s_max
        )


def recording_level_error() -> NotRecorded:
    """Why nothing can be shown below RECORDING_LEVEL."""
    return NotRecorded(
        f"executions are recorded from feature level {RECORDING_LEVEL} of the cluster on: upgrade all nodes first"
    )


class RecordingJobPool:
    """Owner of the processes, and of the turns at them."""

    def __init__(self, coordinator: Coordinator) -> None:
        self.resources = JobResources()
        self._c = coordinator
        self._slots = [_Slot() for _ in range(limits.computations_max)]
        self._freed = asyncio.Event()
        self._waiting = 0
        self._bulk = asyncio.Lock()
        self._bulk_waiting = 0
        self._tasks: set[asyncio.Task[JobFinished]] = set()
        self._inexact: dict[str, None] = {}
        self._totals = {"jobs_total": 0, "refused_total": 0, "seconds_total": 0.0, "inexact_total": 0}

    async def run_job(self, job: RecordingJob[A]) -> A:
        """Its answer, for `current_caller()`. Raises what the job raises, NotRecorded, Overloaded, TooLarge,
        Unavailable."""
        return (await self.compute(job))[0]

    async def compute(
        self, job: RecordingJob[A], *, until: int | None = None
    ) -> tuple[A, list[str], list[tuple[bytes, str]]]:
        """(the same, the masks that it was computed with, the rows and classes that are recorded as read). `until`: it
        looks at no later event, so the timeline of a long execution that goes on need not be the newest."""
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
        raise Overloaded("other executions are being exported; ask again in a moment", limit="turn_s_max")

    async def _compute(
        self, job: RecordingJob[A], until: int | None
    ) -> tuple[A, list[str], list[tuple[bytes, str]]]:
        found = await self._c.live_or_ended(job.id)
        if self._c.cluster_level() < RECORDING_LEVEL:
            raise recording_level_error()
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
                    free = []  # whoever asked for that one has gone
                preferred = [slot for slot in self._slots if slot.has(id)]
                is_coming = any(slot.is_computing(id) for slot in preferred)
                has_affinity = is_coming or (preferred and now() < began + _AFFINITY_WAIT_S)
                if fitting := [slot for slot in free if slot in preferred or not has_affinity]:
                    slot = max(fitting, key=lambda slot: (slot in preferred, slot.process is not None))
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
            ended = await self._run_session(slot, session)
        except BaseException:
            await _stop_process(slot)
            raise
        finally:
            self._totals["jobs_total"] += 1
            self._totals["seconds_total"] += now() - began
            slot.busy, slot.used_at = None, now()
            self._freed.set()
            self._freed = asyncio.Event()
        slot.cached_ids = ended.kept
        if ended.fault:
            about = {"event": "moments.fault", "execution_id": session.job.id, "trace": ended.fault}
            log.error("a moment could not be computed by a fault of ours", extra=about)
        return ended

    async def _run_session(self, slot: _Slot, session: JobSession) -> JobFinished:
        while True:
            is_new = slot.process is None
            slot.process = slot.process or await helper_process.start_helper(f"{__package__}.serving")
            try:
                return await session.run(slot.process)
            except (EOFError, ConnectionError):
                log.warning(
                    "a process that computes moments has ended", extra={"event": "moments.process_lost"}
                )
                await _stop_process(slot)
                if is_new:  # else it may have died while it was idle, and a job changes nothing
                    raise Unavailable(
                        "the process that computed this has ended; ask again, and see the leader's log if it stays so"
                    ) from None

    def _forget(self, work: asyncio.Task[JobFinished]) -> None:
        self._tasks.discard(work)
        if not work.cancelled():
            work.exception()  # whoever asked has it, or has gone

    def _note_inexact(self, id: str, exact_until: int) -> None:
        if id in self._inexact:
            return
        self._inexact[id] = None
        if len(self._inexact) > _INEXACT_MAX:
            del self._inexact[next(iter(self._inexact))]
        self._totals["inexact_total"] += 1
        log.warning(
            "an execution comes out otherwise than its history has it; its moments end before that event",
            extra={"event": "moments.inexact", "execution_id": id, "exact_until": exact_until},
        )

    def figures(self) -> dict[str, Any]:
        """For the metrics."""
        return {**self._totals, "processes": sum(slot.process is not None for slot in self._slots)}

    async def end_idle(self, before: float) -> None:
        """The processes that were used last before this time of the loop."""
        for slot in self._slots:
            if slot.busy is None and slot.used_at < before:
                await _stop_process(slot)

    async def close(self) -> None:
        """Ends all."""
        for work in self._tasks:
            work.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for slot in self._slots:
            await _stop_process(slot)


async def _wait_for_job(work: asyncio.Task[JobFinished], session: JobSession, deadline: float) -> JobFinished:
    """Whoever gives up leaves the work to itself. Raises Overloaded if timelines have taken the time."""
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


async def _stop_process(slot: _Slot) -> None:
    process, slot.process, slot.cached_ids = slot.process, None, []
    if process is not None:
        await helper_process.kill_helper(process)


def _busy_error() -> Overloaded:
    return Overloaded(
        f"{limits.computations_max} moments of executions are being computed; ask again in a moment",
        limit="computations_max",
    )


def _still_computing_error(id: str) -> Overloaded:
    return Overloaded(
        f"the moments of execution {id} take more than {limits.job_s_max:g} s to compute; that goes on, so ask again",
        limit="job_s_max",
    )
