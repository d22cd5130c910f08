"""Who is next in a queue: lanes by label, levels by priority, lines by flow. scheduler.py tells the order."""

from __future__ import annotations

import heapq
from collections import deque
from typing import Final, NamedTuple

from msgspec import Struct

from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.state import AttemptKey
from node.language.messages import ResourceSize

PRIORITIES: Final = 10
WEIGHT_MIN: Final = 0.001
WEIGHT_MAX: Final = 1000.0
IDLE_LANES_MAX: Final = 256
"""Lanes without work that are kept for what comes next; above it they go."""
IDLE_ACCOUNTS_MAX: Final = 1024
"""Flows without work that are kept although they have nothing to remember."""
STALE_MAX: Final = 1024  # withdrawn attempts that a list may hold beside as many as wait in it
AGED_RANK: Final = -PRIORITIES  # rank of what has waited long enough; that of priority p is -p
OWED_RANK: Final = AGED_RANK - 1  # rank of a write that had its turn
SURCHARGE_S_MAX: Final = 60.0
"""Of one attempt that took longer than was thought: others may have come only when it was nearly over."""
CREDIT_S_MAX: Final = 5.0
"""By so much a flow that was charged too much, or passed over, may fall behind the others: nobody saves up."""

Labels = tuple[tuple[str, str], ...]
"""Sorted (name, value) pairs."""
SANDBOX_LABEL: Final = ("", "walls")
"""Among required labels: the worker has to have walls (walled.py). No label of a worker stands for that."""
PACKAGE_LABEL: Final = "="
"""The name of a required label whose value is a pin: the worker has to have that package."""
NON_PREEMPTIBLE_LABEL: Final = ("", "a node that is not pre-emptible")
"""Among required labels, as WALLS: of a write that does not ask for such a node."""
NO_DRILL_LABEL: Final = ("", "a node that no drill keeps from writes")
"""The same: of every write, while there is a drill."""


class LaneClaim(NamedTuple):
    """What the attempts of a lane take beside their turn."""

    size: ResourceSize | None  # None: a slot
    tenant: str  # whose quota they count against; "": there is none
    step: tuple[bytes, int] | None = None  # with a size, (plan, segment): a short one may pass a long one


LaneKey = tuple[str, Labels, Labels, LaneClaim | None]
"""(queue, required labels, preferred labels, claim)."""
Rank = tuple[int, int, int, float, float, int]
"""(-priority, turn of the queue, 0 in front or 1, what the flow has had, the same within its tenant, number): the least
goes first."""


def with_sandbox_label(required: Labels, needs_sandbox: bool) -> Labels:
    """These labels, with WALLS or without."""
    others = tuple([each for each in required if each != SANDBOX_LABEL]) if required else ()
    return (SANDBOX_LABEL, *others) if needs_sandbox else others


class FlowAccount:
    """How much time a flow has had of a queue at one priority, in all lanes, divided by its weight."""

    __slots__ = ("inner", "key", "ledger", "lines", "share", "virtual_time", "waiting")

    def __init__(self, key: str, ledger: FairShareLedger) -> None:
        self.key = key
        self.ledger = ledger
        self.share = 1.0  # what one second counts: 1 / weight
        self.virtual_time = ledger.now
        self.waiting = 0
        self.lines: dict[PriorityLevel, FlowQueue] = {}  # that are listed
        self.inner: FairShareLedger | None = (
            None  # of a tenant with a share: the flows among which that is divided
        )

    def charge(self, cost_s: float, *, is_in_turn: bool = True) -> None:
        """One more hand-out, which is likely to occupy so much. Not in turn: others have had less, and could go."""
        virtual_time, now = self.virtual_time, self.ledger.now
        if virtual_time < now:  # it was passed over, as it waited for a quota or for other workers
            virtual_time = max(virtual_time, now - CREDIT_S_MAX * self.share)
        elif is_in_turn:
            self.ledger.now = virtual_time
        self.virtual_time = virtual_time = virtual_time + self.share * cost_s
        if virtual_time > self.ledger.highest:
            self.ledger.highest = virtual_time

    def correct_charge(self, more_s: float) -> None:
        """An attempt has occupied so much more than it was charged, or less."""
        least = min(self.virtual_time, self.ledger.now - CREDIT_S_MAX * self.share)
        self.virtual_time = max(self.virtual_time + self.share * min(more_s, SURCHARGE_S_MAX), least)
        self.ledger.highest = max(self.ledger.highest, self.virtual_time)
        if more_s < 0:
            for level, line in self.lines.items():
                level.reposition(line)


