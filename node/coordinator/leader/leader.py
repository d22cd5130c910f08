"""The leader's runtime: takes over running work after an election, and performs the effects of each applied batch.

    requests, reports, due timers ──► inbox ──► one batch ──► log ──► apply ──► effects ──► responses, tasks, timers

One proposal carries all pending commands, and the next one fills while it is being synced. There is no asyncio task per
execution, task or request. A waiting client is a `Waiter`, which gets its response when its batch is applied.
Everything runs on one event loop.

The main components are:

- proposer.py: the inbox and the log
- timer_service.py: timers
- admission/controller.py: overload protection
- scheduling/dispatcher.py and workers/reports.py: tasks to workers, and results from them
- scheduling/hedging.py, scheduling/breaker_controller.py: slow attempts and failing destinations
- scheduling/region_placement.py: regions
- reads/eta.py: predicted end times
"""

from __future__ import annotations

import asyncio
import logging
import math
import random
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Any, Final

from node.coordinator.clock import Clock, ClusterClock
from node.coordinator.leader.admission.controller import AdmissionController
from node.coordinator.leader.admission.waiting_clients import WaitingClients
from node.coordinator.leader.proposer import CommitReceipt, ProposalLog, Proposer
from node.coordinator.leader.reads.eta import EtaEstimator
from node.coordinator.leader.scheduling.breaker_controller import BreakerController
from node.coordinator.leader.scheduling.dispatcher import Dispatcher
from node.coordinator.leader.scheduling.hedging import HedgeController
from node.coordinator.leader.scheduling.pool_demand import PoolDemandTracker
from node.coordinator.leader.scheduling.prefetch import PrefetchWindow
from node.coordinator.leader.scheduling.queue_demand import DemandTracker
from node.coordinator.leader.scheduling.region_placement import RegionPlacement
from node.coordinator.leader.scheduling.scheduler import Scheduler, is_current, key_of
from node.coordinator.leader.scheduling.worker_selection import Worker, WorkerSink
from node.coordinator.leader.timer_service import TimerService
from node.coordinator.leader.workers.reports import ReportHandler
from node.coordinator.leader.workers.takeover import TakeOver
from node.coordinator.replica import Replica
from node.coordinator.run import commands as c
from node.coordinator.run.apply import outstanding
from node.coordinator.settings import Settings
from node.coordinator.state.cluster.members import MembershipTables
from node.coordinator.state.effects import Effects, ReadyAttempt
from node.coordinator.state.executions.enum_constants import STAGE_ACTIVE
from node.coordinator.state.flow_control.breakers import BreakerRules
from node.coordinator.state.state import AttemptKey, Execution, Stage, State, is_doomed, scopes_of
from node.coordinator.state.timers import TimerSet
from node.feature_levels import ANALYTICS_LEVEL
from node.worker.messages import AttemptLoss

log = logging.getLogger(__name__)

ROW_TIMERS_DELAY_S, ROW_TIMERS_PAUSE_S = 0.5, 0.005
"""The delay before a new leader loads row timers, and the pause between batches of about 1 ms each.

Urgent work comes first. The leader does not know the wall time during its first second anyway (see
`TimerService.wall`).
"""
SUSPEND_THRESHOLD_S: Final = 0.5
"""If the event loop's clock falls behind real time by this much, the machine was suspended."""


