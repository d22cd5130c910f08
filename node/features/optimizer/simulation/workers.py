"""Reconstructs the workers of a recording, and the round-trip time of their tasks.

The cluster knows only its current members, so the past is inferred from which node ran which task. A node whose tasks
waited was full, which reveals its slot count. A node was absent if it ran nothing while tasks waited on similar nodes.
"""

from __future__ import annotations

import math
import random
import statistics
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from node.coordinator.leader.scheduling.lanes import Labels
from node.features.optimizer.simulation.background_work import TASK_DURATION_S_MIN, BackgroundWork
from node.features.optimizer.simulation.concurrency_timeline import ConcurrencyTimeline
from node.features.optimizer.simulation.messages import SimulationMember, WhatIfScenario, paper_workers_max
from node.features.optimizer.simulation.recording import UNKNOWN, AttemptRecording, WorkloadRecording
from node.features.optimizer.simulation.workflow_model import WorkflowModel
from node.language.messages import ResourceSize
from node.language.policies.resources import CPU, MEMORY, amounts_of
from node.schema.resource_offer import ResourceOffer

ROUND_TRIP_S_MAX: Final = 0.25
"""The longest wait with a free slot that counts as a round trip.

Longer waits are not simulated, which may make the baseline miss the recording.
"""
_DEFAULT_ROUND_TRIP_S: Final = 0.002
"""The round-trip time that is assumed if no task found a free slot."""
_WAITED_S: Final = 0.03
_RAN_S_MIN: Final = 0.01
"""The shortest task duration for which the tables show concurrency reliably."""
_TASKS_PER_WINDOW: Final = 200
_WAITED_MIN: Final = 5

WorkerKind = tuple[frozenset[str] | None, Labels]
_Task = tuple[float, float, float]
"""A task's (start, end, ready) times."""


@dataclass(frozen=True, slots=True)
class WorkerProfile:
    """A worker and its slots over time.

    `slots` holds (from time, count), with 0 while it is absent. `is_known` means that the node reported its slots, or
    was seen to be full.
    """

    id: str
    kind: WorkerKind
    offer: ResourceOffer | None
    slots: tuple[tuple[float, int], ...]
    is_known: bool = True

    def slots_at(self, at: float) -> int:
        """Return the worker's slot count at a time."""
        return self.slots[bisect_right(self.slots, (at, math.inf)) - 1][1]


@dataclass(slots=True)
class _NodeActivity:
    tasks: list[_Task] = field(default_factory=list)  # Tasks that occupied a slot.
    times: list[float] = field(default_factory=list)  # The end times of all tasks.
    queues: set[str] = field(default_factory=set)
    labels: dict[str, str] = field(default_factory=dict)
    sized: list[tuple[ResourceSize, tuple[float, float]]] = field(default_factory=list)


