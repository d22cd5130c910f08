"""The tasks of a pool that have a size, and their runners.

    task ──► waits for room ──► its runner starts ──► runs ──► all its processes are gone ──► outcome

A runner serves one attempt: no memory, child or file in memory of one step is there for the next to be charged with.
The leader sends only what there is room for; what comes beyond that waits, first come first served, and so does what
finds a runner starting on each processor. While a runner has its task, that is the pool's business, as with shared
runners.
"""

from __future__ import annotations

import asyncio
import logging
import resource
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import Final

import msgspec

from node import clocks
from node.worker.child import Launch
from node.worker.dispatch import Dispatch
from node.worker.held.holding import Hold, Holding, Measured
from node.worker.held.own import Own
from node.worker.messages import FromRunner, SegmentResult, TaskHeartbeat, TaskOutcome
from node.worker.settings import WorkerSettings
from node.worker.supervisor import LostRunner, Runner, SupervisorEvents, log_loss
from node.worker.walls.cells import Cell
from node.worker.walls.runners import Walls
from node.worker.walls.walled import Walled
from workflow.messages import Size, Usage
from workflow.resources import fits, memory_text, size_text

log = logging.getLogger("thaiyyal.worker")

LOOK_S: Final = 0.25
_LEFT_S: Final = 0.02  # between two looks at processes that were killed
_OF_A_PACKAGE: Final = (
    "steps of packages run in the host of their package, which they share: take `resources` out of the policy"
)


@dataclass(slots=True, eq=False)
class Stay:
    """A runner that was started for a task, until its processes are gone."""

    dispatch: Dispatch
    hold: Hold
    cell: Cell | None  # by the rules at its start; None: it has no wall
    own: Own | Walled
    is_waiting: bool = True  # the task waits for it to be ready
    began_at: float = 0.0  # when it got the task
    outcome: TaskOutcome | None = None  # that waits for the end of its processes


