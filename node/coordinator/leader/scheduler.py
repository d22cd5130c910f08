"""The leader's view of work: what is ready, who has room, what is out. Volatile: rebuilt from the state.

Attempts of one queue that ask for the same labels wait in one lane. What a worker gets next, of all that it may take:

1. A write that had its turn: it was granted for a slot, or could not be started. Were the slot given to the next, more
   and more would be granted that do not run (docs/adr/0005-write-attempts-are-granted-by-a-window.md).
2. Of each queue one hand-out in `aging_every` goes to what has waited `aging_s`, the longest waiting first. Beside
   other flows of its own priority that is no greater part of the time.
3. Else the highest priority, in whatever lane it waits. Queues that have work of it take turns.
4. Within a queue and priority the *flow* that has had least: the time that it occupies, divided by its weight, is
   counted in an `Account`, as expected at the hand-out and set right by the report; a flow that comes back after a
   pause, or was passed over, starts with what the flow served last has (start-time fair queueing, as in stride
   schedulers), so that nobody saves up. Whoever pushes an attempt names its flow. The flows of a tenant with a share
   divide that among them.
5. Within a flow first in, first out. Others than writes that could not be started come back in front of their priority.

Each hand-out costs the logarithm of the number of lanes and flows, however much waits. docs/adr/0013-flow.md says why.
workers.py tells who gets it, nearest.py among regions; but while other lanes have work, a granted write goes where a
slot was kept for it.

Attempts with a size take no slot: they have the same order among themselves, and room.py tells who gets them. Those of
a tenant with a quota wait while that is used (bounds.py).

Nothing here is durable, and nothing needs to be: the state says which attempts are ACTIVE, workers say which they run.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from itertools import islice
from typing import Final

from node.coordinator.leader.bounds import Bounds
from node.coordinator.leader.lanes import (
    IDLE_LANES_MAX,
    PRIORITIES,
    Account,
    Claim,
    Labels,
    Lane,
    LaneKey,
    Queue,
    Turns,
    Waiting,
)
from node.coordinator.leader.nearest import Nearest, Spread
from node.coordinator.leader.order import Order
from node.coordinator.leader.room import Rooms
from node.coordinator.leader.standing import Onlooker, Standing, WaitingReason
from node.coordinator.leader.workers import Asked, Candidates, Worker
from node.coordinator.state.access import Quota
from node.coordinator.state.effects import Ready
from node.coordinator.state.state import AttemptKey, Stage, size_of
from node.coordinator.state.usual import STAGE_ACTIVE, STAGE_QUEUED
from workflow.policy import PREFER

SIZED_AT_ONCE: Final = 32
"""Hand-outs of one look at attempts with a size: each one compares the workers."""


def labels_of(labels: Mapping[str, str]) -> tuple[Labels, Labels]:
    """(required, preferred) of the labels in a step's policy."""
    if not labels:
        return (), ()
    required = {name: value for name, value in labels.items() if not name.startswith(PREFER)}
    preferred = {
        name.removeprefix(PREFER): value for name, value in labels.items() if name.startswith(PREFER)
    }
    return tuple(sorted(required.items())), tuple(sorted(preferred.items()))


def key_of(ready: Ready) -> AttemptKey:
    """The attempt's name in the whole cluster."""
    return (ready.execution.id, ready.attempt.segment, ready.scope.path, ready.number)


def is_current(ready: Ready) -> bool:
    """Does the state still want this attempt dispatched (or granted)?"""
    attempt = ready.attempt
    return (
        attempt.number == ready.number
        and attempt.stage <= STAGE_ACTIVE
        and ready.scope.attempts.get(attempt.segment) is attempt
        and ready.scope.failed is None
        and not ready.execution.ending
        and not ready.execution.status
    )


def _accounts(turns: Turns, tenant: str, share: float, flow: str, weight: float) -> tuple[Account, Account]:
    """Of a tenant with a share, and of one of its flows; both have one more waiting."""
    account = turns.account(f"{tenant}\n", share)  # no flow is called so
    if account.inner is None:
        account.inner = Turns()
    return account, account.inner.account(flow, weight)