class FairShareLedger:
    """The accounts of one queue and priority. `now`: what the flow that was served last had before. When
    nothing waits all begin alike, with the `most` that one has had: what it took then, nobody else wanted."""

    __slots__ = ("_prune_at", "accounts", "highest", "now", "waiting")

    def __init__(self) -> None:
        self._prune_at = 2 * IDLE_ACCOUNTS_MAX  # accounts at which idle ones are looked for
        self.accounts: dict[str, FlowAccount] = {}
        self.now = self.highest = 0.0
        self.waiting = 0

    def account(self, flow: str, weight: float) -> FlowAccount:
        """Of a flow that has one more waiting. Its weight is the one that was said last."""
        if not self.waiting:
            self.now = self.highest
        self.waiting += 1
        found = self.accounts.get(flow)
        if found is None:
            if len(self.accounts) >= self._prune_at:
                self._prune_idle()
            found = self.accounts[flow] = FlowAccount(flow, self)
        if weight != 1.0 or found.share != 1.0:
            found.share = 1.0 / min(max(weight, WEIGHT_MIN), WEIGHT_MAX)
        if not found.waiting and found.virtual_time < self.now:
            found.virtual_time = self.now
        found.waiting += 1
        return found

    def _prune_idle(self) -> None:
        """Drop idle accounts that would begin anew anyway."""
        accounts = self.accounts.values()
        retained = {
            account.key: account for account in accounts if account.waiting or account.virtual_time > self.now
        }
        if (
            len(retained) > IDLE_ACCOUNTS_MAX
        ):  # too many remember something: the idle ones lose up to one hand-out
            retained = {key: account for key, account in retained.items() if account.waiting}
        self.accounts = retained
        self._prune_at = 2 * max(len(retained), IDLE_ACCOUNTS_MAX)


class ReadyQueue:
    """What the lanes of one queue share."""

    __slots__ = ("_aged", "_aged_s", "dispatched_total", "lanes", "ledgers", "name", "since_aged", "turn")

    def __init__(self, name: str) -> None:
        self.name = name
        self.dispatched_total = 0
        self.turn = 0  # number of the hand-out that it had last
        self.ledgers: list[FairShareLedger | None] = [None] * PRIORITIES
        self.since_aged = 1 << 30  # hand-outs since the last one to what had aged
        self._aged: FlowAccount | None = None  # that had this one
        self._aged_s = 0.0  # what the flows that it passed are still to have
        self.lanes = 0

    def give_to_aged(self, account: FlowAccount, cost_s: float, aging_s: float, aging_every: int) -> None:
        """The turn of what has aged is taken. Among flows of one priority it is that part of the time too, not only
        of the hand-outs: else an old backlog of long tasks would have nearly all of it."""
        self.since_aged = 0
        self._aged, self._aged_s = account, min(cost_s * (aging_every - 1), aging_s)

    def give_to_other(self, account: FlowAccount, cost_s: float, aging_every: int) -> bool:
        """A hand-out between two of those turns. True: the next one is such a turn."""
        is_due = self.since_aged + 2 >= aging_every
        if self._aged is not None and account is not self._aged and account.ledger is self._aged.ledger:
            self._aged_s -= cost_s
            if is_due and self._aged_s > cost_s / 2:
                return False
        self.since_aged += 1
        return is_due

    def ledger_of(self, priority: int) -> FairShareLedger:
        """The accounts of one priority."""
        found = self.ledgers[priority]
        if found is None:
            found = self.ledgers[priority] = FairShareLedger()
        return found


class LaneEntry(Struct, eq=False):
    """An attempt in a lane. `ready` is None when it was taken or withdrawn: lists that hold it pass over it."""

    key: AttemptKey
    ready: ReadyAttempt | None
    lane: Lane
    priority: int
    account: FlowAccount
    number: int
    since: float
    front: bool
    is_owed: bool  # a write that had its turn: it is granted, so a crash leaves it in doubt while it waits
    granted_for: str = ""  # the worker whose slot was kept for it
    inner: FlowAccount | None = None  # of its flow, where `account` is that of its tenant
    charged_s: float | None = None  # when it had its turn
    has_aged_turn: bool = False  # a worker was kept for it: that was the turn of what has aged