class HeldRunners:
    """Owner of these runners, and of the tasks that wait for one."""

    def __init__(
        self,
        settings: WorkerSettings,
        holding: Holding,
        walls: Walls,
        pool: SupervisorEvents,
        *,
        shared: Callable[[], Iterable[Runner]],
        hand_to: Callable[[Runner, list[Dispatch]], None],
        finish: Callable[[Dispatch, TaskOutcome], None],
        heartbeat: Callable[[TaskHeartbeat], None],
    ) -> None:
        """`shared`: all other runners. `heartbeat`: for tasks that wait for their runner, as they cannot give one."""
        self.runners_started = self.runners_lost = 0
        self.stays: Final[dict[Dispatch, Stay]] = {}
        self.waiting: Final[dict[Dispatch, Size]] = {}  # for room or their turn, longest wait first
        self._settings = replace(settings, address_space_bytes_max=resource.RLIM_INFINITY)
        self._holding = holding
        self._walls = walls
        self._pool = pool
        self._shared = shared
        self._hand_to = hand_to
        self._finish = finish
        self._heartbeat = heartbeat
        self._stay_of: dict[Runner, Stay] = {}
        self._starts_from = 0.0  # after a start that failed: its task may be back at once
        self._is_closing = False
        self._timer: asyncio.TimerHandle | None = None
        self._one_is_gone = asyncio.Event()

    async def close(self) -> None:
        """End all runners, and wait until they are gone. Idempotent."""
        self._is_closing = True
        if self._timer is not None:
            self._timer.cancel()
        for stay in self.stays.values():
            stay.own.end()
        while self.stays:
            self._one_is_gone.clear()
            await self._one_is_gone.wait()

    def runners(self) -> list[Runner]:
        """Those that start or end too."""
        return list(self._stay_of)

    # ---- tasks

    def take(self, dispatch: Dispatch) -> None:
        """Its plan is known, and it has its secrets. It waits here, or has its outcome."""
        size, offered = dispatch.frame.size, self._holding.offer.size
        assert size is not None
        assert dispatch.profile is not None
        if dispatch.profile.kind.hosted is not None:
            self._finish(
                dispatch, dispatch.failed(dispatch.error("plan_invalid", _OF_A_PACKAGE, retryable=False))
            )
        elif not fits(size, offered):
            reason = f"the step needs {size_text(size)}, and this node offers {size_text(offered)}"
            self._finish(dispatch, dispatch.lost("not_taken", reason, started=False))
        else:
            self.waiting[dispatch] = size
            self._start_what_fits()

    def forget(self, dispatch: Dispatch) -> bool:
        """The task waits here no more; False if it did not."""
        if self.waiting.pop(dispatch, None) is not None:
            return True
        stay = self.stays.get(dispatch)
        if stay is None or not stay.is_waiting:
            return False
        stay.is_waiting = False
        return True

    def needs_plan(self, plan_hash: bytes) -> bool:
        """Is a runner yet to get it? Without it the task would need another one, and might never begin."""
        waiting = (*self.waiting, *(stay.dispatch for stay in self.stays.values() if stay.is_waiting))
        return any(each.frame.task.plan_hash == plan_hash for each in waiting)

    def has_ended(self, dispatch: Dispatch) -> bool:
        """Does only the telling of its outcome wait?"""
        stay = self.stays.get(dispatch)
        return stay is not None and stay.outcome is not None

    def keeps(self, dispatch: Dispatch, outcome: TaskOutcome) -> bool:
        """True: the task has processes. They are ended, and then `finish` gets the outcome again."""
        self.forget(dispatch)
        stay = self.stays.get(dispatch)
        if stay is not None:
            stay.outcome = outcome
            stay.own.end()
        return stay is not None

    # ---- starting

    def _start_what_fits(self) -> None:
        while self.waiting and not self._is_closing and clocks.awake() >= self._starts_from:
            dispatch, size = next(iter(self.waiting.items()))
            starting = sum(stay.is_waiting for stay in self.stays.values())
            if (
                dispatch in self.stays
                or starting >= self._holding.starts_max
                or not self._holding.has_room(size)
            ):
                break
            del self.waiting[dispatch]
            cell = self._walls.cell_for(dispatch)
            if cell is None or not self._walls.refuses(dispatch, cell):
                try:
                    self._start(dispatch, size, cell)
                except OSError as error:
                    self._finish(dispatch, self._start_failed(dispatch, str(error)))
        if self._timer is None and (self.waiting or self.stays) and not self._is_closing:
            self._timer = asyncio.get_running_loop().call_later(LOOK_S, self._look)

    def _start(self, dispatch: Dispatch, size: Size, cell: Cell | None) -> None:
        hold = self._holding.take(size)
        own: Own | Walled
        try:
            if cell is None:
                own = Own(hold.around(Launch()), settings=self._settings, events=self, on_gone=self._died)
            else:
                own = self._walls.start_apart(cell, self._settings, hold.around, self, self._died)
        except OSError:
            hold.end(0)
            self._holding.give_back(hold)
            raise
        self.stays[dispatch] = self._stay_of[own.runner] = Stay(dispatch, hold, cell, own)
        self.runners_started += 1
        self._put_slots_behind()

    def _start_failed(self, dispatch: Dispatch, why: str) -> TaskOutcome:
        reason = f"no runner starts for a step with `resources`: {why}"
        log.error("runner does not start", extra={"event": "worker.runner_start_failed", "reason": reason})
        self._starts_from = clocks.awake() + self._settings.restart_delay_s_max
        return dispatch.lost("not_taken", reason, started=False)

    def _put_slots_behind(self) -> None:
        if self._holding.groups is not None:
            self._holding.groups.put_behind(each.process.pid for each in self._shared() if each.process)

    def _look(self) -> None:
        self._timer = None
        for dispatch in self.waiting:
            self._heartbeat(TaskHeartbeat(*dispatch.key, None))
        for stay in self.stays.values():
            if stay.is_waiting:
                self._heartbeat(TaskHeartbeat(*stay.dispatch.key, None))
            if isinstance(stay.own, Walled):
                stay.own.end_if_overdue(clocks.awake())
        self._put_slots_behind()
        self._start_what_fits()

    # ---- what runners say (SupervisorEvents)

    def on_ready(self, runner: Runner) -> None:
        stay = self._stay_of[runner]
        dispatch = stay.dispatch
        if not stay.is_waiting or not runner.can_be_used:
            return
        if self._walls.cell_for(dispatch) != stay.cell:  # the rules have changed while it started
            stay.own.end()
            return
        stay.is_waiting = False
        try:
            stay.hold.tighten()
        except OSError as error:
            self._finish(dispatch, self._start_failed(dispatch, str(error)))
            return
        if isinstance(stay.own, Walled) and dispatch.visit is not None:
            stay.own.tell_folders(dispatch.visit)
        self._hand_to(runner, [dispatch])
        if runner.tasks:
            stay.began_at = clocks.awake()
            self._heartbeat(TaskHeartbeat(*dispatch.key, None))
        else:
            stay.own.end()
        self._start_what_fits()

    def on_message(self, runner: Runner, message: FromRunner) -> None:
        self._pool.on_message(runner, message)
        stay = self._stay_of[runner]
        if not runner.tasks and not stay.is_waiting:  # given back too: it comes again, for another runner
            stay.own.end()

    def on_garbage(self, runner: Runner, reason: str) -> None:
        self._pool.on_garbage(runner, reason)

    def on_output(self, runner: Runner, stream: str, text: str) -> None:
        self._pool.on_output(runner, stream, text)

    def on_lost(self, lost: LostRunner) -> None:
        self._pool.on_lost(lost)

    # ---- the end

    def _died(self, own: Own | Walled, lost: LostRunner, failure: str) -> None:
        stay = self._stay_of[own.runner]
        self.on_lost(lost)  # its task is with no runner from here on
        self._bury(stay, lost, failure)

    def _bury(self, stay: Stay, lost: LostRunner, failure: str) -> None:
        measured = stay.hold.end(lost.pid)
        if measured is None:
            asyncio.get_running_loop().call_later(_LEFT_S, self._bury, stay, lost, failure)
            return
        dispatch, outcome = stay.dispatch, stay.outcome
        del self.stays[dispatch], self._stay_of[stay.own.runner]
        self._holding.give_back(stay.hold)
        self._one_is_gone.set()
        is_here = outcome is not None or stay.is_waiting or dispatch in self.waiting
        if measured.is_exceeded and is_here and dispatch.stop is None and not _has_succeeded(outcome):
            outcome = _out_of_memory(stay)
        elif stay.is_waiting and failure and not self._is_closing:
            outcome = self._start_failed(dispatch, failure)
        elif stay.is_waiting:
            self.waiting[dispatch] = stay.hold.size
        elif stay.own.is_lost:
            self.runners_lost += 1
            log_loss(lost)
        if outcome is not None:
            self._finish(dispatch, _with(measured, stay, outcome))
        self._start_what_fits()


