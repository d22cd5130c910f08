"""The leader's shell: takes office, takes over what runs, and performs what an apply asks for.

    requests, reports, due timers ──► inbox ──► one batch ──► log ──► apply ──► effects ──► answers, tasks, timers

One proposal carries everything of a moment; while it is being synced the next one fills. There is no asyncio task per
execution, task or request: waiting clients are `Waiter`s, answered in the apply of their batch. All on one loop.

Its parts: `proposals.py` (inbox and log), `dispatch.py` (to workers), `reports.py` (back from them), `hedges.py` (slow
ones), `alarms.py`, `guard.py` (breakers), `admission.py`, `expected.py` (when things will end), `placing.py` (regions).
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
from node.coordinator.leader.reads.why import LeaderView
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
from node.coordinator.state.effects import Effects, ReadyAttempt, TimerSet
from node.coordinator.state.executions.enum_constants import STAGE_ACTIVE
from node.coordinator.state.feature_levels import ANALYTICS_LEVEL
from node.coordinator.state.flow_control.breakers import BreakerRules
from node.coordinator.state.state import AttemptKey, Execution, Stage, State, is_doomed, scopes_of
from node.worker.messages import AttemptLoss

log = logging.getLogger(__name__)

ROW_TIMERS_DELAY_S, ROW_TIMERS_PAUSE_S = 0.5, 0.005
"""The alarms of tables are set in parts that take some 1 ms each. A new leader does first what is urgent: dates are not
known to it for a second (Alarms.wall)."""
SUSPEND_THRESHOLD_S: Final = 0.5
"""The event loop's time lags behind the world's by less, unless the machine has slept."""


class Leader:
    """Owner of the inbox, the scheduler and the timers of one replica, active while it leads."""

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
        self._handles: set[asyncio.TimerHandle] = set()  # retries and requeues to come
        self._deadlines: dict[object, tuple[float, Callable[[], None], asyncio.TimerHandle]] = {}
        """Of cluster time, by name: when, what, and the timer for it."""
        self._clock_offset = clock.monotonic() - self._loop.time()
        self._idle_since: dict[bytes, float] = {}  # definitions without references -> since when
        self._dropping: set[bytes] = set()
        self._definitions_seen = 0  # how many stayed at the last look
        self._takeover: TakeOver | None = None
        self.begin_takeover: Callable[[], TakeOver | None] = _no_takeover
        """Whom a new leader asks what runs. None: nobody; what may be running is decided at once."""
        self.on_leadership_change: list[Callable[[bool], None]] = []
        """Called with True when this node has begun to lead, with False when it has stopped."""

    # ---- office -----------------------------------------------------------------------------------------------

    def lead(self, journal: ProposalLog) -> None:
        """This replica leads and has applied everything committed: take up the work from the state."""
        if self.is_leading:
            self.follow()  # it was deposed and elected again within a moment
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
        now = self._clock.wall()  # the voters' clocks are not known yet, and this is only for their order
        parts = chain.from_iterable(rows.timers(now) for rows in state.more.values())
        self.later(ROW_TIMERS_DELAY_S, lambda: self._load_row_timers(parts))
        self.breakers.load_from_state()
        self.dispatcher.schedule()
        for listener in self.on_leadership_change:
            listener(True)

    def _load_row_timers(self, parts: Iterator[Sequence[TimerSet]]) -> None:
        """Alarms of tables, a part at a time: a hundred thousand at once would take as long as an election."""
        some = next(parts, None)
        if some is not None:
            self.timers.set(some)
            self.later(ROW_TIMERS_PAUSE_S, lambda: self._load_row_timers(parts))

    def observe_time(self, time: float, late_s_max: float = math.inf) -> None:
        """Cluster time by the leader's word, for when this node takes over: a log at rest tells none."""
        if not self.is_leading:
            self._cluster_clock.observe(time, late_s_max)

    @property
    def membership(self) -> MembershipTables:
        """Who belongs to the cluster, as far as this replica has applied."""
        return self._replica.state.membership

    @property
    def state(self) -> State:
        """What this replica has applied."""
        return self._replica.state

    @property
    def cluster_level(self) -> int:
        """The feature level (levels.py)."""
        return self._replica.state.level

    @property
    def cluster_time(self) -> float:
        """Now, by this node's idea of it."""
        return self._cluster_clock.now()

    @property
    def loop_time(self) -> float:
        """Now, as `Worker.handed` has it."""
        return self._loop.time()

    # ---- taking over ------------------------------------------------------------------------------------------

    @property
    def takeover(self) -> TakeOver | None:
        """What is held since this node began to lead; None when all of it is decided."""
        return self._takeover

    def adopt(
        self, worker_id: str, running: Iterable[AttemptKey], ended: Iterable[AttemptKey]
    ) -> list[AttemptKey]:
        """An attached worker has these, and reports of those on its way. The answer: what it must stop."""
        reported = (
            self.proposer.pending_outcomes()
        )  # since the report: no other outcome of these would free a slot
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
            return False  # it has ended since, and only waits here to be forgotten
        self.scheduler.adopt(worker_id, ready)
        if runs:
            self.dispatcher.watch_heartbeats(ready)
            if not self.should_run(ready):
                (self.dispatcher.let_end if ready.program.writes[key[1]] else self.scheduler.stop)(key)
        return True

    def suspend_heartbeats(self, worker_id: str) -> None:
        """The link to this worker is down: its attempts owe no heartbeats until it has reported anew."""
        worker = self.scheduler.workers.get(worker_id)
        if worker is not None:
            self.dispatcher.heartbeats.suspend(worker.running)

    def should_run(self, ready: ReadyAttempt) -> bool:
        """Is this attempt to run? Not if a loop around its own has failed, either."""
        if not is_current(ready):
            return False
        is_nested = len(ready.scope.path) > 1
        return not (is_nested and is_doomed(ready.execution, ready.program, ready.scope))

    def requeue_undelivered(self, worker_id: str, received: set[AttemptKey]) -> None:
        """An attached worker has told what it has: what was sent to it and never came is handed out again."""
        worker = self.scheduler.workers[worker_id]
        for key in [key for key in worker.running if key not in received]:
            ready = self.scheduler.release(worker_id, key)
            if not self.scheduler.is_running(key):
                self.dispatcher.heartbeats.pop(key)
            reason = "the link to the worker broke before the task reached it"
            self.reports.handle_loss(key, ready, AttemptLoss("not_taken", reason, False, False))

    def decide_takeover(self, receipt: CommitReceipt) -> None:
        """Everybody who is up has reported, or the time for it is over. `receipt`: for what becomes of the rest."""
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
        """Nobody knows whether an active attempt that no worker has did run: a write is in doubt, others go again."""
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
        """Attempts that a command speaks of which is not applied yet, or that wait to be handed out again."""
        return self.proposer.pending_outcomes().union(self.reports.requeues, self._aside)

    def view(self) -> LeaderView:
        """What `why` needs to know beside the state."""
        takeover = self._takeover
        return LeaderView(
            now=self._cluster_clock.now(),
            worker_of=self.scheduler.who_runs,
            queue_position=self.scheduler.queue_position,
            awaits_grant=self.scheduler.knows,
            awaits_takeover=lambda key: takeover is not None and key in takeover,
            awaited=takeover.awaited if takeover is not None else frozenset(),
            in_transit=self.attempts_in_transit(),
            waits_for=self.dispatcher.waits_for,
            longer_than=self.eta.longer_than,
        )

    def orphaned_attempts(self, x: Execution, in_transit: set[AttemptKey]) -> list[ReadyAttempt]:
        """Attempts of an execution that should be here or at a worker, and are not. Always empty, unless by a bug."""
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
        """An attempt that was set aside, and did not run."""
        key = key_of(ready)
        if key in self._aside:  # else this node has stopped leading since, and a new leader decides
            self._aside.remove(key)
            self.redispatch(ready)

    def redispatch(self, ready: ReadyAttempt) -> None:
        """It certainly did not run, and nobody has it: it has its turn again, or is withdrawn if it is not wanted."""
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
        """Treat an attempt that nobody has as after a restart."""
        self._recover_attempt(ready, set())
        self.dispatcher.schedule()

    def follow(self) -> None:
        """Somebody else leads now, or nobody: drop what is volatile, tell who waits."""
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
        """Call it then, if this node has led all the time."""

        def run() -> None:
            self._handles.discard(handle)
            if self.is_leading:
                callback()

        handle = self._loop.call_later(delay_s, run)
        self._handles.add(handle)
        return handle

    def later_in_cluster_time(self, name: object, delay_s: float, callback: Callable[[], None]) -> None:
        """The same for a deadline that comes also while the machine sleeps. One for each `name`: the newest counts."""
        self.cancel_in_cluster_time(name)

        def run() -> None:
            del self._deadlines[name]
            callback()

        self._deadlines[name] = (self.cluster_time + delay_s, run, self.later(delay_s, run))

    def cancel_in_cluster_time(self, name: object) -> None:
        """Nothing is called for this name, if anything was to be."""
        found = self._deadlines.pop(name, None)
        if found is not None:
            self.cancel_later(found[2])

    def detect_suspend(self) -> None:
        """Called each second: the timers of the event loop stood still while the machine slept, and are set anew."""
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
        """What `later` was to call is not called."""
        handle.cancel()
        self._handles.discard(handle)

    # ---- effects ----------------------------------------------------------------------------------------------

    def on_applied(self, batch: c.Batch[Any], fx: Effects) -> None:
        """A batch took effect. On every replica; only a leader has something to do."""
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
        if (
            self.scheduler.paused_queues is not self._replica.state.paused_queues
        ):  # a snapshot has brought others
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
                continue  # ready, and terminated, in the same batch
            elif ready.attempt.number == ready.number and ready.attempt.stage == STAGE_ACTIVE:
                self.proposer.submit(c.Withdrawn(*key_of(ready)))  # ready, and ending, in the same batch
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

    # ---- workers ----------------------------------------------------------------------------------------------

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
        """A worker is there and takes up to `capacity` attempts at once. With `slots` it is given no more ahead than
        keeps these busy (ahead.py)."""
        window = PrefetchWindow(slots, self._settings.ahead_s) if slots is not None else None
        worker = Worker(worker_id, sink, capacity, queues, labels, window)
        worker.since = self._loop.time()
        self.scheduler.add_worker(worker)
        self.placement.on_worker_attached(worker)
        if worker.is_preemptible:
            self.dispatcher.on_preemptible_worker()
        self.dispatcher.schedule()

    def set_capacity(self, worker_id: str, capacity: int) -> None:
        """A worker has more or fewer slots than before. 0: it finishes what it has and gets nothing more."""
        worker = self.scheduler.workers.get(worker_id)
        if worker is None:
            return
        worker.credits = capacity
        if worker.capacity != capacity and not worker.is_drained:
            self.scheduler.needs_sized_pass |= not worker.capacity
            worker.capacity = capacity
            self.dispatcher.schedule()

    def detach(self, worker_id: str, reason: str, receipt: CommitReceipt | None = None) -> None:
        """A worker is gone for good (its lease has ended): what it had is lost, and may have run."""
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
        """This node leads no more: what the worker has is another leader's to decide."""
        self.scheduler.remove_worker(worker_id)

    def has_writes(self, worker_id: str) -> bool:
        """Does this worker run an attempt that may write?"""
        worker = self.scheduler.workers.get(worker_id)
        return worker is not None and any(
            ready.program.writes[ready.attempt.segment] for ready in worker.running.values()
        )

    # ---- definitions ------------------------------------------------------------------------------------------

    def has_definition(self, plan: bytes) -> bool:
        """May a start rely on this definition being in the state when it is applied?"""
        return plan in self._replica.state.definitions and plan not in self._dropping

    def has_many_new_definitions(self) -> bool:
        """Since the last look at them, or since this node leads: a new leader may find a thousand times too many."""
        more = len(self._replica.state.definitions) - len(self._dropping) - self._definitions_seen
        return self.is_leading and more > self._settings.definitions_idle_max // 2

    def drop_idle_definitions(self) -> None:
        """Propose to forget definitions that nothing has referred to for `definition_keep_s`, and those that have been
        idle for longest of more than `definitions_idle_max`."""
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
    """Workers here are attached by hand: nobody else can have anything."""
    return None
