"""The worker pool, which routes tasks to runners and handles the tasks of lost runners.

    submit ──► wait for plan ──► wait for secrets ──► backlog ──► assigned to a runner ──► outcome
                  ▲                   ▲                                   │
                  └── plan evicted    └── not started: runner lost, or busy while another is idle

`TaskAssigner` sends tasks to runners, `PendingSecrets` fetches their secrets, and `TaskStopper` stops them. The rules
are:
- A task that needs a sandbox runs only in a runner with the same permissions (`SandboxPool`).
- A task with `resources` gets a dedicated runner, sandboxed if necessary, and does not end before that runner has
  exited (node/worker/resource_limits/runners.py).
- A task with a package step first waits for its package host, and does not end before its call there has ended
  (node/worker/hosts/tasks.py).
- The plan determines whether a task is a CPU or an I/O task. Runners report this for each segment.
- When a runner is lost, tasks that certainly did not start are silently reassigned, and the others are reported as
  lost. If the runner was killed because of one task, that task fails with the corresponding error.
- A runner that `resize` has made surplus gets no new tasks, returns its unstarted ones, and exits when the rest have
  ended.
- Runners are not trusted. A result is ignored unless its ticket belongs to the runner, and a runner whose result does
  not decode is replaced.

Everything runs on the event loop on which `start` was called. Outcomes are delivered once per loop iteration.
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
from node.framing import encode_frame
from node.worker.autoscaling.load import LoadMeter
from node.worker.broker.access_broker import AccessBroker, AccessSession
from node.worker.broker.access_hints import handle_access_hint
from node.worker.broker.runner_requests import handle_runner_request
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
from node.worker.scheduling.output_buffer import OnResults, PoolOutputBuffer
from node.worker.scheduling.pending_secrets import PendingSecrets
from node.worker.scheduling.plan_cache import FetchPlan, PoolPlanCache
from node.worker.scheduling.task_stopper import TaskStopper, outcome_after_runner_loss
from node.worker.settings import WorkerSettings
from node.worker.step_log import log_to_logger
from node.worker.supervision.runner_slot import KillReason, LostRunner, RunnerSlot
from node.worker.supervision.supervisor import RunnerSupervisor

OnTraced = Callable[
    [Task, SegmentKind, SegmentResult | AttemptLoss, float, float, Mapping[str, Mapping[str, str | int]]],
    None,
]
"""The callback for a traced task that has ended.

