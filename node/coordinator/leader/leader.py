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
from node.coordinator.leader.admission import Admission
from node.coordinator.leader.ahead import Window
from node.coordinator.leader.alarms import Alarms
from node.coordinator.leader.demand import Demand
from node.coordinator.leader.dispatch import Dispatching
from node.coordinator.leader.expected import Expectations
from node.coordinator.leader.guard import Guard
from node.coordinator.leader.hedges import Hedging
from node.coordinator.leader.needs import Needs
from node.coordinator.leader.placing import Placing
from node.coordinator.leader.proposals import Log, Proposing, Receipt
from node.coordinator.leader.reports import Reporting
from node.coordinator.leader.scheduler import Scheduler, is_current, key_of
from node.coordinator.leader.takeover import TakeOver
from node.coordinator.leader.waits import WaitingClients
from node.coordinator.leader.why import LeaderView
from node.coordinator.leader.workers import Worker, Workers
from node.coordinator.replica import Replica
from node.coordinator.run import commands as c
from node.coordinator.run.apply import outstanding
from node.coordinator.settings import Settings
from node.coordinator.state.breakers import BreakerRules
from node.coordinator.state.effects import Effects, Ready, TimerSet
from node.coordinator.state.levels import ANALYTICS_LEVEL
from node.coordinator.state.members import Membership
from node.coordinator.state.state import AttemptKey, Execution, Stage, State, is_doomed, scopes_of
from node.coordinator.state.usual import STAGE_ACTIVE
from node.worker.messages import Lost as LostOutcome

log = logging.getLogger(__name__)