class Scheduler:
    """Owner of ready queues and workers. All methods are called on the event loop."""

    def __init__(self, *, aging_s: float = 300.0, aging_every: int = 4) -> None:
        self._aging_s = aging_s
        self._aging_every = aging_every
        self._queues: dict[str, Queue] = {}
        self._lanes: dict[LaneKey, Lane] = {}
        self._busy: dict[LaneKey, Lane] = {}  # those with work
        self._waiting: dict[AttemptKey, Waiting] = {}
        self._sized = Queue("")  # of all lanes with a size
        self._busy_sized: dict[Lane, None] = {}
        self.has_sized_news = False
        """One with a size has come, or room for one may have, since `assign_sized`."""
        self.bounds = Bounds(aging_s=aging_s, aging_every=aging_every)
        self._rooms = Rooms(self.bounds, aging_s=aging_s, aging_every=aging_every)
        self.charged: dict[AttemptKey, Waiting] = {}
        """Of what is out: those whose flow had others beside it."""
        self._asked: dict[AttemptKey, Worker] = {}
        self._where: dict[AttemptKey, Worker] = {}  # who runs it
        self._second: dict[AttemptKey, Worker] = {}  # who runs it too (hedges.py)
        self._by_tenant: defaultdict[str, int] = defaultdict(int)  # waiting attempts
        self._number = 0  # of attempts pushed
        self._turn = 0  # hand-outs
        self.workers: dict[str, Worker] = {}
        self.spread: Spread | None = None
        """None: they all stand in the leader's region."""
        self._onlooker = Onlooker(self._busy, self.workers, self._rooms, self.bounds, aging_s)
        self.on_worker: Callable[[], None] = lambda: None
        """One has come."""
        self.on_withdrawn: Callable[[], None] = lambda: None
        """An attempt has gone for which room or quota may have been kept: others are to be handed out."""
        self.paused_queues: Collection[str] = ()
        """Nothing of these is handed out. Whoever changes it has `assign` called."""
        self.dispatched_total = 0
        self.aged_total = 0  # of these: because they had waited long enough

    # ---- workers ---------------------------------------------------------------------------------------------

    def add_worker(self, worker: Worker) -> None:
        """A worker with room has come."""
        self.workers[worker.id] = worker
        self.has_sized_news = True
        self.on_worker()

    def remove_worker(self, worker_id: str) -> list[Ready]:
        """It is gone; these are what nobody but it had."""
        worker = self.workers.pop(worker_id, None)
        if worker is None:
            return []
        for key in worker.reserved:
            self._asked.pop(key, None)
            self.bounds.release(key)
        return [ready for key, ready in worker.running.items() if self._leave(worker, key)]

    def release(self, worker_id: str, key: AttemptKey) -> Ready | None:
        """An attempt of this worker has ended: its slot is free. None if it was not known to be there."""
        worker = self.workers.get(worker_id)
        ready = worker.running.pop(key, None) if worker is not None else None
        if worker is not None and ready is not None:
            if self._second:
                self._leave(worker, key)
            else:
                del self._where[key]
                if self.charged:
                    self.charged.pop(key, None)
                if self.bounds.claims:
                    self.bounds.release(key)
            if worker.holding and worker.holding.pop(key, None) is not None:
                self.has_sized_news = True
            handed = worker.handed.pop(key, None)
            if handed is not None:
                worker.work_s = worker.work_s - handed[1] if worker.handed else 0.0
            if worker.stopping:
                worker.stopping.pop(key, None)
            if worker.finishing:
                worker.finishing.pop(key, None)
            if worker.waiting:
                worker.waiting.pop(key, None)
        return ready

    def _leave(self, worker: Worker, key: AttemptKey) -> bool:
        """The worker does not run it any more. True: nobody does."""
        other = self._second.pop(key, None) if self._second else None
        if other is None:
            self._where.pop(key, None)
            self.charged.pop(key, None)
            self.bounds.release(key)
            return True
        if self._where[key] is worker:
            self._where[key] = other
        return False

    def another_for(self, key: AttemptKey, queue: str, required: Labels) -> Worker | None:
        """Who could run an attempt beside the worker that has it: the nearest with most room, or None."""
        if key in self._second:
            return None
        has = self._where[key]
        fitting = [
            w for w in self.workers.values() if w is not has and w.free > 0 and w.accepts(queue, required)
        ]
        return max(fitting, key=lambda worker: (-worker.way_s, worker.free), default=None)

    def share(self, ready: Ready, worker: Worker) -> None:
        """A second worker has this attempt."""
        key = key_of(ready)
        assert key in self._where, "somebody has it"
        assert key not in self._second, "two are enough"
        worker.running[key] = ready
        self._second[key] = worker

    def cancel(self, key: AttemptKey) -> None:
        """Tell whoever has it to stop, this once."""
        for where in (self._where, self._second):
            worker = where.get(key)
            if worker is not None:
                worker.sink.cancel(*key)

    def stop(self, key: AttemptKey, *, gently: bool = False) -> None:
        """Whoever has it is to stop. They are told now, and by `stop_again` until it has ended: words get lost."""
        for where in (self._where, self._second):
            worker = where.get(key)
            if worker is not None:
                worker.stopping[key] = gently and worker.stopping.get(key, True)
                worker.sink.cancel(*key, gently=gently)

    def let_finish(self, key: AttemptKey, *, cancelled: bool) -> None:
        """Tell the worker of a write not to start it, but to let it finish if it is running."""
        worker = self._where[key]
        worker.finishing[key] = cancelled
        worker.sink.give_back(key, cancelled=cancelled)

    def stop_again(self, worker_id: str) -> None:
        """Repeat `let_finish` and `stop` for the attempts that a worker still has, because messages can be lost."""
        worker = self.workers[worker_id]
        for key, cancelled in worker.finishing.items():
            worker.sink.give_back(key, cancelled=cancelled)
        for key, gently in worker.stopping.items():
            worker.sink.cancel(*key, gently=gently)

    def not_handed_out(self, key: AttemptKey) -> None:
        """`assign` gave this one to a worker, and it does not go there."""
        self.release(self._where[key].id, key)
        self.dispatched_total -= 1

    def adopt(self, worker_id: str, ready: Ready) -> Worker:
        """A worker that is here runs this attempt already; nobody else is known to."""
        worker = self.workers[worker_id]
        key = key_of(ready)
        assert key not in self._where, "an attempt is with one worker"
        worker.running[key] = ready
        self._where[key] = worker
        self.bounds.claim(key, ready)
        if (size := size_of(ready.program, ready.attempt)) is not None:
            worker.holding[key] = size, worker.since
        return worker

    def follow_quotas(self, quotas: Mapping[str, Quota]) -> None:
        """These bound what is out from here on. What waits has to be pushed `anew`."""
        out = [(key, ready) for _, key, ready in self.all_running()]
        out += [
            (key, asked.ready) for worker in self.workers.values() for key, asked in worker.reserved.items()
        ]
        self.bounds.follow(quotas, out)
        self.has_sized_news = True

    @staticmethod
    def set_right(entry: Waiting, occupied_s: float) -> None:
        """One of `charged` has ended, and occupied so much."""
        assert entry.charged_s is not None, "it had its turn"
        entry.account.set_right(occupied_s - entry.charged_s)
        if entry.inner is not None:
            entry.inner.set_right(occupied_s - entry.charged_s)

    @property
    def capacity(self) -> int:
        """Slots of all workers together."""
        return sum(worker.capacity for worker in self.workers.values())

    @property
    def running(self) -> int:
        """Attempts that are out."""
        return len(self._where)

    def is_running(self, key: AttemptKey) -> bool:
        """Is this attempt with a worker?"""
        return key in self._where

    def running_keys(self) -> list[AttemptKey]:
        """All that are."""
        return list(self._where)

    def has(self, worker_id: str, key: AttemptKey) -> bool:
        """Is it with this one?"""
        worker = self.workers.get(worker_id)
        return worker is not None and key in worker.running

    # ---- work ------------------------------------------------------------------------------------------------

    def __len__(self) -> int:
        return len(self._waiting)

    def push(
        self,
        ready: Ready,
        queue: str,
        priority: int,
        *,
        labels: tuple[Labels, Labels] = ((), ()),
        flow: str = "",
        weight: float = 1.0,
        share: float | None = None,
        claim: Claim | None = None,
        in_front: bool = False,
        anew: bool = False,
    ) -> None:
        """Queue an attempt. One that was granted, and with `in_front` one that had its turn, goes before its equals;
        if it writes, before all. `share`: of its tenant. `anew`: one that waits elsewhere moves here."""
        key = key_of(ready)
        asked = self._not_asked(key) if self._asked else None
        if asked is not None:
            in_front = True
        lane_key = (queue, *labels, claim)
        known = self._waiting.get(key)
        if known is not None:
            has_share = known.inner is not None
            if not anew or (known.lane.key == lane_key and has_share == (share is not None)):
                known.ready = ready
                if share is not None and has_share:
                    known.account.share = 1.0 / share
                return
            in_front = known.front
            self.withdraw(key)
        lane = self._busy.get(lane_key) or self._lane(lane_key)
        if not 0 <= priority < PRIORITIES:
            priority = 0 if priority < 0 else PRIORITIES - 1
        tenant, inner = ready.execution.tenant, None
        if share is None:
            account = lane.queue.turns_of(priority).account(flow, weight)
        else:
            account, inner = _accounts(lane.queue.turns_of(priority), tenant, share, flow, weight)
        self._number += 1
        self._by_tenant[tenant] += 1
        since = ready.attempt.since
        is_owed = in_front and ready.program.writes[key[1]]
        entry = Waiting(
            key, ready, lane, priority, account, self._number, since, in_front, is_owed, "", inner
        )
        if asked is not None:
            entry.granted_for, entry.charged_s = asked
        if lane.size is not None:
            self.has_sized_news = True
        self._waiting[key] = entry
        lane.push(entry)

    def _not_asked(self, key: AttemptKey) -> tuple[str, float | None] | None:
        """No room is kept for its grant any more. (where that was, what it was charged), if any was."""
        worker = self._asked.pop(key, None)
        if worker is None:
            return None
        worker.holding.pop(key, None)
        self.bounds.release(key)
        return worker.id, worker.reserved.pop(key).charged_s

    def _lane(self, key: LaneKey) -> Lane:
        """The lane, which gets work now."""
        lane = self._lanes.get(key)
        if lane is None:
            if len(self._lanes) > len(self._busy) + IDLE_LANES_MAX:
                self._forget_lanes()
            queue = self._queues.get(key[0])
            if queue is None:
                queue = self._queues[key[0]] = Queue(key[0])
            queue.lanes += 1
            is_sized = key[3] is not None and key[3].size is not None
            lane = self._lanes[key] = Lane(key, self._sized if is_sized else queue)
        self._busy[key] = lane
        if lane.size is not None:
            self._busy_sized[lane] = None
        return lane

    def _forget_lanes(self) -> None:
        for key in [key for key in self._lanes if key not in self._busy]:
            for level in filter(None, self._lanes.pop(key).levels):
                level.close()
            queue = self._queues[key[0]]
            queue.lanes -= 1
            if not queue.lanes:
                del self._queues[queue.name]

    @property
    def has_sized(self) -> bool:
        """Does an attempt with a size wait?"""
        return bool(self._busy_sized)

    def waiting_of(self, tenant: str) -> int:
        """Waiting attempts of one tenant."""
        return self._by_tenant.get(tenant, 0)

    def _remove(self, entry: Waiting) -> None:
        lane = entry.lane
        assert entry.ready is not None, "it still waits"
        tenant = entry.ready.execution.tenant
        self._by_tenant[tenant] -= 1
        if not self._by_tenant[tenant]:
            del self._by_tenant[tenant]
        lane.remove(entry)
        if not lane.count:
            del self._busy[lane.key]
            if lane.size is not None:
                del self._busy_sized[lane]

    def withdraw(self, key: AttemptKey) -> Ready | None:
        """Take an attempt out before it is handed out; None if it is not waiting."""
        entry = self._waiting.pop(key, None)
        if self._not_asked(key) is not None or (entry is not None and entry.lane.key[3] is not None):
            self.has_sized_news = True
            self.on_withdrawn()
        if entry is None:
            return None
        ready = entry.ready
        self._remove(entry)
        entry.lane.compact(entry)
        return ready

    def waiting_keys(self) -> list[AttemptKey]:
        """Of all that wait, those that came first before the others."""
        return list(self._waiting)

    def waiting(self, key: AttemptKey) -> Ready | None:
        """The attempt, if it is ready and not handed out."""
        entry = self._waiting.get(key)
        return entry.ready if entry is not None else None

    def knows(self, key: AttemptKey) -> bool:
        """Is it waiting here, asked a grant for, or with a worker?"""
        return key in self._waiting or key in self._asked or key in self._where

    def worker_of(self, key: AttemptKey) -> Worker | None:
        """Who runs it."""
        return self._where.get(key)

    def who_runs(self, key: AttemptKey) -> str | None:
        """The same for people; of a hedged attempt both."""
        found = [where[key].id for where in (self._where, self._second) if key in where]
        return " and ".join(found) or None

    def assign(
        self, now: float = float("-inf"), count_max: int | None = None, *, at: float = 0.0
    ) -> tuple[list[tuple[Worker, list[Ready]]], list[AttemptKey]]:
        """Hand out as much as there are slots for, up to `count_max`: (worker, attempts) to submit, and grants to be
        proposed. `now`: cluster time; `at`: the same moment as `Worker.handed` will have it."""
        batches: dict[str, list[Ready]] = {}
        grants: list[AttemptKey] = []
        free = []
        for worker in self.workers.values():
            worker.left = worker.free
            if worker.left > 0:
                free.append(worker)
        horizon = now - self._aging_s
        candidates: dict[LaneKey, Candidates | Nearest] = {}
        lanes = self._open_lanes() if free else ()
        order = Order(lanes, horizon, self._aging_every) if len(lanes) > 1 else None
        lane = next(iter(lanes), None)
        last_turn = self._turn + count_max if count_max is not None else -1
        while self._turn != last_turn:
            if order is not None:
                lane = order.first()
            if lane is None or (entry := lane.next(horizon, self._aging_every)) is None:
                break
            ready = entry.ready
            assert ready is not None, "what is next still waits"
            key = entry.key
            if not is_current(ready):
                del self._waiting[key]
                self._remove(entry)
                continue
            asks = (*lane.key[:3], None) if lane.tenant else lane.key
            found = candidates.get(asks)
            if found is None:
                found = candidates[asks] = (
                    Candidates(free, asks) if self.spread is None else Nearest(self.spread, asks, now, at)
                )
            cost_s = ready.program.costs_s[ready.attempt.segment]
            best = found.best(ready, cost_s)
            if best is None or (lane.tenant and not self.bounds.admits(entry)):
                if order is None:
                    break
                order.drop(lane)
                continue
            if entry.granted_for and order is not None and order.count > 1:
                best = self._kept_for(entry) or best  # the best slot may be the only one for another lane
            if self._take(entry, horizon, ready.program.occupies_s[key[1]]) and order is not None:
                order.renew()
            del self._waiting[key]
            best.left -= 1
            if lane.tenant:
                self.bounds.claim(key, ready)
            if ready.attempt.stage == STAGE_QUEUED:
                grants.append(key)
                best.reserved[key] = Asked(ready, entry.charged_s)
                self._asked[key] = best
                continue
            best.running[key] = ready
            work_s = 0.0 if ready.program.awaits[ready.attempt.segment] else cost_s
            best.handed[key] = at, work_s
            best.work_s += work_s
            self._where[key] = best
            self.dispatched_total += 1
            lane.queue.handed_total += 1
            if entry.charged_s is not None:
                self.charged[key] = entry
            batch = batches.get(best.id)
            if batch is None:
                batches[best.id] = [ready]
            else:
                batch.append(ready)
        return [(self.workers[worker_id], batch) for worker_id, batch in batches.items()], grants

    def assign_sized(
        self, now: float = float("-inf"), count_max: int | None = None, *, at: float = 0.0
    ) -> tuple[list[tuple[Worker, list[Ready]]], list[AttemptKey]]:
        """The same for attempts with a size: as many as there is room for; if more may go, there is news again."""
        self.has_sized_news = self.bounds.has_news = False
        batches: dict[Worker, list[Ready]] = {}
        grants: list[AttemptKey] = []
        lanes = [lane for lane in self._busy_sized if lane.key[0] not in self.paused_queues]
        placed = self._rooms.placed(lanes, self.workers.values(), self._rivals(), now, at, self._is_wanted)
        turn = self._turn
        for entry, worker, is_in_turn in islice(
            placed, SIZED_AT_ONCE if count_max is None else min(count_max, SIZED_AT_ONCE)
        ):
            key, ready, size = entry.key, entry.ready, entry.lane.size
            assert ready is not None, "it waits"
            assert size is not None, "its lane is one with a size"
            cost_s = ready.program.occupies_s[key[1]] * worker.slots_worth(size)
            self._take(entry, now - self._aging_s, cost_s, is_in_turn)
            del self._waiting[key]
            worker.holding[key] = size, at
            self.bounds.claim(key, ready)
            if ready.attempt.stage == Stage.QUEUED:
                grants.append(key)
                worker.reserved[key] = Asked(ready, entry.charged_s)
                self._asked[key] = worker
                continue
            worker.running[key] = ready
            worker.handed[key] = at, 0.0
            self._where[key] = worker
            self.dispatched_total += 1
            self._queues[entry.lane.key[0]].handed_total += 1
            if entry.charged_s is not None:
                self.charged[key] = entry
            batches.setdefault(worker, []).append(ready)
        self.has_sized_news = count_max != 0 and (
            self._rooms.has_let_go or self._turn == turn + SIZED_AT_ONCE
        )
        return list(batches.items()), grants

    @property
    def keeps_in_vain(self) -> bool:
        """Is a worker kept for an attempt whose quota has gone to others since? `assign_sized` finds out."""
        return self._rooms.keeps_in_vain

    @property
    def has_yielded(self) -> bool:
        """Has `assign_sized` left a quota to `assign`? What that does not take is for another look."""
        return self._rooms.has_yielded

    def _rivals(self) -> dict[str, list[Waiting]]:
        """Of tenants with a quota: who is next in each lane without a size for which a slot is free."""
        rivals: dict[str, list[Waiting]] = {}
        tenants = {lane.tenant for lane in self._busy_sized} if self.bounds.most else ()
        lanes = (
            [lane for lane in self._open_lanes() if lane.tenant and lane.tenant in tenants] if tenants else ()
        )
        free = [worker for worker in self.workers.values() if worker.free > 0] if lanes else ()
        for lane in lanes:
            if any(worker.accepts(*lane.key[:2]) for worker in free):
                first = (lane.owed[0],) if lane.owed else (lane.head(), lane.oldest())
                rivals.setdefault(lane.tenant, []).extend([each for each in first if each is not None])
        return rivals

    def _is_wanted(self, entry: Waiting) -> bool:
        """One that the state has moved on from is taken out."""
        if entry.ready is not None and is_current(entry.ready):
            return True
        del self._waiting[entry.key]
        self._remove(entry)
        return False

    def _kept_for(self, entry: Waiting) -> Worker | None:
        """The worker that a write was granted for, while it can still take it."""
        worker = self.workers.get(entry.granted_for)
        queue, required = entry.lane.key[:2]
        return worker if worker is not None and worker.left > 0 and worker.accepts(queue, required) else None

    def _open_lanes(self) -> Collection[Lane]:
        """Those with work for slots whose queue is not paused."""
        if not self.paused_queues and not self._busy_sized:
            return self._busy.values()
        lanes = self._busy.values()
        return [lane for lane in lanes if lane.size is None and lane.key[0] not in self.paused_queues]

    def _take(self, entry: Waiting, horizon: float, cost_s: float, is_in_turn: bool = True) -> bool:
        """It is handed out: count it. True: ranks may have become more urgent, as it is the turn of what has aged."""
        lane = entry.lane
        queue = lane.queue
        self._turn += 1
        if entry.is_owed:  # its turn is counted already
            self._remove(entry)
            return False
        queue.turn = self._turn
        is_due = False
        if entry.has_aged_turn:
            self.aged_total += 1
        elif queue.since_aged + 1 < self._aging_every:
            is_due = queue.give_to_other(entry.account, cost_s, self._aging_every)
        elif entry.since <= horizon:
            queue.give_to_aged(entry.account, cost_s, self._aging_s, self._aging_every)
            self.aged_total += entry is not lane.head()
            is_in_turn = False
        if not entry.front:
            entry.account.take(cost_s, is_in_turn=is_in_turn)
            if entry.inner is not None:
                entry.inner.take(cost_s, is_in_turn=is_in_turn)
            if entry.inner is not None or len(entry.account.turns.accounts) > 1:
                entry.charged_s = cost_s
        self._remove(entry)
        return is_due

    # ---- figures ---------------------------------------------------------------------------------------------

    def backlog(self) -> dict[str, int]:
        """Waiting attempts per queue."""
        counts: dict[str, int] = {}
        for (name, *_), lane in self._busy.items():
            counts[name] = counts.get(name, 0) + lane.count
        return counts

    def handed_out(self) -> dict[str, int]:
        """Attempts handed out per queue, since it was first heard of; one that was long without work begins anew."""
        return {name: queue.handed_total for name, queue in self._queues.items()}

    def room_for(self, queues: Iterable[str]) -> int:
        """How many attempts those workers are given at once that take one of these queues. A window that a pause has
        cut counts with its aim: it grows again only when enough is there to fill it."""
        return sum(
            max(worker.room, min(worker.capacity, int(worker.window.aim)) if worker.window else 0)
            for worker in self.workers.values()
            if worker.queues is None or not worker.queues.isdisjoint(queues)
        )

    def oldest(self) -> dict[str, float]:
        """Cluster time since which the attempt of each queue waits that has waited longest."""
        found: dict[str, float] = {}
        for (name, *_), lane in self._busy.items():
            entry = lane.oldest()
            if entry is not None:
                found[name] = min(found.get(name, entry.since), entry.since)
        return found

    def waiting_reasons(self) -> list[WaitingReason]:
        """Who could take what waits, lane by lane."""
        return self._onlooker.waiting_reasons()

    def standing(self, key: AttemptKey) -> Standing | None:
        """Where an attempt stands that waits for a worker; None if it does not. Linear in what waits of its flow."""
        entry = self._waiting.get(key)
        return self._onlooker.standing(entry) if entry is not None else None

    def why_not_taken(self, key: AttemptKey) -> str:
        """Why nobody has taken an attempt that waits, for people."""
        return self._onlooker.why_not_taken(self._waiting[key])

    def clear(self) -> None:
        """Forget what waits and what is asked for; workers and what they run stay."""
        self._queues.clear()
        self._lanes.clear()
        self._busy.clear()
        self._waiting.clear()
        self._by_tenant.clear()
        self._sized = Queue("")
        self._busy_sized.clear()
        self._rooms.kept.clear()
        self.bounds.unknown.clear()
        self.charged.clear()
        for key in list(self._asked):
            self._not_asked(key)

    def all_running(self) -> Iterator[tuple[Worker, AttemptKey, Ready]]:
        """Everything that is out."""
        for worker in self.workers.values():
            for key, ready in worker.running.items():
                yield worker, key, ready