class Leader:
    """Owns the inbox, the scheduler and the timers of one replica. It is active only while the replica leads."""

    def __init__(
        self,
        replica: Replica,
        clock: Clock,
        cluster_clock: ClusterClock,
        settings: Settings,
        rng: random.Random,
    ) -> None:
        self._replica = replica
        self._clock = clock
        self._cluster_clock = cluster_clock
        self._settings = settings
        self._loop = asyncio.get_running_loop()
        self.is_leading = False
        self.proposer = Proposer(settings, cluster_clock, rng, self.later, replica.read_ahead)
        self.scheduler = Scheduler(aging_s=settings.aging_s, aging_every=settings.aging_every)
        self.placement = RegionPlacement(self, settings.ahead_s)
        self.demand = DemandTracker(self.scheduler)
        self.pool_demand = PoolDemandTracker(self)
        self.admission = AdmissionController(settings, self.proposer, self.scheduler)
        self.waiting_clients = WaitingClients(
            self.scheduler, self.proposer, settings.clients_waiting_min, self.admission.refused
        )
        rules = BreakerRules(
            window_s=settings.breaker_window_s,
            calls_min=settings.breaker_calls_min,
            errors=settings.breaker_errors,
            slow_s=settings.breaker_slow_s,
            slow=settings.breaker_slow,
            open_s=settings.breaker_open_s,
            open_s_max=settings.breaker_open_s_max,
            probe_s=settings.breaker_probe_s,
            probes=settings.breaker_probes,
        )
        self.breakers = BreakerController(self, rules, settings.breaker_windows_max)
        self.dispatcher = Dispatcher(self, replica, settings)
        self.reports = ReportHandler(self, replica, settings)
        self.hedging = HedgeController(self, settings)
        self.eta = EtaEstimator(self)
        self.eta.durations.on_put = self.hedging.on_durations_fetched
        self.timers = TimerService(
            clock, cluster_clock, self.proposer.submit, per_tick_max=settings.timers_per_tick_max
        )
        self._aside: set[AttemptKey] = set()
        self._handles: set[asyncio.TimerHandle] = set()  # Scheduled retries and requeues.
        self._deadlines: dict[object, tuple[float, Callable[[], None], asyncio.TimerHandle]] = {}
        """Deadlines in cluster time, by name: (due, callback, timer)."""
        self._clock_offset = clock.monotonic() - self._loop.time()
        self._idle_since: dict[bytes, float] = {}  # When each definition became unreferenced.
        self._dropping: set[bytes] = set()
        self._definitions_seen = 0  # The number left after the last cleanup.
        self._takeover: TakeOver | None = None
        self.begin_takeover: Callable[[], TakeOver | None] = _no_takeover
        """Starts collecting the workers' running attempts. If it returns None, a new leader decides on them
        at once.
        """
        self.on_leadership_change: list[Callable[[bool], None]] = []
        """Listeners that are called with True when this node gains the leadership, and with False when it loses it."""

    # ---- Leadership ----------------------------------------------------------------------------------------

    def lead(self, journal: ProposalLog) -> None:
        """Start leading, and resume the work in the state. The replica must have applied all committed entries."""
        if self.is_leading:
            self.follow()  # This node was deposed and re-elected in quick succession.
        state = self._replica.state
        if self._cluster_clock.is_known:
            self._cluster_clock.not_before(state.now)
        else:
            self._cluster_clock.start(state.now)
        self._replica.follows_clock = False
        self.is_leading = True
        self._clear()
        self.proposer.open(journal)
        self.placement.sync_with_state()
        self.scheduler.paused_queues = state.paused_queues
        if state.limits != (limits := self._settings.limits.at_level(state.level)):
            self.proposer.submit(c.Configure(limits))
        ready, timers = outstanding(state)
        running = {key for _, key, _ in self.scheduler.all_running()}
        takeover = self._takeover = self.begin_takeover()
        no_write_is_out = state.regions.no_writes_in_flight
        for item in ready:
            if no_write_is_out and item.program.writes[item.attempt.segment] and self.should_run(item):
                self.dispatcher.push(item)
            elif takeover is not None and item.attempt.stage == Stage.ACTIVE:
                takeover.hold(item)
                self.scheduler.quotas.unknown_tenants.add(item.execution.tenant)
            else:
                self._recover_attempt(item, running)
        log.info(
            "coordinating",
            extra={
                "event": "coordinator.leads",
                "executions": len(state.executions),
                "ready": len(ready),
                "timers": len(timers),
            },
        )
        self.timers.set(timers)
        now = self._clock.wall()  # The voters' clocks are unknown yet, but this only orders the timers.
        parts = chain.from_iterable(rows.timers(now) for rows in state.more.values())
        self.later(ROW_TIMERS_DELAY_S, lambda: self._load_row_timers(parts))
        self.breakers.load_from_state()
        self.dispatcher.schedule()
        for listener in self.on_leadership_change:
            listener(True)

    def _load_row_timers(self, parts: Iterator[Sequence[TimerSet]]) -> None:
        """Load row timers one batch at a time. Loading 100,000 at once would take as long as an election."""
        some = next(parts, None)
        if some is not None:
            self.timers.set(some)
            self.later(ROW_TIMERS_PAUSE_S, lambda: self._load_row_timers(parts))

    def observe_time(self, time: float, late_s_max: float = math.inf) -> None:
        """Track the current leader's cluster time, in case this node takes over. An idle log does not carry
        the time.
        """
        if not self.is_leading:
            self._cluster_clock.observe(time, late_s_max)

    @property
    def membership(self) -> MembershipTables:
        """The cluster's members, according to this replica's applied state."""
        return self._replica.state.membership

    @property
    def state(self) -> State:
        """This replica's applied state."""
        return self._replica.state

    @property
    def cluster_level(self) -> int:
        """The cluster feature level (see feature_levels.py)."""
        return self._replica.state.level

    @property
    def cluster_time(self) -> float:
        """This node's estimate of the current cluster time."""
        return self._cluster_clock.now()

    @property
    def loop_time(self) -> float:
        """The event loop's current time, as used in `Worker.dispatched`."""
        return self._loop.time()

    # ---- Takeover ------------------------------------------------------------------------------------------

    @property
    def takeover(self) -> TakeOver | None:
        """The attempts inherited from the previous leader, or None once all of them are decided."""
        return self._takeover

    def adopt(
        self, worker_id: str, running: Iterable[AttemptKey], ended: Iterable[AttemptKey]
    ) -> list[AttemptKey]:
        """Adopt an attached worker's attempts, and return those that it must stop.

        `ended` lists the attempts whose results the worker is still sending.
        """
        # Reported since the worker made its list. No later outcome would free their slots.
        reported = self.proposer.pending_outcomes()
        to_stop = [key for key in running if key in reported or not self._adopt(worker_id, key, runs=True)]
        for key in ended:
            if key not in reported:
                self._adopt(worker_id, key, runs=False)
        self.dispatcher.schedule()
        return to_stop

    def _adopt(self, worker_id: str, key: AttemptKey, *, runs: bool) -> bool:
        if self.scheduler.is_running(key):
            if not self.scheduler.has(worker_id, key):
                return False
            if runs:
                self.dispatcher.watch_heartbeats(self.scheduler.workers[worker_id].running[key])
            return True
        ready = self._takeover.take(key) if self._takeover is not None else None
        if ready is None:
            ready = self.scheduler.waiting(key)
        if ready is None or ready.attempt.stage != Stage.ACTIVE or ready.attempt.number != ready.number:
            return False
        self.scheduler.withdraw(key)
        if ready.scope.attempts.get(ready.attempt.segment) is not ready.attempt:
            return False  # It has ended in the meantime, so this entry was stale.
        self.scheduler.adopt(worker_id, ready)
        if runs:
            self.dispatcher.watch_heartbeats(ready)
            if not self.should_run(ready):
                (self.dispatcher.let_end if ready.program.writes[key[1]] else self.scheduler.stop)(key)
        return True

    def suspend_heartbeats(self, worker_id: str) -> None:
        """Suspend the heartbeat deadlines of a disconnected worker's attempts until it reports again."""
        worker = self.scheduler.workers.get(worker_id)
        if worker is not None:
            self.dispatcher.heartbeats.suspend(worker.running)

    def should_run(self, ready: ReadyAttempt) -> bool:
        """Return whether the attempt is still current and no enclosing loop has failed."""
        if not is_current(ready):
            return False
        is_nested = len(ready.scope.path) > 1
        return not (is_nested and is_doomed(ready.execution, ready.program, ready.scope))

    def requeue_undelivered(self, worker_id: str, received: set[AttemptKey]) -> None:
        """Dispatch again the attempts that were sent to the worker but are missing from its report."""
        worker = self.scheduler.workers[worker_id]
        for key in [key for key in worker.running if key not in received]:
            ready = self.scheduler.release(worker_id, key)
            if not self.scheduler.is_running(key):
                self.dispatcher.heartbeats.pop(key)
            reason = "the link to the worker broke before the task reached it"
            self.reports.handle_loss(key, ready, AttemptLoss("not_taken", reason, False, False))

    def decide_takeover(self, receipt: CommitReceipt) -> None:
        """Decide on the unclaimed attempts, once all live workers have reported or the wait has timed out.

        `receipt` tracks the resulting commands.
        """
        takeover, self._takeover = self._takeover, None
        if takeover is None:
            return
        verdict = takeover.decide()
        self.scheduler.quotas.unknown_tenants.clear()
        had_their_turn = verdict.above_window(self.state.limits.write_window)
        for ready in verdict.not_running:
            if self.should_run(ready):
                self.dispatcher.push(ready, again=key_of(ready) in had_their_turn)
            elif ready.attempt.number == ready.number and ready.attempt.stage == Stage.ACTIVE:
                self.proposer.submit(c.Withdrawn(*key_of(ready)), receipt=receipt)
        for ready in verdict.in_doubt:
            self._recover_attempt(ready, set(), receipt)
        if verdict.not_running or verdict.in_doubt:
            log.info(
                "attempts of the last leader are decided",
                extra={
                    "event": "coordinator.taken_over",
                    "not_running": len(verdict.not_running),
                    "in_doubt": len(verdict.in_doubt),
                },
            )
        self.dispatcher.schedule()

    def _recover_attempt(
        self, ready: ReadyAttempt, running: set[AttemptKey], receipt: CommitReceipt | None = None
    ) -> None:
        """Recover an attempt that no worker has. An active write may have run and is in doubt. Others are requeued."""
        key = key_of(ready)
        if key in running or ready.execution.status:
            return
        writes = ready.program.writes[ready.attempt.segment]
        if ready.attempt.stage == Stage.ACTIVE and (writes or not is_current(ready)):
            reason = "the coordinator changed while the step may have been running"
            self.proposer.submit(c.Lost(*key, "coordinator_changed", reason, False), receipt=receipt)
            return
        self.dispatcher.push(ready)

    def attempts_in_transit(self) -> set[AttemptKey]:
        """Return the attempts that an unapplied command refers to, or that wait to be requeued."""
        return self.proposer.pending_outcomes().union(self.reports.requeues, self._aside)

    def orphaned_attempts(self, x: Execution, in_transit: set[AttemptKey]) -> list[ReadyAttempt]:
        """Return the execution's attempts that should be queued or at a worker but are not. Only a bug
        causes these.
        """
        found: list[ReadyAttempt] = []
        program = self._replica.state.definitions[x.plan].program
        for scope in scopes_of(x):
            for attempt in scope.attempts.values():
                if attempt.stage in (Stage.ACTIVE, Stage.QUEUED):
                    key = (x.id, attempt.segment, scope.path, attempt.number)
                    held = self._takeover is not None and key in self._takeover
                    if not held and not self.scheduler.knows(key) and key not in in_transit:
                        found.append(ReadyAttempt(x, scope, attempt, attempt.number, program))
        return found

    def set_aside(self, key: AttemptKey) -> ReadyAttempt | None:
        """Take an attempt out of the ready queues until `put_back`; None if it is not there."""
        ready = self.scheduler.withdraw(key)
        if ready is not None:
            self._aside.add(key)
        return ready

    def put_back(self, ready: ReadyAttempt) -> None:
        """Requeue an attempt that was set aside and did not run."""
        key = key_of(ready)
        if key in self._aside:  # Otherwise the leadership has changed, and the new leader decides.
            self._aside.remove(key)
            self.redispatch(ready)

    def redispatch(self, ready: ReadyAttempt) -> None:
        """Requeue an unassigned attempt that certainly did not run, or withdraw it if it should no longer run."""
        attempt = ready.attempt
        if self.should_run(ready):
            self.dispatcher.push(ready, again=True)
            self.dispatcher.schedule()
        elif (
            attempt.number == ready.number
            and attempt.stage == Stage.ACTIVE
            and ready.scope.attempts.get(attempt.segment) is attempt
        ):
            self.proposer.submit(c.Withdrawn(*key_of(ready)))

    def rescue(self, ready: ReadyAttempt) -> None:
        """Recover an orphaned attempt in the same way as after a restart."""
        self._recover_attempt(ready, set())
        self.dispatcher.schedule()

    def follow(self) -> None:
        """Stop leading: discard the in-memory state, and notify waiting clients."""
        if not self.is_leading:
            return
        self.is_leading = False
        self._replica.follows_clock = True
        self.proposer.close()
        self._clear()
        for listener in self.on_leadership_change:
            listener(False)

    def _clear(self) -> None:
        self.scheduler.clear()
        self.placement.clear()
        self.demand.clear()
        self.timers.clear()
        self._takeover = None
        self.reports.requeues.clear()
        self.reports.problems.clear()
        self._aside.clear()
        self.breakers.clear()
        self.dispatcher.clear()
        self.hedging.clear()
        self._idle_since.clear()
        self._dropping.clear()
        self._definitions_seen = 0
        for handle in self._handles:
            handle.cancel()
        self._handles.clear()
        self._deadlines.clear()

    def later(self, delay_s: float, callback: Callable[[], None]) -> asyncio.TimerHandle:
        """Run the callback after a delay, unless this node loses the leadership in the meantime."""

        def run() -> None:
            self._handles.discard(handle)
            if self.is_leading:
                callback()

        handle = self._loop.call_later(delay_s, run)
        self._handles.add(handle)
        return handle

    def later_in_cluster_time(self, name: object, delay_s: float, callback: Callable[[], None]) -> None:
        """Run the callback like `later`, but count time in suspend too. Replaces any deadline with the same `name`."""
        self.cancel_in_cluster_time(name)

        def run() -> None:
            del self._deadlines[name]
            callback()

        self._deadlines[name] = (self.cluster_time + delay_s, run, self.later(delay_s, run))

    def cancel_in_cluster_time(self, name: object) -> None:
        """Cancel the deadline with this name, if there is one."""
        found = self._deadlines.pop(name, None)
        if found is not None:
            self.cancel_later(found[2])

    def detect_suspend(self) -> None:
        """Reschedule the timers if the machine was suspended, which stops the event loop's clock. Called
        every second.
        """
        offset = self._clock.monotonic() - self._loop.time()
        slept_s, self._clock_offset = offset - self._clock_offset, offset
        if slept_s < SUSPEND_THRESHOLD_S or not self.is_leading:
            return
        log.info("the machine has slept", extra={"event": "coordinator.slept", "seconds": round(slept_s, 1)})
        self.timers.recheck()
        for name, (due, run, handle) in list(self._deadlines.items()):
            self.cancel_later(handle)
            self._deadlines[name] = (due, run, self.later(max(due - self.cluster_time, 0.0), run))

    def cancel_later(self, handle: asyncio.TimerHandle) -> None:
        """Cancel a callback that `later` has scheduled."""
        handle.cancel()
        self._handles.discard(handle)

    # ---- Effects -------------------------------------------------------------------------------------------

    def on_applied(self, batch: c.Batch[Any], fx: Effects) -> None:
        """Perform an applied batch's effects and notify its waiters. Called on every replica, but only a
        leader acts.
        """
        items = self.proposer.take(batch.token)
        if self.is_leading:
            self._perform_effects(fx)
        if items is not None:
            self.proposer.notify_waiters(batch.token, items, fx.answers)
            for item in items:
                if type(item.command) is c.PauseQueue:
                    self.dispatcher.schedule()
                elif type(item.command) is c.DropDefinitions:
                    self._dropping.difference_update(item.command.plans)

    def _perform_effects(self, fx: Effects) -> None:
        # A snapshot has replaced the collection.
        if self.scheduler.paused_queues is not self._replica.state.paused_queues:
            self.scheduler.paused_queues = self._replica.state.paused_queues
        placement, regions = self.placement, self._replica.state.regions
        if regions is not placement.regions or regions.revision != placement.revision:
            placement.sync_with_state()
        if fx.finished and placement.latencies.is_spread:
            placement.record_child_waits(fx.finished)
        self.dispatcher.requeue_if_rules_changed()
        self.timers.drop(fx.timers_cleared)
        if fx.timers:
            self.timers.set(fx.timers)
        for ready in fx.ready:
            if is_current(ready):
                self.dispatcher.push(ready)
            elif ready.execution.status:
                continue  # It became ready and was terminated in the same batch.
            elif ready.attempt.number == ready.number and ready.attempt.stage == STAGE_ACTIVE:
                # It became ready and started ending in the same batch.
                self.proposer.submit(c.Withdrawn(*key_of(ready)))
        for key in fx.cancels:
            self.dispatcher.stop(key)
        for key in fx.ends:
            self.dispatcher.let_end(key)
        for key in fx.held:
            waiting = self.scheduler.withdraw(key)
            if waiting is not None and waiting.attempt.stage == STAGE_ACTIVE:
                self.proposer.submit(c.AttemptWithheld(*key))
        for id in fx.breakers:
            self.breakers.on_transition(id)
        for id in fx.released:
            self.breakers.on_attempts_released(id)
        for id in fx.parked:
            self.breakers.reconcile(id)
        if fx.ready or fx.parked:
            self.dispatcher.schedule()

    # ---- Workers -------------------------------------------------------------------------------------------

    def attach(
        self,
        worker_id: str,
        sink: WorkerSink,
        *,
        capacity: int,
        queues: frozenset[str] | None = None,
        labels: Mapping[str, str] | None = None,
        slots: int | None = None,
    ) -> None:
        """Add a worker that accepts up to `capacity` attempts at once.

        With `slots`, prefetch is limited to what keeps that many slots busy (see scheduling/prefetch.py).
        """
        window = PrefetchWindow(slots, self._settings.ahead_s) if slots is not None else None
        worker = Worker(worker_id, sink, capacity, queues, labels, window)
        worker.since = self._loop.time()
        self.scheduler.add_worker(worker)
        self.placement.on_worker_attached(worker)
        if worker.is_preemptible:
            self.dispatcher.on_preemptible_worker()
        self.dispatcher.schedule()

    def set_capacity(self, worker_id: str, capacity: int) -> None:
        """Change a worker's capacity. At 0, it finishes its tasks and gets no new ones."""
        worker = self.scheduler.workers.get(worker_id)
        if worker is None:
            return
        worker.credits = capacity
        if worker.capacity != capacity and not worker.is_drained:
            self.scheduler.needs_sized_pass |= not worker.capacity
            worker.capacity = capacity
            self.dispatcher.schedule()

    def detach(self, worker_id: str, reason: str, receipt: CommitReceipt | None = None) -> None:
        """Remove a worker whose lease has ended. Its attempts are recorded as lost, and may have run."""
        node = worker_id if self.cluster_level >= ANALYTICS_LEVEL else None
        worker = self.scheduler.workers.get(worker_id)
        for ready in self.scheduler.remove_worker(worker_id):
            key = key_of(ready)
            self.breakers.release_probe(key)
            self.hedging.on_ended(ready, succeeded=False)
            details, _ = self.dispatcher.heartbeats.pop(key)
            lost = c.Lost(
                *key, "worker_lost", reason, False, details, node, self.reports.count_lost(worker, key)
            )
            self.proposer.submit(lost, receipt=receipt)
        self.dispatcher.schedule()

    def forget(self, worker_id: str) -> None:
        """Remove a worker after losing the leadership. The next leader decides on its attempts."""
        self.scheduler.remove_worker(worker_id)

    def has_writes(self, worker_id: str) -> bool:
        """Return whether the worker runs an attempt that may write."""
        worker = self.scheduler.workers.get(worker_id)
        return worker is not None and any(
            ready.program.writes[ready.attempt.segment] for ready in worker.running.values()
        )

    # ---- Definitions ---------------------------------------------------------------------------------------

    def has_definition(self, plan: bytes) -> bool:
        """Return whether a start can rely on the definition still being in the state when it is applied."""
        return plan in self._replica.state.definitions and plan not in self._dropping

    def has_many_new_definitions(self) -> bool:
        """Return whether enough definitions were added since the last cleanup to justify another.

        A new leader counts all definitions as new, because it may inherit far too many.
        """
        more = len(self._replica.state.definitions) - len(self._dropping) - self._definitions_seen
        return self.is_leading and more > self._settings.definitions_idle_max // 2

    def drop_idle_definitions(self) -> None:
        """Propose to drop definitions that have been unreferenced for `definition_keep_s`.

        If more than `definitions_idle_max` others are idle, the oldest of those are dropped too.
        """
        if not self.is_leading:
            return
        now = self._cluster_clock.now()
        old: list[bytes] = []
        for plan, definition in self._replica.state.definitions.items():
            if definition.references or plan in self._dropping:
                self._idle_since.pop(plan, None)
            elif now - self._idle_since.setdefault(plan, now) > self._settings.definition_keep_s:
                old.append(plan)
        idle = sorted(self._idle_since.keys() - old, key=lambda plan: (self._idle_since[plan], plan))
        old += idle[: max(len(idle) - self._settings.definitions_idle_max, 0)]
        for plan in old:
            self._idle_since.pop(plan, None)
        self._dropping.update(old)
        self._definitions_seen = len(self._replica.state.definitions) - len(self._dropping)
        if old:
            self.proposer.submit(c.DropDefinitions(old))


def _no_takeover() -> TakeOver | None:
    """Skip the takeover. This is the default for directly attached workers, where no other worker can have
    attempts.
    """
    return None