class FlowQueue:
    """What one flow has waiting at one priority in one lane."""

    __slots__ = ("account", "entries", "inner", "listing")

    def __init__(self, account: FlowAccount) -> None:
        self.account = account
        self.entries: deque[LaneEntry] = deque()
        self.inner = PriorityLevel() if account.inner is not None else None  # has them instead
        self.listing: tuple[float, int, FlowQueue] | None = (
            None  # in the heap of its level; others there are stale
        )


class PriorityLevel:
    """One priority of a lane. The heap holds lines by what their flow had when they were put there. That grows,
    or the line is listed again."""

    __slots__ = ("count", "front", "heap", "lines", "stale")

    def __init__(self) -> None:
        self.count = 0
        self.stale = 0
        self.front: deque[LaneEntry] = deque()
        self.lines: dict[str, FlowQueue] = {}
        self.heap: list[tuple[float, int, FlowQueue]] = []

    def push(self, entry: LaneEntry) -> None:
        """Last of its line, or of those in front."""
        self.count += 1
        if entry.front:
            self.front.append(entry)
            return
        self._enqueue(entry, entry.account)

    def _enqueue(self, entry: LaneEntry, account: FlowAccount) -> None:
        line = self.lines.get(account.key)
        if line is None or line.account is not account:  # an account that is forgotten has nothing waiting
            line = self.lines[account.key] = account.lines[self] = FlowQueue(account)
            line.listing = (account.virtual_time, entry.number, line)
            heapq.heappush(self.heap, line.listing)
        if line.inner is None or entry.inner is None:
            line.entries.append(entry)
        else:
            line.inner._enqueue(entry, entry.inner)

    def reposition(self, line: FlowQueue) -> None:
        """Its flow has had less than was thought."""
        if line.listing is not None and line.account.virtual_time < line.listing[0]:
            line.listing = (line.account.virtual_time, line.listing[1], line)
            heapq.heappush(self.heap, line.listing)
            if len(self.heap) > 2 * len(self.lines) + STALE_MAX:
                self.heap = [each for each in self.heap if each is each[2].listing]
                heapq.heapify(self.heap)

    def head(self) -> LaneEntry | None:
        """Who is next here."""
        front = self.front
        while front:
            if front[0].ready is not None:
                return front[0]
            front.popleft()
        heap = self.heap
        while heap:
            virtual_time, number, line = listing = heap[0]
            if listing is not line.listing:
                heapq.heappop(heap)
                continue
            entries = line.entries
            while entries and entries[0].ready is None:
                entries.popleft()
            first = entries[0] if entries else line.inner.head() if line.inner is not None else None
            if first is None:
                heapq.heappop(heap)
                line.listing = None
                del line.account.lines[self]
                if self.lines.get(line.account.key) is line:
                    del self.lines[line.account.key]
            elif line.account.virtual_time > virtual_time or first.number != number:
                line.listing = (line.account.virtual_time, first.number, line)
                heapq.heapreplace(heap, line.listing)
            else:
                return first
        return None

    def count_before(self, entry: LaneEntry) -> int:
        """How many of its own flow are to go before one that waits here."""
        line = self.lines.get(entry.account.key)
        if line is not None and line.inner is not None and entry.inner is not None:
            line = line.inner.lines.get(entry.inner.key)
        ahead = 0
        for other in (*self.front, *(line.entries if line is not None else ())):
            if other is entry:
                break
            is_same_flow = other.account is entry.account and other.inner is entry.inner
            ahead += is_same_flow and other.ready is not None and not other.is_owed
        return ahead

    def compact(self) -> None:
        """Forget what was withdrawn."""
        self.stale = 0
        self.front = deque(entry for entry in self.front if entry.ready is not None)
        for line in self.lines.values():
            line.entries = deque(entry for entry in line.entries if entry.ready is not None)
            if line.inner is not None:
                line.inner.compact()

    def close(self) -> None:
        """Its lane is forgotten."""
        self.head()  # finds that nothing waits, and takes its lines from their accounts


