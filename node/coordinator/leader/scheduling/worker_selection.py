"""Workers as the scheduler sees them, and which of them gets an attempt.

A label is asked for with `name: value`, and preferred with `prefer:name: value`: of the workers that fit, those with
most of the preferred labels are taken first, and of these the one with most room. But a task that is known to take less
than its way to another node stays on the leader's own while little is to be done there. Regions that are
preferred count before all labels; nearest.py tells what distance counts.
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Mapping
from typing import Final, NamedTuple, Protocol

from node.coordinator.leader.scheduling.lanes import (
    NO_DRILL_LABEL,
    NON_PREEMPTIBLE_LABEL,
    PACKAGE_LABEL,
    SANDBOX_LABEL,
    Labels,
    LaneKey,
)
from node.coordinator.leader.scheduling.prefetch import PrefetchWindow
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.state import AttemptKey
from node.language.messages import ResourceSize
from node.language.policies.policy import labels_max
from node.language.policies.regions import REGION, regions_max
from node.language.policies.resources import CPU, MEMORY, PREEMPTIBLE, amounts_of
from node.resource_offer import ResourceOffer
from node.sites import site_of
from node.worker.capabilities import WorkerCapabilities
from node.worker.messages import TaskFrame

NOT_REPORTED: Final = "it has not told this leader yet"
UNPACKING: Final = "it is being unpacked"
SHORT_TASK_S: Final = 0.0002
"""What sending a task to another node, and its report back, takes of all processors together: a task that takes less
stays here."""
LOCAL_WORK_S: Final = 0.004
"""… while so much is to be done here for each slot. It waits no longer than it would be under way."""


class WorkerSink(Protocol):
    """Where tasks go: a pool of runners here, or a link to another node's."""

    def submit(self, tasks: list[TaskFrame]) -> None:
        """Run these. Each ends in exactly one outcome, given to the coordinator."""
        ...

    def cancel(
        self, execution_id: str, segment: int, path: tuple[int, ...], attempt: int, *, gently: bool = False
    ) -> None:
        """Stop this attempt; its outcome still comes. Nothing if it is unknown. `gently`: it may run to its end rather
        than take its runner with it."""
        ...

    def give_back(self, key: AttemptKey, *, cancelled: bool) -> None:
        """Return this attempt if it has not started, or else let it finish. `cancelled` sets its `ctx.cancelled`."""
        ...


class PendingGrant(NamedTuple):
    """A write whose grant is on its way, and what its flow was charged, if that is to be set right."""

    ready: ReadyAttempt
    charged_s: float | None


