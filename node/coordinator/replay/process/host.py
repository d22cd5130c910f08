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

from node import piped
from node.coordinator.replay.jobs import Job, answer_of
from node.coordinator.replay.process import limits
from node.coordinator.replay.process.conversation import Conversation
from node.coordinator.replay.process.messages import Ended
from node.coordinator.replay.process.supplies import Supplies, Surroundings
from node.coordinator.state.levels import RECORDING_LEVEL
from node.errors import NotRecorded, Overloaded, Unavailable
from node.failure import error_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

log = logging.getLogger(__name__)

A = TypeVar("A")

_LOYAL_S: Final = 0.5  # a job waits so long for the process that has its timeline, though another is free
_GRACE_S: Final = 2.0  # a job that is about to be killed is waited for: "ask again" would be wrong advice
_INEXACT_MAX: Final = 1000  # executions of which it is remembered that the log has them


@dataclass(eq=False, slots=True)
class _Seat:
    """For one process after another."""

    process: Process | None = None
    kept: list[str] = field(default_factory=list)
    busy: Conversation | None = None
    used_at: float = 0.0

    def has(self, id: str) -> bool:
        return id in self.kept or (self.busy is not None and self.busy.job.id == id)

    def is_making(self, id: str) -> bool:
        """That timeline; or it has just made it, and another process would take longer than the rest of this job."""
        talk = self.busy
        return talk is not None and (talk.computes == id or talk.took_s.get(id, 0.0) > limits.turn_s_max)


def too_early_to_record() -> NotRecorded:
    """Why nothing can be shown below RECORDING_LEVEL."""
    return NotRecorded(
        f"executions are recorded from feature level {RECORDING_LEVEL} of the cluster on: upgrade all nodes first"
    )


