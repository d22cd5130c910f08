"""The walled runners of a pool, and the tasks that wait for them.

    task ──► the lane of its cell ──► a runner of that lane
                    └── it needs one ──► turns.py ──► a blank one, or a new one

Nothing is started until a task needs a wall; from then on some blank runners wait in reserve. A lane has up to as many
runners as the pool has slots. What becomes of a task once a runner has it is the pool's business, as with shared
runners.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from node import clocks
from node.worker.child import Launch
from node.worker.dispatch import Dispatch, SegmentProfile
from node.worker.door import Door
from node.worker.frames import encode_frame
from node.worker.handing import Backlog
from node.worker.messages import TaskOutcome, ToReturn
from node.worker.settings import WorkerSettings
from node.worker.supervisor import LostRunner, Runner, SupervisorEvents, log_loss
from node.worker.walls.cells import Cell, Ruling, Work, cell_of, ruling_of, work_of
from node.worker.walls.hatch import ports_max
from node.worker.walls.turns import Place, Wish, share
from node.worker.walls.wall import Wall
from node.worker.walls.walled import Walled

log = logging.getLogger("thaiyyal.worker")

LOOK_S: Final = 0.25
CROWDED_US: Final = 2000.0
"""So much work waits in each runner of a lane, or CROWDED_IO tasks are under way there: it could use one more."""
CROWDED_IO: Final = 16
_REMEMBERED_MAX: Final = 4096
NOT_MEASURED: Final = "the node is still starting"


@dataclass(slots=True, eq=False)
class Lane:
    """The tasks of one cell, and its runners."""

    cell: Cell
    ruling: Ruling  # by which they came here
    example: Work  # one of them
    backlog: Backlog = field(default_factory=Backlog)
    walled: list[Walled] = field(default_factory=list)
    grows_from: float = 0.0  # after a start that failed

    def staying(self) -> list[Runner]:
        """Those that take tasks, or are about to."""
        return [each.runner for each in self.walled if not each.is_ending and not each.runner.is_leaving]


class Walls:
    """Owner of the lanes and of all walled runners. Without a `door` no task needs them."""

    def __init__(
        self,
        settings: WorkerSettings,
        door: Door | None,
        pool: SupervisorEvents,
        *,
        slots: Callable[[], int],
        hand_to: Callable[[Runner, list[Dispatch]], None],
        again: Callable[[list[Dispatch]], None],
        finish: Callable[[Dispatch, TaskOutcome], None],
    ) -> None:
        """`again`: takes tasks that must be sorted anew."""
        self.why_not = NOT_MEASURED
        """There are none on this node; "": there are."""
        self.runners_started = self.runners_lost = 0
        self._settings = settings
        self._door = door
        self._pool = pool
        self._slots = slots
        self._hand_to = hand_to
        self._again = again
        self._finish = finish
        self._lanes: dict[Cell, Lane] = {}
        self._lane_of: dict[tuple[str, str, SegmentProfile | None], Lane] = {}
        """Where such tasks went last. It may be out of date: the rules are looked at before a lane hands any out."""
        self.fed: dict[Lane, None] = {}  # that have runners, and tasks for them
        self._unserved: dict[Lane, None] = {}  # that have tasks and no runner, longest wait first
        self._crowded: dict[Lane, None] = {}  # that could use one more
        self._blank: list[Walled] = []
        self._needed_at = self._reserve_from = 0.0
        self._is_sharing = self._is_closing = False
        self._timer: asyncio.TimerHandle | None = None
        self._one_died = asyncio.Event()

    async def measure(self) -> None:
        """Find out `why_not`. Until then no task is taken."""
        if self._door is not None:
            self._wall = Wall(self._settings)
            self.why_not = await self._wall.measure()

    async def close(self) -> None:
        """End all runners, and wait until they are gone. Idempotent."""
        self._is_closing = True
        if self._timer is not None:
            self._timer.cancel()
        for each in self._all():
            each.end()
        while self._all():
            self._one_died.clear()
            await self._one_died.wait()

    def wall(self) -> Wall:
        """For a host. Raises OSError."""
        if self.why_not:
            raise OSError(f"it must run behind a wall, and this node has none: {self.why_not}")
        return self._wall

    def runners(self) -> list[Runner]:
        """Those that have a cell."""
        return [each.runner for lane in self._lanes.values() for each in lane.walled]

    def backlogs(self) -> list[Backlog]:
        """Of all lanes."""
        return [lane.backlog for lane in self._lanes.values()]

    # ---- tasks

    def are_for(self, dispatch: Dispatch) -> bool:
        """Must the task run behind one, by the rules as they are at this moment?"""
        return self._ruling_for(dispatch) is not None

    def cell_for(self, dispatch: Dispatch) -> Cell | None:
        """By the rules as they are at this moment; None: it needs no wall."""
        ruling = self._ruling_for(dispatch)
        return None if ruling is None or dispatch.visit is None else cell_of(ruling, work_of(dispatch.visit))

    def refuses(self, dispatch: Dispatch, cell: Cell) -> bool:
        """True: there can be no such wall here, and the task has its outcome."""
        ports = len(cell.rights.ports)
        if self.why_not:
            self._give_back(
                dispatch, f"the step must run behind a wall, and this node has none: {self.why_not}"
            )
        elif ports > ports_max:
            text = f"the rules name {ports} ports for the step (limit: ports_max={ports_max})"
            self._finish(dispatch, dispatch.failed(dispatch.error("limit_exceeded", text, retryable=False)))
        return bool(self.why_not) or ports > ports_max

    def start_apart(
        self,
        cell: Cell,
        settings: WorkerSettings,
        keep: Callable[[Launch], Launch],
        events: SupervisorEvents,
        on_gone: Callable[[Walled, LostRunner, str], None],
    ) -> Walled:
        """A runner that belongs to the caller, and takes no place here. Raises OSError."""
        assert self._door is not None
        return Walled(
            self._wall,
            cell,
            settings=settings,
            door=self._door,
            events=events,
            on_change=lambda: None,
            on_gone=on_gone,
            keep=keep,
        )

    def take(self, dispatch: Dispatch, *, in_front: bool = False) -> bool:
        """False: it needs no wall. Else it waits here, or has its outcome."""
        frame = dispatch.frame
        if not self._lanes and (self._door is None or self._door.judge(frame.tenant) is None):
            return False
        kind = frame.tenant, frame.workflow, dispatch.profile
        lane = self._lane_of.get(kind)
        if lane is None:
            ruling = self._ruling_for(dispatch)
            if ruling is None:
                return False
            lane = self._lane_for(dispatch, ruling)
            if lane is None:
                return True
            if len(self._lane_of) >= _REMEMBERED_MAX:
                self._lane_of.clear()
            self._lane_of[kind] = lane
        lane.backlog.add(dispatch, in_front=in_front)
        if lane not in self._unserved:
            self.fed[lane] = None
        return True

    def hand_out(self) -> None:
        """Give what waits to the runners that have room, and see to more of them."""
        for lane in list(self.fed):
            if not self._is_current(lane):
                continue
            runners = [each.runner for each in lane.walled]
            for place, batch in lane.backlog.spread(runners, self._settings).items():
                for dispatch in batch if lane.cell.rights.folders else ():
                    assert dispatch.visit is not None
                    lane.walled[place].tell_folders(dispatch.visit)
                self._hand_to(runners[place], batch)
            self._note_needs(lane)

    def has_less(self, runner: Runner) -> None:
        """Tasks of this one have ended or come back."""
        if not runner.tasks and (runner.is_leaving or self._unserved):
            self._share_soon()

    def _lane_for(self, dispatch: Dispatch, ruling: Ruling) -> Lane | None:
        """None: the task has its outcome."""
        assert dispatch.visit is not None
        work = work_of(dispatch.visit)
        cell = cell_of(ruling, work)
        if self.refuses(dispatch, cell):
            return None
        lane = self._lanes.get(cell)
        if lane is None:
            lane = self._lanes[cell] = Lane(cell, ruling, work)
            self._look_later()
        self._is_current(lane)  # all that waits in a lane is there by the same rules
        return lane

    def _ruling_for(self, dispatch: Dispatch) -> Ruling | None:
        visit = dispatch.visit
        if visit is None or self._door is None or len(visit.kind.python_steps) <= bool(visit.kind.hosted):
            return None  # the step of a package is behind the wall of its host
        return ruling_of(self._door, visit.tenant)

    def _is_current(self, lane: Lane) -> bool:
        """Else its tasks are sorted anew, and the runners of rights that are no more end with what they have begun."""
        assert self._door is not None
        ruling = ruling_of(self._door, lane.cell.rights.tenant)
        if ruling == lane.ruling:
            return True
        self._lane_of.clear()
        if ruling is not None:
            lane.ruling = ruling
        if ruling is None or cell_of(ruling, lane.example) != lane.cell:
            for each in lane.walled:
                each.is_outdated = True
                self._tell_to_leave(each)
            self._share_soon()
        if lane.backlog:
            self._again(lane.backlog.take_all())
        return False

    def _give_back(self, dispatch: Dispatch, reason: str) -> None:
        self._finish(dispatch, dispatch.lost("not_taken", reason, started=False))

    def _note_needs(self, lane: Lane) -> None:
        if not lane.backlog and len(lane.walled) >= self._slots():
            self.fed.pop(lane, None)
            return
        staying = lane.staying()
        if not lane.backlog or not staying:
            self.fed.pop(lane, None)
        if not staying:
            if lane.backlog:
                self._unserved[lane] = None
                self._share_soon()
        elif lane not in self._crowded and self._is_crowded(lane, staying):
            self._crowded[lane] = None
            self._share_soon()

    def _is_crowded(self, lane: Lane, staying: list[Runner]) -> bool:
        if not 0 < len(staying) < self._slots() or clocks.awake() < lane.grows_from:
            return False
        starting = sum(not runner.is_ready for runner in staying)
        if starting:
            return len(lane.backlog.cpu) > starting
        return bool(lane.backlog) or all(
            (runner.cpu > 1 and runner.cpu_cost_us > CROWDED_US) or runner.io >= CROWDED_IO
            for runner in staying
        )

    # ---- places

    def _all(self) -> list[Walled]:
        return [*self._blank, *(each for lane in self._lanes.values() for each in lane.walled)]

    def _look_later(self) -> None:
        if self._timer is None and not self._is_closing:
            self._timer = asyncio.get_running_loop().call_later(LOOK_S, self._look)

    def _look(self) -> None:
        """As long as there is a lane or a runner."""
        self._timer = None
        now, settings = clocks.awake(), self._settings
        for lane in list(self._lanes.values()):
            self._needed_at = now
            self._is_current(lane)
            for each in lane.walled:
                each.end_if_overdue(now)
                if (
                    each.runner.is_ready
                    and not each.runner.tasks
                    and now - each.used_at > settings.walled_idle_s
                ):
                    each.end()
                if each.runner in lane.staying()[self._slots() :]:
                    each.is_outdated = True  # the pool has fewer slots than it had
                    self._tell_to_leave(each)
            self._note_needs(lane)
            if not lane.walled and not lane.backlog:
                del self._lanes[lane.cell]
                self._lane_of.clear()
        if now - self._needed_at > settings.walled_reserve_s:
            for each in self._blank:
                each.end()
        self._share()
        if self._lanes or self._blank:
            self._look_later()

    def _share_soon(self) -> None:
        if not self._is_sharing:
            self._is_sharing = True
            asyncio.get_running_loop().call_soon(self._share)

    def _share(self) -> None:
        self._is_sharing = False
        if self._is_closing:
            return
        self._unserved = {lane: None for lane in self._unserved if lane.backlog}
        self._crowded = {lane: None for lane in self._crowded if self._is_crowded(lane, lane.staying())}
        placed = [(lane, each) for lane in self._lanes.values() for each in lane.walled]
        for _, each in placed:
            if each.runner.is_leaving and not each.runner.tasks and not each.is_ending:
                each.end()
        slots = self._slots()
        moves = share(
            [_place_of(lane, each) for lane, each in placed],
            first=[Wish(lane, lane.cell.rights.tenant) for lane in self._unserved],
            further=[Wish(lane, lane.cell.rights.tenant) for lane in self._crowded],
            places_max=self._settings.walled_runners_max or max(16, 4 * slots),
            now=clocks.awake(),
        )
        for number in moves.end:
            placed[number][1].end()
        for number in moves.leave:
            self._tell_to_leave(placed[number][1])
        for lane, each in (placed[number] for number in moves.stay):
            each.runner.is_leaving = False
            self._serve(lane)
            self._pool.on_ready(each.runner)
        for wishing in moves.start:
            assert isinstance(wishing, Lane)
            self._start_for(wishing)
        self._fill_reserve()

    def _serve(self, lane: Lane) -> None:
        """It has a runner, or will have."""
        self._unserved.pop(lane, None)
        self.fed[lane] = None

    def _tell_to_leave(self, each: Walled) -> None:
        runner = each.runner
        if not runner.is_leaving:
            runner.is_leaving, each.told_at = True, clocks.awake()
            if runner.cpu > 1 and runner.process is not None:
                runner.process.send(encode_frame(ToReturn()))

    def _starting(self) -> int:
        return sum(not each.is_loaded for each in self._all())

    def _start_for(self, lane: Lane) -> None:
        blank = [] if lane.cell.rights.folders else [each for each in self._blank if not each.is_ending]
        if blank:
            each = max(blank, key=lambda each: each.is_loaded)
            self._blank.remove(each)
            each.give(lane.cell)
        elif self._starting() > self._slots():
            return  # more at once would only make each of them late
        else:
            try:
                each = self._start(lane.cell)
            except OSError as error:
                self._start_failed(lane, str(error))
                return
        lane.walled.append(each)
        self._serve(lane)

    def _fill_reserve(self) -> None:
        """One at a time, and not while a task waits for a start."""
        if len(self._blank) >= self._settings.walled_reserve or clocks.awake() < self._reserve_from:
            return
        if not self._starting() and any(runner.is_ready for runner in self.runners()):
            try:
                self._blank.append(self._start(None))
            except OSError as error:
                self._start_failed(None, str(error))

    def _start(self, cell: Cell | None) -> Walled:
        assert self._door is not None
        each = Walled(
            self._wall,
            cell,
            settings=self._settings,
            door=self._door,
            events=self._pool,
            on_change=self._share_soon,
            on_gone=self._gone,
        )
        self.runners_started += 1
        return each

    def _gone(self, each: Walled, lost: LostRunner, failure: str) -> None:
        lane = None if each.cell is None else self._lanes[each.cell]
        (self._blank if lane is None else lane.walled).remove(each)
        self._one_died.set()
        if failure:
            self._start_failed(lane, failure)
        elif each.is_lost:
            self.runners_lost += 1
            log_loss(lost)
        self._pool.on_lost(lost)
        self._share_soon()

    def _start_failed(self, lane: Lane | None, why: str) -> None:
        reason = f"no runner starts behind a wall: {why}"
        log.error("runner does not start", extra={"event": "worker.runner_start_failed", "reason": reason})
        self._reserve_from = clocks.awake() + self._settings.restart_delay_s_max
        if lane is not None:
            lane.grows_from = self._reserve_from
            for dispatch in lane.backlog.take_all() if not lane.staying() else ():
                self._give_back(dispatch, reason)


def _place_of(lane: Lane, each: Walled) -> Place:
    runner, tenant = each.runner, lane.cell.rights.tenant
    if each.is_ending:
        return Place(lane, tenant, "ending", 0.0)
    if each.is_outdated or not runner.is_ready:
        return Place(lane, tenant, "kept", 0.0)
    if runner.is_leaving:
        return Place(lane, tenant, "leaving", each.told_at)
    return (
        Place(lane, tenant, "busy", each.fitted_at)
        if runner.tasks
        else Place(lane, tenant, "idle", each.used_at)
    )