class RecordedWorkers:
    """The workers of a recording. `nodes` lists the current members, if they are known.

    Construction also sets `way_s`, the round-trip time, on each recorded attempt.
    """

    def __init__(
        self,
        recording: WorkloadRecording,
        model: WorkflowModel,
        background: BackgroundWork,
        nodes: Sequence[SimulationMember],
    ) -> None:
        self._since = recording.records[0].accepted
        self._until = max(record.accepted + record.duration_s for record in recording.records)
        self._members = {node.id: node for node in nodes}
        self._activity = _activity_by_node(recording, model, background)
        self._timelines = {
            id: ConcurrencyTimeline(task[:2] for task in activity.tasks)
            for id, activity in self._activity.items()
        }
        for node in nodes if "" not in self._activity else ():
            if node.takes_work and node.slots and node.joined_at <= self._since:
                self._activity.setdefault(node.id, _NodeActivity())
        self._last_end = max(max(activity.times, default=0.0) for activity in self._activity.values())
        self._waited: dict[WorkerKind, list[float]] = {}
        for id, activity in self._activity.items():
            waited = [ready for start, _, ready in activity.tasks if start - ready > ROUND_TRIP_S_MAX]
            self._waited.setdefault(self._kind(id), []).extend(waited)
        for waited in self._waited.values():
            waited.sort()
        busiest = sorted(self._activity, key=lambda id: (-len(self._activity[id].times), id))
        self.all: Final = [self._build_profile(id) for id in busiest]
        self.last: Final = [worker for worker in self.all if worker.slots[-1][1]]
        """The workers that were present at the end."""
        round_trips = sorted(self._estimate_round_trips(recording, model)) or [_DEFAULT_ROUND_TRIP_S]
        self.round_trip_s: Final = round_trips[len(round_trips) // 2]
        """The median round-trip time."""

    @property
    def are_too_many(self) -> bool:
        """Whether there are too many workers to simulate."""
        return len(self.last) > paper_workers_max or len(self.all) > 10 * paper_workers_max

    def slots_at(self, at: float) -> int:
        """Return the total slot count at a time."""
        return sum(worker.slots_at(at) for worker in self.all)

    def for_scenario(self, scenario: WhatIfScenario) -> list[WorkerProfile]:
        """Return the workers for a scenario.

        A new worker count is reached by copying the final workers in rotation, starting with one of each kind.
        """
        workers = self.all
        if scenario.workers is not None:
            firsts = list({worker.kind: worker for worker in reversed(self.last)}.values())[::-1]
            templates = firsts + [worker for worker in self.last if worker not in firsts]
            workers = [
                replace(each, id=str(number), slots=((-math.inf, each.slots[-1][1]),))
                for number in range(scenario.workers)
                for each in [templates[number % len(templates)]]
            ]
        if (slots := scenario.slots) is not None:
            workers = [
                replace(each, slots=tuple((at, had and slots) for at, had in each.slots)) for each in workers
            ]
        return workers

    def kinds_of(self, nodes: Sequence[str]) -> frozenset[WorkerKind]:
        """Return the kinds of the given nodes, which must have run a task."""
        return frozenset(map(self._kind, nodes))

    def _kind(self, id: str) -> WorkerKind:
        if (node := self._members.get(id)) is not None:
            return None if node.queues is None else frozenset(node.queues), tuple(sorted(node.labels.items()))
        activity = self._activity[id]
        return frozenset(activity.queues) if len(self._activity) > 1 else None, tuple(
            sorted(activity.labels.items())
        )

    def _build_profile(self, id: str) -> WorkerProfile:
        activity, node, kind = self._activity[id], self._members.get(id), self._kind(id)
        counts, was_full = self._slot_history(id, node.slots if node is not None else 0)
        absences = list(self._absences(activity, node, self._waited[kind]))
        whole = WorkerProfile(id, kind, None, tuple(counts))
        slots = {
            at: count for at, count in counts if not any(since <= at < until for since, until in absences)
        }
        for since, until in absences:
            slots[since] = 0
            if until < math.inf:
                slots[until] = whole.slots_at(until)
        offer = node.offer if node is not None and node.offer is not None else _infer_offer(activity.sized)
        return WorkerProfile(id, kind, offer, tuple(sorted(slots.items())), was_full or node is not None)

    def _slot_history(self, id: str, reported: int) -> tuple[list[tuple[float, int]], bool]:
        """Return the node's slot counts over time, and whether it was ever full."""
        tasks = sorted(self._activity[id].tasks)
        starts = range(0, max(len(tasks) - _TASKS_PER_WINDOW // 2, 1), _TASKS_PER_WINDOW)
        windows = [tasks[at : at + _TASKS_PER_WINDOW if at != starts[-1] else None] for at in starts if tasks]
        found = [
            (min(task[2] for task in some), *self._estimate_slots(id, some, reported)) for some in windows
        ]
        full = [count for _, count, is_full in found if is_full]
        counts = [(-math.inf, full[0] if full else max(reported, 1, *(count for _, count, _ in found)))]
        for at, count, is_full in found:
            had = counts[-1][1]
            if count > had or (is_full and count < had):
                counts.append((max(at, counts[-1][0] + 1e-3), count if is_full else max(count, reported)))
        return counts, bool(full)

    def _estimate_slots(self, id: str, tasks: list[_Task], reported: int) -> tuple[int, bool]:
        """Return (slots, True) if the node was full during these tasks, and otherwise (a lower bound, False)."""
        timeline = self._timelines[id]
        waits = [(max(ready + _WAITED_S, tasks[0][0]), start) for start, _, ready in tasks]
        waits = [(since, until) for since, until in waits if until > since]
        if (
            len(waits) >= _WAITED_MIN
            and statistics.fmean(end - start for start, end, _ in tasks) >= _RAN_S_MIN
        ):
            waited_s = sum(until - since for since, until in waits)
            level = sum(timeline.mean(since, until) * (until - since) for since, until in waits) / waited_s
            for slots in (reported, math.ceil(level - 0.1)):
                matches_slots = slots and 0.88 * slots <= level <= slots + 0.1
                if matches_slots and (slots == reported or self._peak(tasks) <= slots):
                    return slots, True
        peak = self._peak(tasks)
        if peak > reported > 0:  # Trust the reported count over a brief peak from late reports.
            usual = sorted(timeline.mean(start, end) for start, end, _ in tasks)[len(tasks) * 9 // 10]
            return (peak if usual > reported + 0.5 else reported), False
        return peak, False

    @staticmethod
    def _peak(tasks: list[_Task]) -> int:
        """Return the peak concurrency of the tasks' middle parts, which late reports barely affect."""
        cut = [(start, end, max((end - start) / 4, _RAN_S_MIN)) for start, end, _ in tasks]
        return ConcurrencyTimeline((start + margin, end - margin) for start, end, margin in cut).peak

    def _absences(
        self, activity: _NodeActivity, node: SimulationMember | None, waited: list[float]
    ) -> Iterator[tuple[float, float]]:
        """Yield the (since, until) periods in which the node was absent, in order."""
        is_gone = bool(self._members) and (node is None or not node.takes_work)
        near_the_end = self._until - max((self._until - self._since) / 20, 10.0)
        is_last = bool(activity.times) and max(activity.times) >= self._last_end
        spans = sorted(
            [(ready, end) for _, end, ready in activity.tasks] + [(at, at) for at in activity.times]
        )
        since = -math.inf
        for start, end in [*spans, (math.inf, math.inf)]:
            if start > since:
                have_waited = bisect_left(waited, start) - bisect_right(waited, since) >= _WAITED_MIN
                if start == math.inf:
                    if not is_last and (have_waited or (is_gone and since < near_the_end)):
                        yield since + 1e-3, start
                elif have_waited:
                    yield (
                        since + 1e-3,
                        start - ROUND_TRIP_S_MAX if start - since > 2 * ROUND_TRIP_S_MAX else start + 2e-3,
                    )
                elif since == -math.inf and node is not None and self._since < node.joined_at < start:
                    yield since, node.joined_at
                elif (
                    since == -math.inf and node is None and is_gone and start - ROUND_TRIP_S_MAX > self._since
                ):
                    yield since, start - ROUND_TRIP_S_MAX
            since = max(since, end)

    def _estimate_round_trips(self, recording: WorkloadRecording, model: WorkflowModel) -> list[float]:
        """Set the round-trip time of each attempt, and return the measured ones.

        For a task that found a free slot, the queue time is the round trip. Other tasks get a value sampled from those.
        """
        workers = {worker.id: worker for worker in self.all}
        round_trips, unresolved = [], []
        for step, attempts in recording.attempts.items():
            segment = model.segment_of[step]
            last = [attempt for attempt in attempts if attempt.queued_s != UNKNOWN]
            if segment.claim is not None and last:  # Its runner has to start first.
                round_trip_s = sorted(attempt.queued_s for attempt in last)[len(last) // 10]
                for attempt in last:
                    attempt.way_s = min(attempt.queued_s, round_trip_s)
                continue
            is_waiting, awaits = model.steps[step].segment.effect == "wait", step in recording.awaiting
            for attempt in last:
                round_trip_s = attempt.queued_s / (
                    attempt.items + 1 if segment.loop == "while_loop" else 1 + is_waiting
                )
                if round_trip_s <= ROUND_TRIP_S_MAX and (
                    awaits or self._was_free(attempt, workers[attempt.node], is_waiting)
                ):
                    attempt.way_s = round_trip_s
                    round_trips.append(round_trip_s)
                else:
                    unresolved.append((attempt, round_trip_s))
        rng = random.Random(0)  # noqa: S311
        most_s = 3 * statistics.median(round_trips) if round_trips else 0.0  # Do not sample cold starts.
        usual = [round_trip_s for round_trip_s in round_trips if round_trip_s <= most_s] or [
            _DEFAULT_ROUND_TRIP_S
        ]
        for attempt, round_trip_s in unresolved:
            attempt.way_s = min(rng.choice(usual), round_trip_s)
        return round_trips

    def _was_free(self, attempt: AttemptRecording, worker: WorkerProfile, is_twice: bool) -> bool:
        timeline, start = self._timelines[worker.id], attempt.end - attempt.ran_s
        full = 0.7 * (worker.slots_at(start) or 1)  # Above this, it may have waited at a runner.
        if not is_twice:
            return timeline.mean(start - attempt.queued_s, start) < full
        half_s = attempt.queued_s / 2
        return (
            max(timeline.mean(attempt.ready, attempt.ready + half_s), timeline.mean(start - half_s, start))
            < full
        )


def _activity_by_node(
    recording: WorkloadRecording, model: WorkflowModel, background: BackgroundWork
) -> dict[str, _NodeActivity]:
    found: dict[str, _NodeActivity] = {}
    has_names = any(attempt.node for attempts in recording.attempts.values() for attempt in attempts)
    for step, attempts in recording.attempts.items():
        segment, queue = model.segment_of[step], model.steps[step].policy.queue or "default"
        takes_slot = not segment.loop and segment.steps[-1] not in recording.awaiting
        by_node: dict[str, list[AttemptRecording]] = {}
        for attempt in attempts:
            if attempt.node or not has_names:
                by_node.setdefault(attempt.node, []).append(attempt)
            else:  # The attempt never reached a node.
                attempt.queued_s = UNKNOWN
        for node, ran in by_node.items():
            activity = found.setdefault(node, _NodeActivity())
            activity.queues.add(queue)
            activity.labels.update(segment.labels[0])
            activity.times += [attempt.end for attempt in ran]
            if segment.claim is not None and segment.claim.size is not None:
                activity.sized += [(segment.claim.size, attempt.span) for attempt in ran]
            elif takes_slot:
                activity.tasks += [
                    (
                        attempt.end - attempt.ran_s,
                        attempt.end,
                        attempt.end - attempt.ran_s - max(attempt.queued_s, 0.0),
                    )
                    for attempt in ran
                    if attempt.ran_s >= TASK_DURATION_S_MIN
                ]
    for other in background.others:
        for task in other.tasks:
            activity, lane = found.setdefault(task.node, _NodeActivity()), background.lanes[task.lane]
            activity.queues.add(lane.queue)
            activity.times.append(task.end)
            if lane.size is not None:
                activity.sized.append((lane.size, (task.begin, task.end)))
            else:
                activity.tasks.append((task.begin, task.end, task.ready))
    return found


def _infer_offer(sized: list[tuple[ResourceSize, tuple[float, float]]]) -> ResourceOffer | None:
    """Estimate the capacity of a node that did not report it, from its peak reservations."""
    if not sized:
        return None
    changes = sorted(
        ((at, sign, size) for size, span in sized for at, sign in zip(span, (1, -1), strict=True)),
        key=lambda change: change[:2],
    )
    reserved: dict[str, int] = {}
    peak: dict[str, int] = {}
    for _, sign, size in changes:
        for name, amount in amounts_of(size).items():
            reserved[name] = reserved.get(name, 0) + sign * amount
            peak[name] = max(peak.get(name, 0), reserved[name], amount)
    return ResourceOffer(ResourceSize(peak.pop(CPU, 0), peak.pop(MEMORY, 0), tuple(sorted(peak.items()))))
