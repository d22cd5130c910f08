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
from node.worker.autoscaling.load import LoadMeter
from node.worker.broker.access_broker import AccessBroker, AccessSession
from node.worker.broker.access_hints import handle_access_hint
from node.worker.broker.runner_requests import handle_runner_request
from node.worker.frames import encode_frame
from node.worker.hosts.manager import HostManager
from node.worker.hosts.tasks import HostedTasks
from node.worker.messages import (
    AttemptLoss,
    FromAccessHint,
    FromBrokerRequest,
    FromCalls,
    FromHeartbeat,
    FromHttpRequest,
    FromLog,
    FromPlan,
    FromResults,
    FromReturned,
    FromRunner,
    FromStuck,
    LogLine,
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
from node.worker.pool_stats import PoolStats
from node.worker.resource_limits.limiter import ResourceLimiter
from node.worker.resource_limits.runners import LimitedRunners
from node.worker.sandbox.runners import SandboxPool
from node.worker.scheduling.assignment import (
    SignalLinkProvider,
    TaskAssigner,
    TaskBacklog,
    TaskKeySource,
    release,
)
from node.worker.scheduling.dispatch import Dispatch
from node.worker.scheduling.handover import NODE_LEAVING_REASON, TaskHandover
from node.worker.scheduling.output_buffer import OnResults, PoolOutputBuffer, log_to_logger
from node.worker.scheduling.pending_secrets import PendingSecrets
from node.worker.scheduling.plan_cache import FetchPlan, PoolPlanCache
from node.worker.scheduling.task_stopper import TaskStopper, outcome_after_runner_loss
from node.worker.settings import WorkerSettings
from node.worker.supervision.supervisor import KillReason, LostRunner, RunnerSlot, RunnerSupervisor

OnTraced = Callable[
    [Task, SegmentKind, SegmentResult | AttemptLoss, float, float, Mapping[str, Mapping[str, str | int]]],
    None,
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
        key_source: TaskKeySource | None = None,
        links: SignalLinkProvider | None = None,
        access_broker: AccessBroker | None = None,
        hosts: HostManager | None = None,
        limiter: ResourceLimiter | None = None,
        is_unrestricted: Callable[[], bool] = lambda: False,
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
        self._access_broker = access_broker
        self._is_unrestricted = is_unrestricted
        self._on_traced = on_traced
        self._supervisor = RunnerSupervisor(slots, settings, self)
        self._runners = self._supervisor.runners
        describe_package = None if hosts is None else lambda pin: hosts.packages.described(pin)
        self._plans = PoolPlanCache(
            settings, self._runners, fetch_plan, self._plan_is_unavailable, describe_package, self._needs_plan
        )
        self._tasks: dict[TaskKey, Dispatch] = {}
        self._pending_secrets = (
            None
            if access_broker is None
            else PendingSecrets(access_broker, self, self._tasks, settings.io_tasks_max)
        )
        self._extra_runners = 0  # runners beyond the slots
        self._backlog = TaskBacklog()
        self._has_waited = False  # something in it is from an earlier turn: the rules may have changed since
        self._assigner = TaskAssigner(
            plans=self._plans,
            key_source=key_source,
            pending_secrets=self._pending_secrets,
            links=links,
            access_broker=access_broker,
            may_write_until=may_write_until,
            finish=self._finish,
        )
        self._stopper = TaskStopper(settings, self._all_runners)
        self._handover = TaskHandover(self._tasks, self._stopper, self._stop)
        self.sandboxes: Final = SandboxPool(
            settings,
            access_broker,
            self,
            slots=lambda: self._supervisor.count,
            assign=self._assign,
            again=self._requeue,
            finish=self._finish,
        )
        self._limited_runners = LimitedRunners(
            settings,
            limiter or ResourceLimiter(settings, slots),
            self.sandboxes,
            self,
            shared=self._shared_runners,
            assign=self._assign,
            finish=self._finish,
            heartbeat=self.on_waiting,
        )
        self._hosted: HostedTasks | None = None
        if hosts is not None:
            hosts.get_sandbox = self.sandboxes.builder
            hosts.on_forgotten = lambda pin: self._plans.forget_package(pin, self._all_runners())
            self._hosted = HostedTasks(
                hosts, again=self._requeue, finish=self._finish, may_write_until=may_write_until
            )
        self._output = PoolOutputBuffer(on_results, on_heartbeats, on_logs or log_to_logger)
        self._is_empty = asyncio.Event()
        self._load = LoadMeter(clocks.awake(), settings.io_tasks_max)
        self._finished = self._lost = self._reassigned = self._garbage = self._outstanding_peak = 0
        self._busy_us = 0

    # ---- life

    async def start(self) -> None:
        """Start the runners and wait until all are ready. Raises WorkerStartFailed, with nothing left running."""
        await self._supervisor.start()

    async def close(self, *, drain_s: float = 0.0) -> None:
        """End all runners. Idempotent.

        With `drain_s`, tasks may finish that long; what is left ends as Lost, delivered before this returns.
        """
        if self._pending_secrets is not None:
            self._pending_secrets.close()
            for deferred in list(self._pending_secrets.fetches):  # another node may reach the store
                self._pending_secrets.forget(deferred)
                self._finish(
                    deferred, deferred.lost("pool_closed", "the worker was shut down", started=False)
                )
        if drain_s > 0 and self._tasks:
            self._is_empty.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(drain_s):
                    await self._is_empty.wait()
        await self._plans.close()
        await self._supervisor.close()
        await self._limited_runners.close()
        await self.sandboxes.close()
        if self._hosted is not None:
            await self._hosted.hosts.close()
        self._stopper.close()
        for dispatch in list(self._tasks.values()):
            self._finish(dispatch, dispatch.lost("pool_closed", "the worker was shut down", started=False))
        self._output.deliver()

    # ---- tasks

    @property
    def credits_max(self) -> int:
        """How many tasks may usefully be with this pool at once; more are accepted, and wait in its backlog."""
        extra = 0 if self._pending_secrets is None else self._pending_secrets.extra_capacity
        return self.slots * (self._settings.cpu_tasks_max + self._settings.io_tasks_max) + extra

    @property
    def slots(self) -> int:
        """How many runners there are, or are about to be."""
        return self._supervisor.count - self._extra_runners

    def resize(self, slots: int) -> None:
        """Have so many runners. Nothing that runs is ended for it."""
        if slots < 1:
            raise ValueError("a pool needs at least one slot")
        if self._supervisor.is_closing or slots == self.slots:
            return
        self._supervisor.resize(slots + self._extra_runners)
        for runner in list(self._runners):
            if runner.is_leaving:
                if runner.cpu > 1 and runner.process is not None:
                    runner.process.send(encode_frame(ToReturn()))
                self._retire_if_idle(runner)
        self._plans.request_pending()
        self._assign_backlogs()

    def _retire_if_idle(self, runner: RunnerSlot) -> None:
        """End a runner that is leaving, unless it has something left."""
        if runner.is_sandboxed:
            self.sandboxes.on_tasks_released(runner)
        elif runner.is_leaving and not runner.tasks and not runner.pending_plans:
            self._supervisor.retire(runner)

    def busy(self) -> float:
        """How many runners are busy (load.py). Those of tasks with a size are no slots, and do not count."""
        return self._load.busy(clocks.awake(), self._shared_runners())

    def demand(self) -> float:
        """How many would be busy if there were enough of them."""
        waiting = [each for backlog in (self._backlog, *self.sandboxes.backlogs()) for each in backlog.cpu]
        return self._load.demand(clocks.awake(), self._shared_runners(), waiting)

    def _all_runners(self) -> list[RunnerSlot]:
        return (
            self._shared_runners() + self._limited_runners.runners()
            if self._limited_runners.runs
            else self._shared_runners()
        )

    def _shared_runners(self) -> list[RunnerSlot]:
        return self._runners + self.sandboxes.runners() if self.sandboxes.runners_started else self._runners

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
        excess = len(tasks) + len(frames) - settings.backlog_max
        if excess > 0 and excess > self.credits_max:  # which is dear to ask for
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
        self._assign_backlogs()

    def cancel(
        self, execution_id: str, segment: int, path: tuple[int, ...], attempt: int, *, gently: bool = False
    ) -> None:
        """Stop this attempt: its outcome is the error `cancelled` unless it ends by itself before. Unknown: nothing.

        A step that does not end takes its runner with it, and what else runs there; not if asked `gently`.
        """
        dispatch = self._tasks.get((execution_id, segment, path, attempt))
        if dispatch is None or self._handover.has_given_up(dispatch):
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
            if dispatch.frame.effect == "write" and dispatch.key not in self._stopper.abandoned_writes:
                if self._limited_runners.has_ended(dispatch):
                    continue
                count += 1
                is_in_host = dispatch.hosted is not None and dispatch.hosted.is_running
                if dispatch.hosted is not None:
                    dispatch.hosted.stop(self._settings.stop_grace_s)
                self._stopper.abandoned_writes[dispatch.key] = (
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
        self._handover.give_back(keys, cancelled=cancelled)

    def give_up(self, keys: Sequence[TaskKey]) -> None:
        """The node leaves, and others run these anew: they stop, and no other task is harmed for it."""
        self._handover.give_up(keys)

    def running(self) -> list[TaskKey]:
        """The attempts that are with this pool: what a worker reports to a new leader.

        With those whose outcomes are delivered in the next turn of the loop: a report that had them neither as running
        nor as ended would prove that they never started, and writes would be carried out again.
        """
        ended = [
            (outcome.execution_id, outcome.segment, outcome.path, outcome.attempt)
            for outcome in self._output.outcomes
        ]
        return [*self._tasks, *ended]

    def stats(self) -> PoolStats:
        """A snapshot; cheap."""
        supervisor, sandboxes, limited, all_runners = (
            self._supervisor,
            self.sandboxes,
            self._limited_runners,
            self._all_runners(),
        )
        processes = [runner.process for runner in self._runners]
        return PoolStats(
            slots=self.slots,
            runners_ready=sum(runner.is_ready for runner in self._runners),
            runner_pids=tuple(process.pid for process in processes if process is not None),
            backlog=len(self._backlog) + sum(map(len, sandboxes.backlogs())) + len(limited.waiting),
            waiting_for_plan=self._plans.waiting,
            running_cpu=sum(runner.cpu for runner in all_runners),
            running_io=sum(runner.io for runner in all_runners),
            finished=self._finished,
            lost=self._lost,
            handed_again=self._reassigned,
            runners_started=supervisor.runners_started + sandboxes.runners_started + limited.runners_started,
            runners_lost=supervisor.runners_lost + sandboxes.runners_lost + limited.runners_lost,
            garbage=self._garbage,
            outstanding_peak=self._outstanding_peak,
            start_error=supervisor.start_error,
            busy_s=self._busy_us / 1e6,
            walled=len(sandboxes.runners()),
            held=len(limited.runs),
            hosts=0 if self._hosted is None else len(self._hosted.hosts.pids()),
        )

    # ---- handing out

    def _enqueue(self, dispatch: Dispatch, *, in_front: bool = False) -> None:
        """Where a task goes that is with no runner: to its end, to its plan, or to a backlog."""
        if dispatch.stop is not None:
            self._finish(dispatch, dispatch.failed(dispatch.stop_error(dispatch.stop)))
            return
        if dispatch.returns_to_leader:
            self._finish(dispatch, dispatch.lost("not_taken", NODE_LEAVING_REASON, started=False))
            return
        task = dispatch.frame.task
        if dispatch.profile is None:
            plan = self._plans.compiled(task.plan_hash)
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
                dispatch.access_session = AccessSession(dispatch.frame, dispatch.key, kind)
                dispatch.access_session.on_wait = (
                    None if self._pending_secrets is None else self._pending_secrets.wait_has_changed
                )
                is_hosted = kind.hosted is not None and dispatch.frame.size is None
                if is_hosted and self._hosted is not None and self._hosted.defer_if_needed(dispatch):
                    return
        if dispatch.frame.size is not None:
            if self._pending_secrets is None or not self._pending_secrets.defer_if_needed(dispatch):
                self._limited_runners.take(dispatch)
        elif (
            dispatch.access_session is None
            or self._pending_secrets is None
            or (not dispatch.access_session.kind.secret_reads and self._is_unrestricted())
            or (
                not self._pending_secrets.defer_if_needed(dispatch)
                and not self.sandboxes.take(dispatch, in_front=in_front)
            )
        ):
            self._backlog.add(dispatch, in_front=in_front)

    def _requeue(self, dispatches: list[Dispatch]) -> None:
        """The rules have changed while these waited, or their host is ready."""
        for dispatch in dispatches:
            self._enqueue(dispatch)
        self._has_waited = True
        asyncio.get_running_loop().call_soon(self._assign_backlogs)

    def on_secrets_resolved(self, dispatch: Dispatch, error: StepError | None) -> None:
        """See lobby.Host."""
        if error is not None:
            self._finish(dispatch, dispatch.failed(error))
            return
        if dispatch.frame.size is not None:
            self._limited_runners.take(dispatch)
        elif not self.sandboxes.take(dispatch):
            self._backlog.add(dispatch)
        self._assign_backlogs()

    def on_waiting(self, heartbeat: TaskHeartbeat) -> None:
        """See lobby.Host."""
        self._output.heartbeat(heartbeat)

    def on_extra_runners(self, count: int) -> None:
        """See lobby.Host. What is in the backlogs passed before the store was known to be away: it passes again."""
        for backlog in (self._backlog, *self.sandboxes.backlogs()):
            self._requeue(backlog.take_all())
        slots, self._extra_runners = self.slots, count
        self.resize(slots)

    def _assign_backlogs(self) -> None:
        """Give the backlogs to the runners that have room; one system call for each runner."""
        backlog, sandboxes = self._backlog, self.sandboxes
        if backlog.cpu or backlog.io:
            for index, batch in backlog.spread(self._runners, self._settings).items():
                if self._has_waited and (
                    sandboxed := [each for each in batch if sandboxes.is_required_for(each)]
                ):
                    batch = [each for each in batch if each not in sandboxed]
                    self._requeue(sandboxed)
                self._assigner.assign(self._runners[index], batch)
            if self._stopper.timer is None:
                self._stopper.watch()
        if sandboxes.ready_lanes:
            sandboxes.assign_backlogs()
        self._has_waited = bool(backlog.cpu or backlog.io)

    def _assign(self, runner: RunnerSlot, batch: list[Dispatch]) -> None:
        self._assigner.assign(runner, batch)
        self._stopper.watch()

    # ---- stopping

    def _stop(self, dispatch: Dispatch, code: Literal["cancelled", "timeout"], message: str) -> None:
        if self._limited_runners.has_ended(dispatch):
            return
        dispatch.stop = stop = ToStop(dispatch.ticket, code, message)
        if dispatch.runner is not None:
            self._stopper.request_stop(dispatch)
            return
        hosted = dispatch.hosted
        if hosted is not None and hosted.is_running:  # its outcome waits for the end of its call
            return
        is_deferred = (hosted is not None and hosted.is_waiting) or (
            self._pending_secrets is not None and self._pending_secrets.forget(dispatch)
        )
        if (
            not is_deferred
            and not self._plans.forget(dispatch)
            and not self._limited_runners.forget(dispatch)
        ):
            assert dispatch.backlog is not None
            dispatch.backlog.remove(dispatch)
        self._finish(dispatch, dispatch.failed(dispatch.stop_error(stop)))

    # ---- what runners say (SupervisorEvents)

    def on_ready(self, runner: RunnerSlot) -> None:
        self._plans.request_pending()
        self._assign_backlogs()

    def on_message(self, runner: RunnerSlot, message: FromRunner) -> None:
        match message:
            case FromResults():
                self._take_results(runner, message)
            case FromCalls() if self._hosted is not None:
                self._hosted.forward_to_hosts(runner, message)
            case FromPlan():
                runner.pending_plans.discard(message.plan_hash)
                for dispatch in self._plans.on_compiled(message):
                    self._enqueue(dispatch)
                self._assign_backlogs()
                self._retire_if_idle(runner)
            case FromReturned():
                self._take_back(runner, message.tickets)
            case FromHeartbeat():
                self._output.take_heartbeat(runner, message)
            case FromLog():
                self._output.take_log(runner, message)
            case FromHttpRequest():
                self._take_request(runner, message)
            case FromStuck():
                self._stopper.on_stuck(runner, message.ticket)
            case FromAccessHint():
                observed = runner.tasks.get(message.ticket)
                handle_access_hint(
                    self._access_broker, None if observed is None else observed.access_session, message
                )
            case FromBrokerRequest():
                assert runner.process is not None
                requester = runner.tasks.get(message.ticket)
                handle_runner_request(
                    self._access_broker,
                    runner.process,
                    None if requester is None else requester.access_session,
                    message,
                )

    def on_garbage(self, runner: RunnerSlot, reason: str) -> None:
        self._garbage += 1
        runner.kill(KillReason("runner_died", f"it sent what is no message: {reason}"))

    def on_output(self, runner: RunnerSlot, stream: str, text: str) -> None:
        self._output.take_output(runner, stream, text)

    def on_lost(self, lost: LostRunner) -> None:
        for ticket in sorted(lost.tasks, key=lambda ticket: (ticket != lost.running, ticket)):
            dispatch = lost.tasks[ticket]
            started = dispatch.has_started(lost.cpu_last_started)
            dispatch.runner = None
            dispatch.ticket = 0
            if self._supervisor.is_closing:
                outcome = dispatch.lost("pool_closed", "the worker was shut down", started=started)
            elif (found := outcome_after_runner_loss(lost, ticket, started=started)) is not None:
                outcome = found
            else:
                self._reassigned += 1
                self._enqueue(dispatch)
                continue
            self._finish(dispatch, outcome)
        if not self._supervisor.is_closing:
            self._plans.request_pending()
            self._assign_backlogs()

    def _take_results(self, runner: RunnerSlot, message: FromResults) -> None:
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
        self._assign_backlogs()
        if runner.is_leaving or runner.is_sandboxed:
            self._retire_if_idle(runner)

    def _take_back(self, runner: RunnerSlot, tickets: list[int]) -> None:
        returned = [runner.tasks[ticket] for ticket in tickets if ticket in runner.tasks]
        for dispatch in reversed(returned):  # each to the front: so they keep their order
            release(dispatch)
            dispatch.times_assigned -= 1
            self._reassigned += 1
            self._enqueue(dispatch, in_front=True)
        self._assign_backlogs()
        self._retire_if_idle(runner)

    def _take_request(self, runner: RunnerSlot, message: FromHttpRequest) -> None:
        dispatch = runner.tasks.get(message.ticket)
        if dispatch is not None:
            dispatch.requests = {message.step: message.attributes}  # a segment has one such step, its last

    def _needs_plan(self, plan_hash: bytes) -> bool:
        return self._limited_runners.needs_plan(plan_hash)

    def _plan_is_unavailable(self, waiting: list[Dispatch], why: str) -> None:
        for dispatch in waiting:
            reason = f"the definition could not be fetched: {why}"
            self._finish(dispatch, dispatch.lost("plan_unavailable", reason, started=False))

    # ---- delivery

    def _finish(self, dispatch: Dispatch, outcome: TaskOutcome) -> None:
        if dispatch.hosted is not None:
            if (ending := dispatch.hosted.resolve_outcome(outcome)) is None:
                return
            outcome = ending
        if dispatch.frame.size is not None and self._limited_runners.defer_outcome(dispatch, outcome):
            return
        del self._tasks[dispatch.key]
        self._finished += 1
        if dispatch.access_session is not None:
            dispatch.access_session.end()
        if self._stopper.abandoned_writes:
            outcome = self._stopper.lost_write(dispatch, outcome)
        if outcome.lost is not None:
            self._lost += 1
        if self._on_traced is not None and dispatch.frame.task.trace and dispatch.profile is not None:
            now = clocks.wall()
            since = now - (clocks.awake() - dispatch.assigned_at) if dispatch.assigned_at else now
            ended = outcome.lost or _check_result(outcome.result or b"")
            self._on_traced(
                dispatch.frame.task, dispatch.profile.kind, ended, since, now, dispatch.requests or {}
            )
        self._output.take_outcome(outcome)
        if not self._tasks:
            self._is_empty.set()