class Replays:
    """Owner of the processes, and of the turns at them."""

    def __init__(self, coordinator: Coordinator) -> None:
        self.surroundings = Surroundings()
        self._c = coordinator
        self._seats = [_Seat() for _ in range(limits.computations_max)]
        self._freed = asyncio.Event()
        self._waiting = 0
        self._bulk = asyncio.Lock()
        self._bulk_waiting = 0
        self._works: set[asyncio.Task[Ended]] = set()
        self._inexact: dict[str, None] = {}
        self._totals = {"jobs_total": 0, "refused_total": 0, "seconds_total": 0.0, "inexact_total": 0}

    async def ask(self, job: Job[A]) -> A:
        """Its answer, for `current_caller()`. Raises what the job raises, NotRecorded, Overloaded, TooLarge,
        Unavailable."""
        return (await self.compute(job))[0]

    async def compute(
        self, job: Job[A], *, until: int | None = None
    ) -> tuple[A, list[str], list[tuple[bytes, str]]]:
        """(the same, the masks that it was computed with, the rows and classes that are recorded as read). `until`: it
        looks at no later event, so the timeline of a long execution that goes on need not be the newest."""
        if not job.is_bulk:
            return await self._compute(job, until)
        await self._take_bulk_turn()
        try:
            return await self._compute(job, until)
        finally:
            self._bulk.release()

    async def _take_bulk_turn(self) -> None:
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

    async def _compute(self, job: Job[A], until: int | None) -> tuple[A, list[str], list[tuple[bytes, str]]]:
        found = await self._c.live_or_ended(job.id)
        if self._c.cluster_level() < RECORDING_LEVEL:
            raise too_early_to_record()
        supplies = Supplies(self._c, self.surroundings, *found)
        talk = Conversation(job, until, supplies, self._note_inexact)
        patience_ends = asyncio.get_running_loop().time() + limits.job_s_max
        try:
            seat = await self._take_seat(talk, patience_ends)
            work = asyncio.create_task(self._work(seat, talk), name="replays.job")
            self._works.add(work)
            work.add_done_callback(self._forget)
            ended = await _awaited(work, talk, patience_ends)
        except Overloaded:
            self._totals["refused_total"] += 1
            raise
        finally:
            talk.is_awaited = False
        if ended.failure is not None:
            raise error_of(ended.failure)
        answer = msgspec.msgpack.decode(ended.answer, type=answer_of(type(job)))
        return answer, ended.masked, sorted(supplies.on_record)

    async def _take_seat(self, talk: Conversation, patience_ends: float) -> _Seat:
        now, id = asyncio.get_running_loop().time, talk.job.id
        began = now()
        if self._waiting >= limits.waiting_max:
            raise _crowded()
        self._waiting += 1
        try:
            while True:
                free = [seat for seat in self._seats if seat.busy is None]
                if talk.job.is_bulk and any(seat.busy and seat.busy.job.is_bulk for seat in self._seats):
                    free = []  # whoever asked for that one has gone
                its = [seat for seat in self._seats if seat.has(id)]
                is_coming = any(seat.is_making(id) for seat in its)
                is_loyal = is_coming or (its and now() < began + _LOYAL_S)
                if fitting := [seat for seat in free if seat in its or not is_loyal]:
                    seat = max(fitting, key=lambda seat: (seat in its, seat.process is not None))
                    seat.busy = talk
                    return seat
                ends = patience_ends if is_coming else began + (_LOYAL_S if is_loyal else limits.turn_s_max)
                if now() >= ends:
                    raise _not_yet(id) if is_coming else _crowded()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout_at(ends):
                        await self._freed.wait()
        finally:
            self._waiting -= 1

    async def _work(self, seat: _Seat, talk: Conversation) -> Ended:
        now = asyncio.get_running_loop().time
        began = now()
        try:
            ended = await self._converse(seat, talk)
        except BaseException:
            await _vacate(seat)
            raise
        finally:
            self._totals["jobs_total"] += 1
            self._totals["seconds_total"] += now() - began
            seat.busy, seat.used_at = None, now()
            self._freed.set()
            self._freed = asyncio.Event()
        seat.kept = ended.kept
        if ended.fault:
            about = {"event": "moments.fault", "execution_id": talk.job.id, "trace": ended.fault}
            log.error("a moment could not be computed by a fault of ours", extra=about)
        return ended

    async def _converse(self, seat: _Seat, talk: Conversation) -> Ended:
        while True:
            is_new = seat.process is None
            seat.process = seat.process or await piped.started(f"{__package__}.serving")
            try:
                return await talk.hold(seat.process)
            except (EOFError, ConnectionError):
                log.warning(
                    "a process that computes moments has ended", extra={"event": "moments.process_lost"}
                )
                await _vacate(seat)
                if is_new:  # else it may have died while it was idle, and a job changes nothing
                    raise Unavailable(
                        "the process that computed this has ended; ask again, and see the leader's log if it stays so"
                    ) from None

    def _forget(self, work: asyncio.Task[Ended]) -> None:
        self._works.discard(work)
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
        return {**self._totals, "processes": sum(seat.process is not None for seat in self._seats)}

    async def end_idle(self, before: float) -> None:
        """The processes that were used last before this time of the loop."""
        for seat in self._seats:
            if seat.busy is None and seat.used_at < before:
                await _vacate(seat)

    async def close(self) -> None:
        """Ends all."""
        for work in self._works:
            work.cancel()
        await asyncio.gather(*self._works, return_exceptions=True)
        for seat in self._seats:
            await _vacate(seat)


async def _awaited(work: asyncio.Task[Ended], talk: Conversation, patience_ends: float) -> Ended:
    """Whoever gives up leaves the work to itself. Raises Overloaded if timelines have taken the time."""
    now = asyncio.get_running_loop().time
    patience_ends = min(now(), patience_ends - limits.job_s_max + limits.turn_s_max) + limits.job_s_max
    await asyncio.wait([work], timeout=patience_ends - now())
    if not work.done() and not talk.computes:
        await asyncio.wait([work], timeout=_GRACE_S)
    if not work.done():
        raise _not_yet(talk.job.id)
    if work.cancelled():
        raise Unavailable("the node is stopping")
    return work.result()


async def _vacate(seat: _Seat) -> None:
    process, seat.process, seat.kept = seat.process, None, []
    if process is not None:
        await piped.end(process)


def _crowded() -> Overloaded:
    return Overloaded(
        f"{limits.computations_max} moments of executions are being computed; ask again in a moment",
        limit="computations_max",
    )


def _not_yet(id: str) -> Overloaded:
    return Overloaded(
        f"the moments of execution {id} take more than {limits.job_s_max:g} s to compute; that goes on, so ask again",
        limit="job_s_max",
    )