class Worker:
    """Somebody with runner slots. `capacity`: how many attempts it takes at once (its credits); `window`: how many of
    these it is given, as it orders nothing."""

    __slots__ = (
        "busy",
        "capabilities",
        "capacity",
        "credits",
        "dispatched",
        "finishing",
        "holding",
        "id",
        "is_drained",
        "is_drilled",
        "is_local",
        "labels",
        "left",
        "offer",
        "packages",
        "queues",
        "region",
        "reserved",
        "running",
        "since",
        "sink",
        "slots",
        "stopping",
        "votes",
        "waiting",
        "way_s",
        "window",
        "work_s",
    )

    def __init__(
        self,
        id: str,
        sink: WorkerSink,
        capacity: int,
        queues: frozenset[str] | None,
        labels: Mapping[str, str] | None = None,
        window: PrefetchWindow | None = None,
    ) -> None:
        self.id = id
        self.sink = sink
        self.capacity = capacity
        self.credits = capacity  # what that would be if its region were not drained
        self.queues = queues  # None: all
        self.labels = dict(labels or {})
        self.region = site_of(self.labels).region
        self.way_s = 0.0  # from the leader and back; 0: it stands in the leader's region
        self.is_drained = self.is_drilled = False  # its region
        self.capabilities: WorkerCapabilities | None = None
        self.offer: ResourceOffer | None = None
        self.packages: Mapping[str, str] = {}
        """By pin: why it lacks that; "": it has it. Empty for a moment after it has reported."""
        self.running: dict[AttemptKey, ReadyAttempt] = {}
        self.reserved: dict[AttemptKey, PendingGrant] = {}  # grants asked for: they will need a slot
        self.holding: dict[AttemptKey, tuple[ResourceSize, float]] = {}
        """(what, since when), of those among both that have a size: they take no slot."""
        self.since = 0.0  # when it came to this leader, by the clock of `handed`
        self.window = window  # None: all that it takes
        self.stopping: dict[AttemptKey, bool] = {}  # of these: what is to stop -> whether it was asked gently
        self.finishing: dict[AttemptKey, bool] = {}
        """Writes that may finish but must not start, each with whether its execution is cancelled."""
        self.dispatched: dict[AttemptKey, tuple[float, float]] = {}
        """(when, how much work it is likely to be), of what it was given by `assign`."""
        self.work_s = 0.0  # the latter together
        self.waiting: dict[AttemptKey, tuple[str, float]] = {}
        """(for which store, when that was heard), of those that wait: they are ahead of nothing, and in no window."""
        self.is_local = False  # it is on this node: nothing that goes there takes a link
        self.left = 0  # what `free` was, less what it was given since: while attempts are handed out
        self.slots = 1  # runners
        self.busy: float | None = None  # how many of them, in the mean; None: it does not tell
        self.votes = False  # may vote: it is here for more than its runners

    @property
    def prefetch_limit(self) -> int:
        """How many it is given at once."""
        if self.window is not None and self.window.size < self.capacity:
            return int(self.window.size)
        return self.capacity

    @property
    def free(self) -> int:
        """How many more it is given now."""
        limit = self.capacity
        if self.window is not None and self.window.size < limit:
            limit = int(self.window.size)
            if self.waiting:
                limit = min(limit + len(self.waiting), self.capacity)
        return limit - len(self.running) - len(self.reserved) + len(self.holding)

    @property
    def reserved_resources(self) -> ResourceSize:
        """What is reserved here."""
        sums: Counter[str] = Counter()
        for size, _ in self.holding.values():
            sums.update(amounts_of(size))
        return ResourceSize(sums.pop(CPU, 0), sums.pop(MEMORY, 0), tuple(sorted(sums.items())))

    @property
    def free_resources(self) -> dict[str, int]:
        """Of its offer, as `amounts_of`."""
        left = amounts_of(self.offer.size) if self.offer is not None else {CPU: 0, MEMORY: 0}
        for size, _ in self.holding.values():
            left[CPU] -= size.millicpu
            left[MEMORY] -= size.memory
            for name, count in size.counts:
                left[name] = left.get(name, 0) - count
        return left

    def dominant_share(self, size: ResourceSize) -> float:
        """What a second of so much counts in shares: its greatest part of this node, in processors."""
        total = amounts_of(self.offer.size if self.offer is not None else size)
        part = max([amount / max(total.get(name, 0), amount, 1) for name, amount in amounts_of(size).items()])
        return part * total[CPU] / 1000

    @property
    def is_preemptible(self) -> bool:
        """May it be taken away?"""
        return self.labels.get(PREEMPTIBLE[0]) == PREEMPTIBLE[1]

    def accepts(self, queue: str, required: Labels = ()) -> bool:
        """May attempts of this queue that ask for these labels go here?"""
        if self.queues is not None and queue not in self.queues:
            return False
        return not required or all(map(self._has, required))

    def _has(self, label: tuple[str, str]) -> bool:
        if label[0] == PACKAGE_LABEL:
            return self.packages.get(label[1]) == ""
        if label == NON_PREEMPTIBLE_LABEL:
            return not self.is_preemptible
        if label == NO_DRILL_LABEL:
            return not self.is_drilled
        return self.has_sandbox if label == SANDBOX_LABEL else self.labels.get(label[0]) == label[1]

    def why_lacks_package(self, pin: str) -> str:
        """Nothing if it has this package."""
        return self.packages.get(pin, NOT_REPORTED)

    @property
    def has_sandbox(self) -> bool:
        """Can it put steps behind them?"""
        return self.capabilities is not None and self.capabilities.has_sandbox

    @property
    def why_no_sandbox(self) -> str:
        """What it lacks for that, if anything."""
        if self.has_sandbox:
            return ""
        return (
            self.capabilities.why_no_sandbox if self.capabilities is not None else ""
        ) or "its release knows no walls"

    def preference_score(self, preferred: Labels) -> int:
        """How many of the preferred labels it has; a place further ahead among the regions is worth more than all."""
        score = 0
        for name, value in preferred:
            if name != REGION:
                score += self.labels.get(name) == value
            elif self.region in (regions := value.split(",")[:regions_max]):
                score += (regions_max - regions.index(self.region)) * (2 * labels_max + 1)
        return score


class WorkerCandidates:
    """Workers that take a lane's attempts, best first, with what they had left when they were put there."""

    __slots__ = ("_heap", "_local")

    def __init__(self, workers: list[Worker], lane: LaneKey) -> None:
        queue, required, preferred, _ = lane
        self._heap = [
            (-worker.preference_score(preferred), -worker.left, number, worker)
            for number, worker in enumerate(workers)
            if worker.accepts(queue, required)
        ]
        heapq.heapify(self._heap)
        self._local: Worker | None = None
        """The one on this node, if none is liked better and it has nothing of unknown length from another leader."""
        for score, _, _, worker in self._heap:
            if (
                worker.is_local
                and score == self._heap[0][0]
                and len(worker.dispatched) == len(worker.running)
            ):
                self._local = worker

    def best(self, ready: ReadyAttempt, cost_s: float) -> Worker | None:
        """Who gets this one, which is likely to take so long; None when nobody has room."""
        local = self._local
        if (
            local is not None
            and local.left
            and cost_s <= SHORT_TASK_S
            and local.work_s + cost_s <= LOCAL_WORK_S * local.slots
            and not (ready.attempt.failures or ready.attempt.lost)  # else it may fail for this node
        ):
            return local
        heap = self._heap
        while heap:
            score, busy, number, worker = heap[0]
            left = worker.left
            if not left:
                heapq.heappop(heap)
            elif left == -busy:
                return worker
            else:
                heapq.heapreplace(heap, (score, -left, number, worker))
        return None