class Lane:
    """Attempts of one queue that ask for the same labels, and claim the same."""

    __slots__ = ("ages", "count", "key", "levels", "mask", "older", "owed", "queue", "size", "tenant")

    def __init__(self, key: LaneKey, queue: ReadyQueue) -> None:
        self.key = key
        self.queue = queue  # those with a size have one together: they share the nodes, and no slots
        self.size, self.tenant, _ = key[3] or LaneClaim(None, "")
        self.levels: list[PriorityLevel | None] = [None] * PRIORITIES
        self.mask = 0  # bit p: something of priority p waits
        self.count = 0
        self.ages: deque[LaneEntry] = deque()  # in the order of `since`, as attempts become ready
        self.older: list[tuple[float, int, LaneEntry]] = []  # heap of those that came later than their equals
        self.owed: deque[LaneEntry] = deque()  # these go before all others; the first one still waits

    def push(self, entry: LaneEntry) -> None:
        """One more."""
        priority = entry.priority
        level = self.levels[priority]
        if level is None:
            level = self.levels[priority] = PriorityLevel()
        level.push(entry)
        self.mask |= 1 << priority
        self.count += 1
        if entry.is_owed:
            self.owed.append(entry)
        ages = self.ages
        if not ages or ages[-1].since <= entry.since:
            ages.append(entry)
        else:
            heapq.heappush(self.older, (entry.since, entry.number, entry))

    def remove(self, entry: LaneEntry) -> None:
        """It is taken, or withdrawn; whoever has it in a list finds out."""
        entry.ready = None
        entry.account.waiting -= 1
        entry.account.ledger.waiting -= 1
        if entry.inner is not None:
            entry.inner.waiting -= 1
            entry.inner.ledger.waiting -= 1
        self.count -= 1
        level = self.levels[entry.priority]
        assert level is not None, "it was pushed"
        level.count -= 1
        if not level.count:
            self.mask &= ~(1 << entry.priority)
        while self.owed and self.owed[0].ready is None:
            self.owed.popleft()
        ages = self.ages
        while ages and ages[0].ready is None:
            ages.popleft()
        if len(ages) > 2 * self.count + STALE_MAX:
            self.compact_ages()

    def compact(self, entry: LaneEntry) -> None:
        """This one was withdrawn: when many were, forget them."""
        level = self.levels[entry.priority]
        assert level is not None, "it was pushed"
        level.stale += 1
        if level.stale > level.count + STALE_MAX:
            level.compact()
        if len(self.older) > 2 * self.count + STALE_MAX:
            self.compact_ages()

    def compact_ages(self) -> None:
        """Forget who does not wait any more."""
        self.ages = deque(entry for entry in self.ages if entry.ready is not None)
        self.older = [line for line in self.older if line[2].ready is not None]
        heapq.heapify(self.older)

    def head(self) -> LaneEntry | None:
        """Who is next by priority and flow."""
        level = self.levels[self.mask.bit_length() - 1] if self.mask else None
        return level.head() if level is not None else None

    def oldest(self) -> LaneEntry | None:
        """Who has waited longest."""
        older = self.older
        while older and older[0][2].ready is None:
            heapq.heappop(older)
        oldest = self.ages[0] if self.ages else None
        if older and (oldest is None or older[0][0] < oldest.since):
            return older[0][2]
        return oldest

    def next(self, horizon: float, aging_every: int) -> LaneEntry | None:
        """Who is next of all: it may be the turn of what waits since before `horizon`."""
        if self.owed:
            return self.owed[0]
        if self.queue.since_aged + 1 >= aging_every:
            ages, older = self.ages, self.older
            if (ages and ages[0].since <= horizon) or (older and older[0][0] <= horizon):
                entry = self.oldest()
                if entry is not None and entry.since <= horizon:
                    return entry
        level = self.levels[self.mask.bit_length() - 1] if self.mask else None
        return level.head() if level is not None else None

    def rank(self, horizon: float, aging_every: int) -> Rank | None:
        """How urgent the next one is; it only ever becomes less so, but by aging and by new attempts."""
        entry = self.next(horizon, aging_every)
        if entry is None:
            return None
        if entry.is_owed:
            return (OWED_RANK, 0, 0, 0.0, 0.0, entry.number)
        turn = self.queue.turn
        if entry.since <= horizon and self.queue.since_aged + 1 >= aging_every:
            return (AGED_RANK, turn, 0, entry.since, 0.0, entry.number)
        return (
            -entry.priority,
            turn,
            1 - entry.front,
            0.0 if entry.front else entry.account.virtual_time,
            0.0 if entry.front or entry.inner is None else entry.inner.virtual_time,
            entry.number,
        )
