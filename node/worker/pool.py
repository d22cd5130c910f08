"""The pool: which runner gets which task, and what becomes of the tasks of a runner that is lost.

    submit ──► waiting for its plan ──► for its secrets (lobby.py) ──► backlog ──► handed to a runner ──► outcome
                     ▲                     ▲                                               │
                     └── plan forgotten    └── not started: runner lost, or busy while another is idle

Rules (handing.py has which runner gets a task, stopping.py how one is ended):
- a task that needs a wall waits for a runner of its own rights instead (walls/runners.py), and never goes to another;
- a task with a size gets a runner of its own, behind a wall if need be, and ends no sooner than that (held/runners.py);
- a task with the step of a package waits for its host first, and ends no sooner than its call there (hosts/tasks.py);
- what a task is (CPU or I/O) is known from its plan: a runner answers every plan with the kinds of its segments;
- a task that certainly did not start is handed out again, silently; one that did ends as `Lost`, unless the runner
  was killed because of this very task: then its outcome is the error for which it was killed;
- a runner that there are no slots for any more (`resize`) gets nothing new, gives back what it has not started, and
  ends when the rest has ended;
- nothing that a runner sends is believed: tickets must be its own, results must decode. A runner that breaks this
  is replaced.

Everything runs on the event loop that `start` was called on; outcomes are delivered there, once per turn of the loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Callable, Mapping, Sequence
from typing import Final, Literal

import msgspec

from node import clocks
from node.errors import Overloaded
from node.worker.answers import answer
from node.worker.deliveries import Deliveries, OnResults, log_to_logger
from node.worker.dispatch import Dispatch
from node.worker.door import Door, Visit
from node.worker.frames import encode_frame
from node.worker.handing import Backlog, Handing, Links, Opens, release
from node.worker.held.holding import Holding
from node.worker.held.runners import HeldRunners
from node.worker.hints import hear
from node.worker.hosts.hosts import Hosts
from node.worker.hosts.tasks import HostedTasks
from node.worker.load import LoadMeter
from node.worker.lobby import Lobby
from node.worker.messages import (
    FromAsk,
    FromCalls,
    FromHeartbeat,
    FromLog,
    FromPlan,
    FromRequest,
    FromResults,
    FromReturned,
    FromRunner,
    FromSeen,
    FromStuck,
    LogLine,
    Lost,
    LostCode,
    SegmentKind,
    SegmentResult,
    StepError,
    Task,
    TaskFrame,
    TaskHeartbeat,
    TaskKey,
    TaskOutcome,
    ToReturn,
    ToStop,
)
from node.worker.parting import LEAVES, Parting
from node.worker.plans import FetchPlan, Plans
from node.worker.pool_stats import PoolStats
from node.worker.settings import WorkerSettings
from node.worker.stopping import Stopping, outcome_after
from node.worker.supervisor import LostRunner, Runner, Sentence, Supervisor
from node.worker.walls.runners import Walls

OnTraced = Callable[
    [Task, SegmentKind, SegmentResult | Lost, float, float, Mapping[str, Mapping[str, str | int]]], None
]
"""(task, its segment, how it ended, when it went to a runner, now, what to tell of its HTTP requests, by step), Unix
times: for tasks that are traced."""

_check_result: Final = msgspec.msgpack.Decoder(SegmentResult).decode


class WorkerPool:
    """N runner processes behind one `submit`. One owner, one event loop."""

    def __init__(
        self,
        *,
        slots: int,
        settings: WorkerSettings,
        on_results: OnResults,
        fetch_plan: FetchPlan,
        on_heartbeats: Callable[[list[TaskHeartbeat]], None] | None = None,
        on_logs: Callable[[list[LogLine]], None] | None = None,
        opens: Opens | None = None,
        links: Links | None = None,
        door: Door | None = None,
        hosts: Hosts | None = None,
        holding: Holding | None = None,
        is_unruled: Callable[[], bool] = lambda: False,
        on_traced: OnTraced | None = None,
        may_write_until: Callable[[], float] = lambda: math.inf,
    ) -> None:
        """`on_results` gets every outcome, once; `fetch_plan` turns a plan hash into the definition's canonical JSON.
        `may_write_until`: the time (clocks.elapsed) from which on the leader may have given up what may write; none
        starts then. `is_unruled`: the door has neither rules nor stores, and need not be asked about each task.

        Callbacks are called on the event loop, never from inside `submit` or `cancel`.
        """
        if slots < 1:
            raise ValueError("a pool needs at least one slot")
        self._settings = settings
        self._door = door
        self._is_unruled = is_unruled
        self._on_traced = on_traced
        self._supervisor = Supervisor(slots, settings, self)
        self._runners = self._supervisor.runners
        described = None if hosts is None else lambda pin: hosts.packages.described(pin)
        self._plans = Plans(
            settings, self._runners, fetch_plan, self._plan_is_unavailable, described, self._needs_plan
        )
        self._tasks: dict[TaskKey, Dispatch] = {}
        self._lobby = None if door is None else Lobby(door, self, self._tasks, settings.io_tasks_max)
        self._stand_ins = 0  # runners beyond the slots
        self._backlog = Backlog()
        self._has_waited = False  # something in it is from an earlier turn: the rules may have changed since
        self._handing = Handing(
            plans=self._plans,
            opens=opens,
            lobby=self._lobby,
            links=links,
            door=door,
            may_write_until=may_write_until,
            finish=self._finish,
        )
        self._stopping = Stopping(settings, self._all_runners)
        self._parting = Parting(self._tasks, self._stopping, self._stop)
        self.walls: Final = Walls(
            settings,
            door,
            self,
            slots=lambda: self._supervisor.count,
            hand_to=self._hand_to,
            again=self._sort_again,
            finish=self._finish,
        )
        self._held = HeldRunners(
            settings,
            holding or Holding(settings, slots),
            self.walls,
            self,
            shared=self._shared_runners,
            hand_to=self._hand_to,
            finish=self._finish,
            heartbeat=self.on_waiting,
        )
        self._hosted: HostedTasks | None = None
        if hosts is not None:
            hosts.wall = self.walls.wall
            hosts.on_forgotten = lambda pin: self._plans.forget_package(pin, self._all_runners())
            self._hosted = HostedTasks(
                hosts, again=self._sort_again, finish=self._finish, may_write_until=may_write_until
            )
        self._deliveries = Deliveries(on_results, on_heartbeats, on_logs or log_to_logger)
        self._is_empty = asyncio.Event()
        self._load = LoadMeter(clocks.awake(), settings.io_tasks_max)
        self._finished = self._lost = self._handed_again = self._garbage = self._outstanding_peak = 0
        self._busy_us = 0

    # ---- life

    async def start(self) -> None:
        """Start the runners and wait until all are ready. Raises WorkerStartFailed, with nothing left running."""
        await self._supervisor.start()

    async def close(self, *, drain_s: float = 0.0) -> None:
        """End all runners. Idempotent.

        With `drain_s`, tasks may finish that long; what is left ends as Lost, delivered before this returns.
        """
        if self._lobby is not None:
            self._lobby.close()
            for kept in list(self._lobby.kept):  # another node may reach the store
                self._lobby.forget(kept)
                self._finish(kept, kept.lost("pool_closed", "the worker was shut down", started=False))
        if drain_s > 0 and self._tasks:
            self._is_empty.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(drain_s):
                    await self._is_empty.wait()
        await self._plans.close()
        await self._supervisor.close()
        await self._held.close()
        await self.walls.close()
        if self._hosted is not None:
            await self._hosted.hosts.close()
        self._stopping.close()
        for dispatch in list(self._tasks.values()):
            self._finish(dispatch, dispatch.lost("pool_closed", "the worker was shut down", started=False))
        self._deliveries.deliver()

    # ---- tasks

    @property
    def credits_max(self) -> int:
        """How many tasks may usefully be with this pool at once; more are accepted, and wait in its backlog."""
        room = 0 if self._lobby is None else self._lobby.room
        return self.slots * (self._settings.cpu_tasks_max + self._settings.io_tasks_max) + room

    @property
    def slots(self) -> int:
        """How many runners there are, or are about to be."""
        return self._supervisor.count - self._stand_ins

    def resize(self, slots: int) -> None:
        """Have so many runners. Nothing that runs is ended for it."""
        if slots < 1:
            raise ValueError("a pool needs at least one slot")
        if self._supervisor.is_closing or slots == self.slots:
            return
        self._supervisor.resize(slots + self._stand_ins)
        for runner in list(self._runners):
            if runner.is_leaving:
                if runner.cpu > 1 and runner.process is not None:
                    runner.process.send(encode_frame(ToReturn()))
                self._let_go(runner)
        self._plans.ask_again()
        self._hand_out()

    def _let_go(self, runner: Runner) -> None:
        """End a runner that is leaving, unless it has something left."""
        if runner.is_walled:
            self.walls.has_less(runner)
        elif runner.is_leaving and not runner.tasks and not runner.plans_asked:
            self._supervisor.let_go(runner)

    def busy(self) -> float:
        """How many runners are busy (load.py). Those of tasks with a size are no slots, and do not count."""
        return self._load.busy(clocks.awake(), self._shared_runners())

    def wanted(self) -> float:
        """How many would be busy if there were enough of them."""
        waiting = [each for backlog in (self._backlog, *self.walls.backlogs()) for each in backlog.cpu]
        return self._load.wanted(clocks.awake(), self._shared_runners(), waiting)

    def _all_runners(self) -> list[Runner]:
        return self._shared_runners() + self._held.runners() if self._held.stays else self._shared_runners()

    def _shared_runners(self) -> list[Runner]:
        return self._runners + self.walls.runners() if self.walls.runners_started else self._runners

    @property
    def outstanding(self) -> int:
        """Tasks without an outcome."""
        return len(self._tasks)

    def submit(self, frames: Sequence[TaskFrame]) -> None:
        """Take these tasks; each gets exactly one outcome. A task that is already here is not taken again.

        Raises Overloaded, with none of them taken, when the backlog would exceed `backlog_max`.
        """
        if self._supervisor.is_closing:
            raise Overloaded("the worker is shutting down", limit="worker_closed")
        tasks, settings = self._tasks, self._settings
        beyond = len(tasks) + len(frames) - settings.backlog_max
        if beyond > 0 and beyond > self.credits_max:  # which is dear to ask for
            raise Overloaded(
                f"the worker has {len(tasks)} tasks already (limit: {settings.backlog_max} waiting)",
                limit="backlog_max",
            )
        for frame in frames:
            task = frame.task
            key = (task.execution_id, task.segment, task.path, task.attempt)
            if key in tasks:
                continue
            limit_s = task.deadline_s if task.deadline_s is not None else settings.task_wall_s_max
            dispatch = tasks[key] = Dispatch(frame, key, limit_s)
            self._enqueue(dispatch)
        self._outstanding_peak = max(self._outstanding_peak, len(tasks))
        self._hand_out()

    def cancel(
        self, execution_id: str, segment: int, path: tuple[int, ...], attempt: int, *, gently: bool = False
    ) -> None:
        """Stop this attempt: its outcome is the error `cancelled` unless it ends by itself before. Unknown: nothing.

        A step that does not end takes its runner with it, and what else runs there; not if asked `gently`.
        """
        dispatch = self._tasks.get((execution_id, segment, path, attempt))
        if dispatch is None or self._parting.has_given_up(dispatch):
            return
        if dispatch.stop is None or (dispatch.gently and not gently):
            dispatch.gently = gently
            self._stop(dispatch, "cancelled", "the execution was cancelled")

    def lose_writes(self, code: LostCode, reason: str) -> int:
        """Stop every attempt that may write, as nobody may be waiting for it any more; how many these are.

        Each ends as Lost: one that no runner had yet with `started=False`. One that ends by itself before keeps its
        result.
        """
        count = 0
        for dispatch in list(self._tasks.values()):
            if dispatch.frame.effect == "write" and dispatch.key not in self._stopping.losing:
                if self._held.has_ended(dispatch):
                    continue
                count += 1
                is_in_host = dispatch.hosted is not None and dispatch.hosted.is_running
                if dispatch.hosted is not None:
                    dispatch.hosted.stop(self._settings.stop_grace_s)
                self._stopping.losing[dispatch.key] = (
                    code,
                    reason,
                    dispatch.runner is not None or is_in_host,
                )
                if dispatch.stop is None:  # else its stop is being enforced, and has no patience any more
                    self._stop(dispatch, "cancelled", reason)
        return count

    def give_back(self, keys: Sequence[TaskKey], *, cancelled: bool = False) -> None:
        """End the tasks that have not started as Lost with `started=False`, and let the others finish.

        With `cancelled`, running steps see `ctx.cancelled`. They are not interrupted, and their own outcomes count.
        """
        self._parting.give_back(keys, cancelled=cancelled)

    def give_up(self, keys: Sequence[TaskKey]) -> None:
        """The node leaves, and others run these anew: they stop, and no other task is harmed for it."""
        self._parting.give_up(keys)

    def running(self) -> list[TaskKey]:
        """The attempts that are with this pool: what a worker reports to a new leader.

        With those whose outcomes are delivered in the next turn of the loop: a report that had them neither as running
        nor as ended would prove that they never started, and writes would be carried out again.
        """
        ended = [
            (outcome.execution_id, outcome.segment, outcome.path, outcome.attempt)
            for outcome in self._deliveries.outcomes
        ]
        return [*self._tasks, *ended]

    def stats(self) -> PoolStats:
        """A snapshot; cheap."""
        supervisor, walls, held, everyone = self._supervisor, self.walls, self._held, self._all_runners()
        processes = [runner.process for runner in self._runners]
        return PoolStats(
            slots=self.slots,
            runners_ready=sum(runner.is_ready for runner in self._runners),
            runner_pids=tuple(process.pid for process in processes if process is not None),
            backlog=len(self._backlog) + sum(map(len, walls.backlogs())) + len(held.waiting),
            waiting_for_plan=self._plans.waiting,
            running_cpu=sum(runner.cpu for runner in everyone),
            running_io=sum(runner.io for runner in everyone),
            finished=self._finished,
            lost=self._lost,
            handed_again=self._handed_again,
            runners_started=supervisor.runners_started + walls.runners_started + held.runners_started,
            runners_lost=supervisor.runners_lost + walls.runners_lost + held.runners_lost,
            garbage=self._garbage,
            outstanding_peak=self._outstanding_peak,
            start_error=supervisor.start_error,
            busy_s=self._busy_us / 1e6,
            walled=len(walls.runners()),
            held=len(held.stays),
            hosts=0 if self._hosted is None else len(self._hosted.hosts.pids()),
        )

    # ---- handing out

    def _enqueue(self, dispatch: Dispatch, *, in_front: bool = False) -> None:
        """Where a task goes that is with no runner: to its end, to its plan, or to a backlog."""
        if dispatch.stop is not None:
            self._finish(dispatch, dispatch.failed(dispatch.stop_error(dispatch.stop)))
            return
        if dispatch.goes_back:
            self._finish(dispatch, dispatch.lost("not_taken", LEAVES, started=False))
            return
        task = dispatch.frame.task
        if dispatch.profile is None:
            plan = self._plans.answered(task.plan_hash)
            if plan is None:
                self._plans.wait(dispatch)
                return
            if plan.segments is None or not 0 <= task.segment < len(plan.segments):
                message = plan.error or f"the plan has no segment {task.segment}"
                self._finish(
                    dispatch, dispatch.failed(dispatch.error("plan_invalid", message, retryable=False))
                )
                return
            dispatch.profile = plan.segments[task.segment]
            kind = dispatch.profile.kind
            if kind.python_steps or kind.http_step or kind.analytics_steps:
                dispatch.visit = Visit(dispatch.frame, dispatch.key, kind)
                dispatch.visit.on_wait = None if self._lobby is None else self._lobby.wait_has_changed
                is_hosted = kind.hosted is not None and dispatch.frame.size is None
                if is_hosted and self._hosted is not None and self._hosted.keeps(dispatch):
                    return
        if dispatch.frame.size is not None:
            if self._lobby is None or not self._lobby.keeps(dispatch):
                self._held.take(dispatch)
        elif (
            dispatch.visit is None
            or self._lobby is None
            or (not dispatch.visit.kind.secret_reads and self._is_unruled())
            or (not self._lobby.keeps(dispatch) and not self.walls.take(dispatch, in_front=in_front))
        ):
            self._backlog.add(dispatch, in_front=in_front)

    def _sort_again(self, dispatches: list[Dispatch]) -> None:
        """The rules have changed while these waited, or their host is ready."""
        for dispatch in dispatches:
            self._enqueue(dispatch)
        self._has_waited = True
        asyncio.get_running_loop().call_soon(self._hand_out)

    def on_passed(self, dispatch: Dispatch, error: StepError | None) -> None:
        """See lobby.Host."""
        if error is not None:
            self._finish(dispatch, dispatch.failed(error))
            return
        if dispatch.frame.size is not None:
            self._held.take(dispatch)
        elif not self.walls.take(dispatch):
            self._backlog.add(dispatch)
        self._hand_out()

    def on_waiting(self, heartbeat: TaskHeartbeat) -> None:
        """See lobby.Host."""
        self._deliveries.heartbeat(heartbeat)

    def on_stand_ins(self, count: int) -> None:
        """See lobby.Host. What is in the backlogs passed before the store was known to be away: it passes again."""
        for backlog in (self._backlog, *self.walls.backlogs()):
            self._sort_again(backlog.take_all())
        slots, self._stand_ins = self.slots, count
        self.resize(slots)

    def _hand_out(self) -> None:
        """Give the backlogs to the runners that have room; one system call for each runner."""
        backlog, walls = self._backlog, self.walls
        if backlog.cpu or backlog.io:
            for place, batch in backlog.spread(self._runners, self._settings).items():
                if self._has_waited and (walled := [each for each in batch if walls.are_for(each)]):
                    batch = [each for each in batch if each not in walled]
                    self._sort_again(walled)
                self._handing.hand_to(self._runners[place], batch)
            if self._stopping.timer is None:
                self._stopping.watch()
        if walls.fed:
            walls.hand_out()
        self._has_waited = bool(backlog.cpu or backlog.io)

    def _hand_to(self, runner: Runner, batch: list[Dispatch]) -> None:
        self._handing.hand_to(runner, batch)
        self._stopping.watch()

    # ---- stopping

    def _stop(self, dispatch: Dispatch, code: Literal["cancelled", "timeout"], message: str) -> None:
        if self._held.has_ended(dispatch):
            return
        dispatch.stop = stop = ToStop(dispatch.ticket, code, message)
        if dispatch.runner is not None:
            self._stopping.ask(dispatch)
            return
        hosted = dispatch.hosted
        if hosted is not None and hosted.is_running:  # its outcome waits for the end of its call
            return
        is_kept = (hosted is not None and hosted.is_waiting) or (
            self._lobby is not None and self._lobby.forget(dispatch)
        )
        if not is_kept and not self._plans.forget(dispatch) and not self._held.forget(dispatch):
            assert dispatch.backlog is not None
            dispatch.backlog.remove(dispatch)
        self._finish(dispatch, dispatch.failed(dispatch.stop_error(stop)))

    # ---- what runners say (SupervisorEvents)

    def on_ready(self, runner: Runner) -> None:
        self._plans.ask_again()
        self._hand_out()

    def on_message(self, runner: Runner, message: FromRunner) -> None:
        match message:
            case FromResults():
                self._take_results(runner, message)
            case FromCalls() if self._hosted is not None:
                self._hosted.take(runner, message)
            case FromPlan():
                runner.plans_asked.discard(message.plan_hash)
                for dispatch in self._plans.learn(message):
                    self._enqueue(dispatch)
                self._hand_out()
                self._let_go(runner)
            case FromReturned():
                self._take_back(runner, message.tickets)
            case FromHeartbeat():
                self._deliveries.take_heartbeat(runner, message)
            case FromLog():
                self._deliveries.take_log(runner, message)
            case FromRequest():
                self._take_request(runner, message)
            case FromStuck():
                self._stopping.take_stuck(runner, message.ticket)
            case FromSeen():
                seen = runner.tasks.get(message.ticket)
                hear(self._door, None if seen is None else seen.visit, message)
            case FromAsk():
                assert runner.process is not None
                asking = runner.tasks.get(message.ticket)
                answer(self._door, runner.process, None if asking is None else asking.visit, message)

    def on_garbage(self, runner: Runner, reason: str) -> None:
        self._garbage += 1
        runner.kill(Sentence("runner_died", f"it sent what is no message: {reason}"))

    def on_output(self, runner: Runner, stream: str, text: str) -> None:
        self._deliveries.take_output(runner, stream, text)

    def on_lost(self, lost: LostRunner) -> None:
        for ticket in sorted(lost.tasks, key=lambda ticket: (ticket != lost.running, ticket)):
            dispatch = lost.tasks[ticket]
            started = dispatch.has_started(lost.cpu_last_started)
            dispatch.runner = None
            dispatch.ticket = 0
            if self._supervisor.is_closing:
                outcome = dispatch.lost("pool_closed", "the worker was shut down", started=started)
            elif (found := outcome_after(lost, ticket, started=started)) is not None:
                outcome = found
            else:
                self._handed_again += 1
                self._enqueue(dispatch)
                continue
            self._finish(dispatch, outcome)
        if not self._supervisor.is_closing:
            self._plans.ask_again()
            self._hand_out()

    def _take_results(self, runner: Runner, message: FromResults) -> None:
        ran_us = 0
        for ticket, result, wall_us in message.results:
            dispatch = runner.tasks.get(ticket)
            if dispatch is None:
                self._garbage += 1
                continue
            try:
                _check_result(result)
            except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
                self.on_garbage(runner, f"a result that does not decode: {error}")
                return
            profile = dispatch.profile
            assert profile is not None
            is_io = profile.kind.is_io
            if not is_io and dispatch.frame.size is None:
                runner.is_slow = False
                ran_us += wall_us
                profile.learn_cost(wall_us)
            release(dispatch)
            self._finish(dispatch, TaskOutcome(*dispatch.key, result, is_io=is_io))
        self._busy_us += ran_us
        runner.busy.ended(ran_us / 1e6, clocks.awake())
        self._hand_out()
        if runner.is_leaving or runner.is_walled:
            self._let_go(runner)

    def _take_back(self, runner: Runner, tickets: list[int]) -> None:
        returned = [runner.tasks[ticket] for ticket in tickets if ticket in runner.tasks]
        for dispatch in reversed(returned):  # each to the front: so they keep their order
            release(dispatch)
            dispatch.times_handed -= 1
            self._handed_again += 1
            self._enqueue(dispatch, in_front=True)
        self._hand_out()
        self._let_go(runner)

    def _take_request(self, runner: Runner, message: FromRequest) -> None:
        dispatch = runner.tasks.get(message.ticket)
        if dispatch is not None:
            dispatch.requests = {message.step: message.attributes}  # a segment has one such step, its last

    def _needs_plan(self, plan_hash: bytes) -> bool:
        return self._held.needs_plan(plan_hash)

    def _plan_is_unavailable(self, waiting: list[Dispatch], why: str) -> None:
        for dispatch in waiting:
            reason = f"the definition could not be fetched: {why}"
            self._finish(dispatch, dispatch.lost("plan_unavailable", reason, started=False))

    # ---- delivery

    def _finish(self, dispatch: Dispatch, outcome: TaskOutcome) -> None:
        if dispatch.hosted is not None:
            if (ending := dispatch.hosted.ending(outcome)) is None:
                return
            outcome = ending
        if dispatch.frame.size is not None and self._held.keeps(dispatch, outcome):
            return
        del self._tasks[dispatch.key]
        self._finished += 1
        if dispatch.visit is not None:
            dispatch.visit.end()
        if self._stopping.losing:
            outcome = self._stopping.lost_write(dispatch, outcome)
        if outcome.lost is not None:
            self._lost += 1
        if self._on_traced is not None and dispatch.frame.task.trace and dispatch.profile is not None:
            now = clocks.wall()
            since = now - (clocks.awake() - dispatch.handed_at) if dispatch.handed_at else now
            ended = outcome.lost or _check_result(outcome.result or b"")
            self._on_traced(
                dispatch.frame.task, dispatch.profile.kind, ended, since, now, dispatch.requests or {}
            )
        self._deliveries.take_outcome(outcome)
        if not self._tasks:
            self._is_empty.set()