ALARMS_AFTER_S, ALARMS_PAUSE_S = 0.5, 0.005
"""The alarms of tables are set in parts that take some 1 ms each. A new leader does first what is urgent: dates are not
known to it for a second (Alarms.wall)."""
SLEPT_S: Final = 0.5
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
        self.proposing = Proposing(settings, cluster_clock, rng, self.later, replica.read_ahead)
        self.scheduler = Scheduler(aging_s=settings.aging_s, aging_every=settings.aging_every)
        self.placing = Placing(self, settings.ahead_s)
        self.demand = Demand(self.scheduler)
        self.needs = Needs(self)
        self.admission = Admission(settings, self.proposing, self.scheduler)
        self.waiting_clients = WaitingClients(
            self.scheduler, self.proposing, settings.clients_waiting_min, self.admission.refused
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
        self.guard = Guard(self, rules, settings.breaker_windows_max)
        self.dispatching = Dispatching(self, replica, settings)
        self.reporting = Reporting(self, replica, settings)
        self.hedging = Hedging(self, settings)
        self.expectations = Expectations(self)
        self.expectations.usual.on_put = self.hedging.recorded
        self.alarms = Alarms(
            clock, cluster_clock, self.proposing.submit, per_tick_max=settings.timers_per_tick_max
        )
        self._aside: set[AttemptKey] = set()
        self._handles: set[asyncio.TimerHandle] = set()  # retries and requeues to come
        self._deadlines: dict[object, tuple[float, Callable[[], None], asyncio.TimerHandle]] = {}
        """Of cluster time, by name: when, what, and the timer for it."""
        self._ahead = clock.monotonic() - self._loop.time()
        self._idle_since: dict[bytes, float] = {}  # definitions without references -> since when
        self._dropping: set[bytes] = set()
        self._definitions_seen = 0  # how many stayed at the last look
        self._takeover: TakeOver | None = None
        self.begin_takeover: Callable[[], TakeOver | None] = _nothing_to_ask
        """Whom a new leader asks what runs. None: nobody; what may be running is decided at once."""
        self.on_office: list[Callable[[bool], None]] = []
        """Called with True when this node has begun to lead, with False when it has stopped."""

    # ---- office -----------------------------------------------------------------------------------------------

    def lead(self, journal: Log) -> None:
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
        self.proposing.open(journal)
        self.placing.follow()
        self.scheduler.paused_queues = state.paused_queues
        if state.limits != (limits := self._settings.limits.at_level(state.level)):
            self.proposing.submit(c.Configure(limits))
        ready, timers = outstanding(state)
        running = {key for _, key, _ in self.scheduler.all_running()}
        takeover = self._takeover = self.begin_takeover()
        no_write_is_out = state.regions.no_write_is_out
        for item in ready:
            if no_write_is_out and item.program.writes[item.attempt.segment] and self.wants(item):
                self.dispatching.push(item)
            elif takeover is not None and item.attempt.stage == Stage.ACTIVE:
                takeover.hold(item)
                self.scheduler.bounds.unknown.add(item.execution.tenant)
            else:
                self._take_up(item, running)
        log.info(
            "coordinating",
            extra={
                "event": "coordinator.leads",
                "executions": len(state.executions),
                "ready": len(ready),
                "timers": len(timers),
            },
        )
        self.alarms.set(timers)
        now = self._clock.wall()  # the voters' clocks are not known yet, and this is only for their order
        parts = chain.from_iterable(rows.timers(now) for rows in state.more.values())
        self.later(ALARMS_AFTER_S, lambda: self._fill(parts))
        self.guard.lead()
        self.dispatching.schedule()
        for listener in self.on_office:
            listener(True)

    def _fill(self, parts: Iterator[Sequence[TimerSet]]) -> None:
        """Alarms of tables, a part at a time: a hundred thousand at once would take as long as an election."""
        some = next(parts, None)
        if some is not None:
            self.alarms.set(some)
            self.later(ALARMS_PAUSE_S, lambda: self._fill(parts))

    def observe_time(self, time: float, late_s_max: float = math.inf) -> None:
        """Cluster time by the leader's word, for when this node takes over: a log at rest tells none."""
        if not self.is_leading:
            self._cluster_clock.observe(time, late_s_max)

    @property
    def membership(self) -> Membership:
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
        heard = self.proposing.heard()  # since the report: no other outcome of these would free a slot
        strangers = [key for key in running if key in heard or not self._adopt(worker_id, key, runs=True)]
        for key in ended:
            if key not in heard:
                self._adopt(worker_id, key, runs=False)
        self.dispatching.schedule()
        return strangers

    def _adopt(self, worker_id: str, key: AttemptKey, *, runs: bool) -> bool:
        if self.scheduler.is_running(key):
            if not self.scheduler.has(worker_id, key):
                return False
            if runs:
                self.dispatching.watch_heartbeats(self.scheduler.workers[worker_id].running[key])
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
            self.dispatching.watch_heartbeats(ready)
            if not self.wants(ready):
                (self.dispatching.let_end if ready.program.writes[key[1]] else self.scheduler.stop)(key)
        return True

    def unheard(self, worker_id: str) -> None:
        """The link to this worker is down: its attempts owe no heartbeats until it has reported anew."""
        worker = self.scheduler.workers.get(worker_id)
        if worker is not None:
            self.dispatching.heartbeats.excuse(worker.running)

    def wants(self, ready: Ready) -> bool:
        """Is this attempt to run? Not if a loop around its own has failed, either."""
        if not is_current(ready):
            return False
        is_nested = len(ready.scope.path) > 1
        return not (is_nested and is_doomed(ready.execution, ready.program, ready.scope))

    def missing(self, worker_id: str, has: set[AttemptKey]) -> None:
        """An attached worker has told what it has: what was sent to it and never came is handed out again."""
        worker = self.scheduler.workers[worker_id]
        for key in [key for key in worker.running if key not in has]:
            ready = self.scheduler.release(worker_id, key)
            if not self.scheduler.is_running(key):
                self.dispatching.heartbeats.ended(key)
            reason = "the link to the worker broke before the task reached it"
            self.reporting.lost(key, ready, LostOutcome("not_taken", reason, False, False))

    def decide_takeover(self, receipt: Receipt) -> None:
        """Everybody who is up has reported, or the time for it is over. `receipt`: for what becomes of the rest."""
        takeover, self._takeover = self._takeover, None
        if takeover is None:
            return
        verdict = takeover.decide()
        self.scheduler.bounds.unknown.clear()
        had_their_turn = verdict.above_window(self.state.limits.write_window)
        for ready in verdict.again:
            if self.wants(ready):
                self.dispatching.push(ready, again=key_of(ready) in had_their_turn)
            elif ready.attempt.number == ready.number and ready.attempt.stage == Stage.ACTIVE:
                self.proposing.submit(c.Withdrawn(*key_of(ready)), receipt=receipt)
        for ready in verdict.doubtful:
            self._take_up(ready, set(), receipt)
        if verdict.again or verdict.doubtful:
            log.info(
                "attempts of the last leader are decided",
                extra={
                    "event": "coordinator.taken_over",
                    "not_running": len(verdict.again),
                    "in_doubt": len(verdict.doubtful),
                },
            )
        self.dispatching.schedule()

    def _take_up(self, ready: Ready, running: set[AttemptKey], receipt: Receipt | None = None) -> None:
        """Nobody knows whether an active attempt that no worker has did run: a write is in doubt, others go again."""
        key = key_of(ready)
        if key in running or ready.execution.status:
            return
        writes = ready.program.writes[ready.attempt.segment]
        if ready.attempt.stage == Stage.ACTIVE and (writes or not is_current(ready)):
            reason = "the coordinator changed while the step may have been running"
            self.proposing.submit(c.Lost(*key, "coordinator_changed", reason, False), receipt=receipt)
            return
        self.dispatching.push(ready)

    def on_the_way(self) -> set[AttemptKey]:
        """Attempts that a command speaks of which is not applied yet, or that wait to be handed out again."""
        return self.proposing.heard().union(self.reporting.requeues, self._aside)

    def view(self) -> LeaderView:
        """What `why` needs to know beside the state."""
        takeover = self._takeover
        return LeaderView(
            now=self._cluster_clock.now(),
            worker_of=self.scheduler.who_runs,
            standing=self.scheduler.standing,
            is_asked=self.scheduler.knows,
            is_held=lambda key: takeover is not None and key in takeover,
            awaited=takeover.awaited if takeover is not None else frozenset(),
            on_the_way=self.on_the_way(),
            waits_for=self.dispatching.waits_for,
            longer_than=self.expectations.longer_than,
        )

    def adrift(self, x: Execution, on_the_way: set[AttemptKey]) -> list[Ready]:
        """Attempts of an execution that should be here or at a worker, and are not. Always empty, unless by a bug."""
        found: list[Ready] = []
        program = self._replica.state.definitions[x.plan].program
        for scope in scopes_of(x):
            for attempt in scope.attempts.values():
                if attempt.stage in (Stage.ACTIVE, Stage.QUEUED):
                    key = (x.id, attempt.segment, scope.path, attempt.number)
                    held = self._takeover is not None and key in self._takeover
                    if not held and not self.scheduler.knows(key) and key not in on_the_way:
                        found.append(Ready(x, scope, attempt, attempt.number, program))
        return found

    def set_aside(self, key: AttemptKey) -> Ready | None:
        """Take an attempt out of the ready queues until `put_back`; None if it is not there."""
        ready = self.scheduler.withdraw(key)
        if ready is not None:
            self._aside.add(key)
        return ready

    def put_back(self, ready: Ready) -> None:
        """An attempt that was set aside, and did not run."""
        key = key_of(ready)
        if key in self._aside:  # else this node has stopped leading since, and a new leader decides
            self._aside.remove(key)
            self.hand_out_again(ready)

    def hand_out_again(self, ready: Ready) -> None:
        """It certainly did not run, and nobody has it: it has its turn again, or is withdrawn if it is not wanted."""
        attempt = ready.attempt
        if self.wants(ready):
            self.dispatching.push(ready, again=True)
            self.dispatching.schedule()
        elif (
            attempt.number == ready.number
            and attempt.stage == Stage.ACTIVE
            and ready.scope.attempts.get(attempt.segment) is attempt
        ):
            self.proposing.submit(c.Withdrawn(*key_of(ready)))

    def rescue(self, ready: Ready) -> None:
        """Treat an attempt that nobody has as after a restart."""
        self._take_up(ready, set())
        self.dispatching.schedule()

    def follow(self) -> None:
        """Somebody else leads now, or nobody: drop what is volatile, tell who waits."""
        if not self.is_leading:
            return
        self.is_leading = False
        self._replica.follows_clock = True
        self.proposing.close()
        self._clear()
        for listener in self.on_office:
            listener(False)

    def _clear(self) -> None:
        self.scheduler.clear()
        self.placing.clear()
        self.demand.clear()
        self.alarms.clear()
        self._takeover = None
        self.reporting.requeues.clear()
        self.reporting.problems.clear()
        self._aside.clear()
        self.guard.clear()
        self.dispatching.clear()
        self.hedging.clear()
        self._idle_since.clear()
        self._dropping.clear()
        self._definitions_seen = 0
        for handle in self._handles:
            handle.cancel()
        self._handles.clear()
        self._deadlines.clear()

    def later(self, delay_s: float, act: Callable[[], None]) -> asyncio.TimerHandle:
        """Call it then, if this node has led all the time."""

        def run() -> None:
            self._handles.discard(handle)
            if self.is_leading:
                act()

        handle = self._loop.call_later(delay_s, run)
        self._handles.add(handle)
        return handle

    def later_in_cluster_time(self, name: object, delay_s: float, act: Callable[[], None]) -> None:
        """The same for a deadline that comes also while the machine sleeps. One for each `name`: the newest counts."""
        self.call_off_in_cluster_time(name)

        def run() -> None:
            del self._deadlines[name]
            act()

        self._deadlines[name] = (self.cluster_time + delay_s, run, self.later(delay_s, run))

    def call_off_in_cluster_time(self, name: object) -> None:
        """Nothing is called for this name, if anything was to be."""
        found = self._deadlines.pop(name, None)
        if found is not None:
            self.call_off(found[2])

    def look_for_sleep(self) -> None:
        """Called each second: the timers of the event loop stood still while the machine slept, and are set anew."""
        ahead = self._clock.monotonic() - self._loop.time()
        slept_s, self._ahead = ahead - self._ahead, ahead
        if slept_s < SLEPT_S or not self.is_leading:
            return
        log.info("the machine has slept", extra={"event": "coordinator.slept", "seconds": round(slept_s, 1)})
        self.alarms.look_again()
        for name, (due, run, handle) in list(self._deadlines.items()):
            self.call_off(handle)
            self._deadlines[name] = (due, run, self.later(max(due - self.cluster_time, 0.0), run))

    def call_off(self, handle: asyncio.TimerHandle) -> None:
        """What `later` was to call is not called."""
        handle.cancel()
        self._handles.discard(handle)

    # ---- effects ----------------------------------------------------------------------------------------------

    def applied(self, batch: c.Batch[Any], fx: Effects) -> None:
        """A batch took effect. On every replica; only a leader has something to do."""
        items = self.proposing.take(batch.token)
        if self.is_leading:
            self._perform(fx)
        if items is not None:
            self.proposing.answer(batch.token, items, fx.answers)
            for item in items:
                if type(item.command) is c.PauseQueue:
                    self.dispatching.schedule()
                elif type(item.command) is c.DropDefinitions:
                    self._dropping.difference_update(item.command.plans)

    def _perform(self, fx: Effects) -> None:
        if (
            self.scheduler.paused_queues is not self._replica.state.paused_queues
        ):  # a snapshot has brought others
            self.scheduler.paused_queues = self._replica.state.paused_queues
        placing, regions = self.placing, self._replica.state.regions
        if regions is not placing.followed or regions.revision != placing.revision:
            placing.follow()
        if fx.finished and placing.ways.is_spread:
            placing.finished(fx.finished)
        self.dispatching.follow_rules()
        self.alarms.drop(fx.timers_cleared)
        if fx.timers:
            self.alarms.set(fx.timers)
        for ready in fx.ready:
            if is_current(ready):
                self.dispatching.push(ready)
            elif ready.execution.status:
                continue  # ready, and terminated, in the same batch
            elif ready.attempt.number == ready.number and ready.attempt.stage == STAGE_ACTIVE:
                self.proposing.submit(c.Withdrawn(*key_of(ready)))  # ready, and ending, in the same batch
        for key in fx.cancels:
            self.dispatching.stop(key)
        for key in fx.ends:
            self.dispatching.let_end(key)
        for key in fx.held:
            waiting = self.scheduler.withdraw(key)
            if waiting is not None and waiting.attempt.stage == STAGE_ACTIVE:
                self.proposing.submit(c.Held(*key))
        for id in fx.breakers:
            self.guard.moved(id)
        for id in fx.released:
            self.guard.released(id)
        for id in fx.parked:
            self.guard.changed(id)
        if fx.ready or fx.parked:
            self.dispatching.schedule()

    # ---- workers ----------------------------------------------------------------------------------------------

    def attach(
        self,
        worker_id: str,
        sink: Workers,
        *,
        capacity: int,
        queues: frozenset[str] | None = None,
        labels: Mapping[str, str] | None = None,
        slots: int | None = None,
    ) -> None:
        """A worker is there and takes up to `capacity` attempts at once. With `slots` it is given no more ahead than
        keeps these busy (ahead.py)."""
        window = Window(slots, self._settings.ahead_s) if slots is not None else None
        worker = Worker(worker_id, sink, capacity, queues, labels, window)
        worker.since = self._loop.time()
        self.scheduler.add_worker(worker)
        self.placing.attached(worker)
        if worker.is_preemptible:
            self.dispatching.keep_writes_off()
        self.dispatching.schedule()

    def set_capacity(self, worker_id: str, capacity: int) -> None:
        """A worker has more or fewer slots than before. 0: it finishes what it has and gets nothing more."""
        worker = self.scheduler.workers.get(worker_id)
        if worker is None:
            return
        worker.credits = capacity
        if worker.capacity != capacity and not worker.is_drained:
            self.scheduler.has_sized_news |= not worker.capacity
            worker.capacity = capacity
            self.dispatching.schedule()

    def detach(self, worker_id: str, reason: str, receipt: Receipt | None = None) -> None:
        """A worker is gone for good (its lease has ended): what it had is lost, and may have run."""
        node = worker_id if self.cluster_level >= ANALYTICS_LEVEL else None
        worker = self.scheduler.workers.get(worker_id)
        for ready in self.scheduler.remove_worker(worker_id):
            key = key_of(ready)
            self.guard.ended(key)
            self.hedging.ended(ready, well=False)
            details, _ = self.dispatching.heartbeats.ended(key)
            lost = c.Lost(
                *key, "worker_lost", reason, False, details, node, self.reporting.count_lost(worker, key)
            )
            self.proposing.submit(lost, receipt=receipt)
        self.dispatching.schedule()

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

    def have_many_definitions_come(self) -> bool:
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
            self.proposing.submit(c.DropDefinitions(old))


def _nothing_to_ask() -> TakeOver | None:
    """Workers here are attached by hand: nobody else can have anything."""
    return None