It receives the task, its segment, its result or loss, the Unix times of its assignment and its end, and the span
attributes of its HTTP requests by step.
"""

_check_result: Final = msgspec.msgpack.Decoder(SegmentResult).decode


class WorkerPool:
    """Runs submitted tasks in a set of runner processes. Has one owner and uses one event loop."""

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
        """Create the pool. Callbacks run on the event loop, never from inside `submit` or `cancel`.

        - `on_results` receives every outcome exactly once.
        - `fetch_plan` returns the definition's canonical JSON for a plan hash.
        - `may_write_until` returns the time (`clocks.elapsed`) after which the leader may have given up on this
          worker's writes. No write starts after it.
        - `is_unrestricted` returns True if there are neither policies nor secret stores, so that the per-task checks
          can be skipped.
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
        # The backlog has tasks from an earlier loop iteration, and the policies may have changed since.
        self._has_waited = False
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
        self.on_first_task: Callable[[], None] = lambda: self.resize(1)
        """Called when a task arrives while the pool has no slots. It must call `resize`."""

    # ---- lifecycle

    async def start(self, *, is_lazy: bool = False) -> None:
        """Start the runners and wait until all are ready. Raises WorkerStartFailed, with nothing left running.

        With `is_lazy`, the pool has no slots until its first task arrives.
        """
        if is_lazy:
            self._supervisor.resize(0)
        await self._supervisor.start()

    async def close(self, *, drain_s: float = 0.0) -> None:
        """Stop all runners. Idempotent.

        Tasks get `drain_s` seconds to finish. The remaining ones are reported as lost before this returns.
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
        """The number of tasks that the pool can usefully hold at once. Further tasks wait in its backlog."""
        extra = 0 if self._pending_secrets is None else self._pending_secrets.extra_capacity
        return (self.slots or 1) * (self._settings.cpu_tasks_max + self._settings.io_tasks_max) + extra

    @property
    def slots(self) -> int:
        """The target number of runners, excluding the extra ones that cover waits for secrets."""
        return self._supervisor.count - self._extra_runners

    def resize(self, slots: int) -> None:
        """Set the number of runners, without stopping any running task."""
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

    def stop_runners(self) -> None:
        """Stop the shared runners of a pool that is not in use. The next task starts one again."""
        self._supervisor.resize(0)
        for runner in list(self._runners):
            self._retire_if_idle(runner)

    def _retire_if_idle(self, runner: RunnerSlot) -> None:
        """Stop a surplus runner, unless it still has work."""
        if runner.is_sandboxed:
            self.sandboxes.on_tasks_released(runner)
        elif runner.is_leaving and not runner.tasks and not runner.pending_plans:
            self._supervisor.retire(runner)

    def busy(self) -> float:
        """Return the average number of busy runners, excluding those of tasks with `resources`."""
        return self._load.busy(clocks.awake(), self._shared_runners())

    def demand(self) -> float:
        """Return how many runners would be busy if there were enough of them."""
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
        """The number of tasks that have no outcome yet."""
        return len(self._tasks)

    @property
    def shared_tasks(self) -> int:
        """The number of outstanding tasks, excluding those with `resources`."""
        return len(self._tasks) - len(self._limited_runners.runs) - len(self._limited_runners.waiting)

    @property
    def finished(self) -> int:
        """The number of tasks that have had an outcome."""
        return self._finished

    @property
    def is_in_use(self) -> bool:
        """Whether the pool has tasks, or runners that cover waits for secrets."""
        return bool(self._tasks or self._extra_runners)

    @property
    def has_ready_runner(self) -> bool:
        """Whether any shared runner has finished starting."""
        return any(runner.is_ready for runner in self._runners)

    def submit(self, frames: Sequence[TaskFrame]) -> None:
        """Accept tasks, each of which gets exactly one outcome. Tasks that the pool already has are ignored.

        Raises `Overloaded` and accepts none of them if the backlog would exceed `backlog_max`.
        """
        if self._supervisor.is_closing:
            raise Overloaded("the worker is shutting down", limit="worker_closed")
        tasks, settings = self._tasks, self._settings
        excess = len(tasks) + len(frames) - settings.backlog_max
        if excess > 0 and excess > self.credits_max:  # `credits_max` is costly, so check it last.
            raise Overloaded(
                f"the worker has {len(tasks)} tasks already (limit: {settings.backlog_max} waiting)",
                limit="backlog_max",
            )
        if not self._supervisor.count and frames:
            self.on_first_task()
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
        """Stop an attempt, which fails with `cancelled` unless it finishes first. Unknown ones are ignored.

        If the step does not stop, its runner is killed along with the other tasks in it, unless `gently` is set.
        """
        dispatch = self._tasks.get((execution_id, segment, path, attempt))
        if dispatch is None or self._handover.has_given_up(dispatch):
            return
        if dispatch.stop is None or (dispatch.gently and not gently):
            dispatch.gently = gently
            self._stop(dispatch, "cancelled", "the execution was cancelled")

    def lose_writes(self, code: LostCode, reason: str) -> int:
        """Stop all attempts that may write, because the leader may have given them up. Return their number.

        Each is reported as lost, with `started=False` if it had not reached a runner. An attempt that finishes first
        keeps its result.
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
                # Otherwise a stop is already being enforced, and now gets no extension.
                if dispatch.stop is None:
                    self._stop(dispatch, "cancelled", reason)
        return count

    def give_back(self, keys: Sequence[TaskKey], *, cancelled: bool = False) -> None:
        """End the tasks that have not started as Lost with `started=False`, and let the others finish.

        With `cancelled`, running steps see `ctx.cancelled`. They are not interrupted, and their own outcomes count.
        """
        self._handover.give_back(keys, cancelled=cancelled)

    def give_up(self, keys: Sequence[TaskKey]) -> None:
        """Stop tasks that other nodes take over from this leaving node, without harming any other task."""
        self._handover.give_up(keys)

    def running(self) -> list[TaskKey]:
        """Return the attempts in this pool, which the worker reports to a new leader.

        This includes attempts whose outcomes will be delivered in the next loop iteration. If a report listed them
        neither as running nor as ended, the leader would conclude that they never started, and would repeat writes.
        """
        ended = [
            (outcome.execution_id, outcome.segment, outcome.path, outcome.attempt)
            for outcome in self._output.outcomes
        ]
        return [*self._tasks, *ended]

    def stats(self) -> PoolStats:
        """Return a snapshot of the pool's statistics. This is cheap."""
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

    # ---- assignment

    def _enqueue(self, dispatch: Dispatch, *, in_front: bool = False) -> None:
        """Route an unassigned task: finish it, let it wait for what it needs, or add it to a backlog."""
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
            if kind.python_steps or kind.http_step or kind.analytics_steps or kind.secrets:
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
        """Route waiting tasks again, because the policies have changed or their package host is ready."""
        for dispatch in dispatches:
            self._enqueue(dispatch)
        self._has_waited = True
        asyncio.get_running_loop().call_soon(self._assign_backlogs)

    def on_secrets_resolved(self, dispatch: Dispatch, error: StepError | None) -> None:
        """Queue a task whose secrets have been fetched, or fail it with `error`."""
        if error is not None:
            self._finish(dispatch, dispatch.failed(error))
            return
        if dispatch.frame.size is not None:
            self._limited_runners.take(dispatch)
        elif not self.sandboxes.take(dispatch):
            self._backlog.add(dispatch)
        self._assign_backlogs()

    def on_waiting(self, heartbeat: TaskHeartbeat) -> None:
        """Forward a heartbeat that says what a task waits for."""
        self._output.heartbeat(heartbeat)

    def on_extra_runners(self, count: int) -> None:
        """Set the number of extra runners.

        Queued tasks are routed again, because they were checked before the store was known to be unavailable.
        """
        for backlog in (self._backlog, *self.sandboxes.backlogs()):
            self._requeue(backlog.take_all())
        slots, self._extra_runners = self.slots, count
        self.resize(slots or 1)

    def _assign_backlogs(self) -> None:
        """Assign queued tasks to runners with free capacity, using one system call per runner."""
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
            assert dispatch.queue is not None
            dispatch.queue.remove(dispatch)
        self._finish(dispatch, dispatch.failed(dispatch.stop_error(stop)))

    # ---- runner events (SupervisorEvents)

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
        runner.kill(KillReason("runner_died", f"it sent an invalid message: {reason}"))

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
        for dispatch in reversed(returned):  # Reversed, so that prepending preserves their order.
            release(dispatch)
            dispatch.times_assigned -= 1
            self._reassigned += 1
            self._enqueue(dispatch, in_front=True)
        self._assign_backlogs()
        self._retire_if_idle(runner)

    def _take_request(self, runner: RunnerSlot, message: FromHttpRequest) -> None:
        dispatch = runner.tasks.get(message.ticket)
        if dispatch is not None:
            # Only a segment's last step can make a request.
            dispatch.requests = {message.step: message.attributes}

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