def _has_succeeded(outcome: TaskOutcome | None) -> bool:
    """Work that is done is not thrown away for what its children did afterwards."""
    return outcome is not None and outcome.result is not None and _result_of(outcome.result).error is None


def _out_of_memory(stay: Stay) -> TaskOutcome:
    when = "the step" if stay.began_at else "loading the node's modules for the step"
    message = (
        f"{when} took more than the {memory_text(stay.hold.size.memory)} of memory that it had asked for: "
        "raise `memory` or `memory_max` in `resources` of its policy"
    )
    return stay.dispatch.failed(stay.dispatch.error("out_of_memory", message))


def _with(measured: Measured, stay: Stay, outcome: TaskOutcome) -> TaskOutcome:
    """The outcome with what the node has measured, in place of what the runner says of itself."""
    if outcome.result is None:
        if not measured.is_victim or outcome.lost is None or outcome.lost.code != "out_of_memory":
            return outcome
        reason = "the node ran out of memory, and the kernel ended the step although it was within its size"
        return stay.dispatch.lost("out_of_memory", reason, started=outcome.lost.started)
    if not stay.began_at and not measured.is_exceeded:
        return outcome
    result = _result_of(outcome.result)
    usage = result.usage or Usage(int((clocks.awake() - stay.began_at) * 1e6) if stay.began_at else 0)
    unseen = min(usage.memory_peak_bytes, stay.hold.size.memory) if measured.is_sampled else 0
    usage = msgspec.structs.replace(
        usage,
        cpu_us=measured.cpu_us or usage.cpu_us,
        memory_peak_bytes=max(measured.peak_bytes, unseen) or usage.memory_peak_bytes,
    )
    encoded = msgspec.msgpack.encode(msgspec.structs.replace(result, usage=usage))
    return msgspec.structs.replace(outcome, result=encoded)


def _result_of(encoded: bytes) -> SegmentResult:
    return msgspec.msgpack.decode(encoded, type=SegmentResult)
