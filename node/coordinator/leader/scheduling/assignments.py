"""Tracks which worker runs each dispatched attempt, and tells workers to stop attempts."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from node.coordinator.leader.scheduling.lanes import Labels, LaneEntry
from node.coordinator.leader.scheduling.ready_attempts import key_of
from node.coordinator.leader.scheduling.resource_quota import ResourceQuotas
from node.coordinator.leader.scheduling.worker_selection import Worker
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.execution import AttemptKey
from node.coordinator.state.executions.scopes import size_of


class Assignments:
    """The attempts that are at workers. The scheduler adds them, and reports release them."""

    def __init__(
        self, workers: Mapping[str, Worker], quotas: ResourceQuotas, on_resources_freed: Callable[[], None]
    ) -> None:
        """Start without attempts. `on_resources_freed` is called when an attempt with `resources` is released."""
        self._workers = workers
        self._quotas = quotas
        self._on_resources_freed = on_resources_freed
        self.assigned: dict[AttemptKey, Worker] = {}  # The worker of each running attempt.
        self._hedged: dict[AttemptKey, Worker] = {}  # The second worker of a hedged attempt.
        self.charged: dict[AttemptKey, LaneEntry] = {}
        """Dispatched attempts whose flow had competitors, so that their charge needs correcting when they end."""

    def is_running(self, key: AttemptKey) -> bool:
        """Return whether the attempt is assigned to any worker."""
        return key in self.assigned

    def is_hedged(self, key: AttemptKey) -> bool:
        """Return whether two workers run the attempt."""
        return key in self._hedged

    def has(self, worker_id: str, key: AttemptKey) -> bool:
        """Return whether the attempt is assigned to this worker."""
        worker = self._workers.get(worker_id)
        return worker is not None and key in worker.running

    def worker_of(self, key: AttemptKey) -> Worker | None:
        """Return the worker that runs the attempt, if any."""
        return self.assigned.get(key)

    def who_runs(self, key: AttemptKey) -> str | None:
        """Return the id of the attempt's worker for display, or both ids if it is hedged."""
        found = [where[key].id for where in (self.assigned, self._hedged) if key in where]
        return " and ".join(found) or None

    def running_keys(self) -> list[AttemptKey]:
        """Return the keys of all dispatched attempts."""
        return list(self.assigned)

    def all_running(self) -> Iterator[tuple[Worker, AttemptKey, ReadyAttempt]]:
        """Yield every dispatched attempt with its worker."""
        for worker in self._workers.values():
            for key, ready in worker.running.items():
                yield worker, key, ready

    def adopt(self, worker_id: str, ready: ReadyAttempt) -> Worker:
        """Record that an attached worker already runs the attempt, which must not be assigned elsewhere."""
        worker = self._workers[worker_id]
        key = key_of(ready)
        assert key not in self.assigned, "an attempt is with one worker"
        worker.running[key] = ready
        self.assigned[key] = worker
        self._quotas.claim(key, ready)
        if (size := size_of(ready.program, ready.attempt)) is not None:
            worker.holding[key] = size, worker.since
        elif not ready.program.awaits[key[1]]:
            worker.in_slots[key] = 0.0
        return worker

    def release(self, worker_id: str, key: AttemptKey) -> ReadyAttempt | None:
        """Free the slot of an ended attempt. Returns the attempt, or None if it was not assigned to this worker."""
        worker = self._workers.get(worker_id)
        ready = worker.running.pop(key, None) if worker is not None else None
        if worker is not None and ready is not None:
            if self._hedged:
                self.unassign(worker, key)
            else:
                del self.assigned[key]
                if self.charged:
                    self.charged.pop(key, None)
                if self._quotas.claims:
                    self._quotas.release(key)
            if worker.holding and worker.holding.pop(key, None) is not None:
                self._on_resources_freed()
            handed = worker.dispatched.pop(key, None)
            if handed is not None:
                worker.work_s = worker.work_s - handed[1] if worker.dispatched else 0.0
            if key in worker.in_slots:
                del worker.in_slots[key]
            if worker.stopping:
                worker.stopping.pop(key, None)
            if worker.finishing:
                worker.finishing.pop(key, None)
            if worker.waiting:
                worker.waiting.pop(key, None)
        return ready

    def unassign(self, worker: Worker, key: AttemptKey) -> bool:
        """Unassign the attempt from the worker, and return whether that was its only worker."""
        other = self._hedged.pop(key, None) if self._hedged else None
        if other is None:
            self.assigned.pop(key, None)
            self.charged.pop(key, None)
            self._quotas.release(key)
            return True
        if self.assigned[key] is worker:
            self.assigned[key] = other
        return False

    @staticmethod
    def correct_charge(entry: LaneEntry, occupied_s: float) -> None:
        """Replace the estimated charge of an ended attempt from `charged` with the time that it actually occupied."""
        assert entry.charged_s is not None, "it had its turn"
        entry.account.correct_charge(occupied_s - entry.charged_s)
        if entry.inner is not None:
            entry.inner.correct_charge(occupied_s - entry.charged_s)

    def hedge_worker_for(self, key: AttemptKey, queue: str, required: Labels) -> Worker | None:
        """Return a second worker for the attempt: the nearest one with the most free capacity, or None."""
        if key in self._hedged:
            return None
        current = self.assigned[key]
        fitting = [
            w
            for w in self._workers.values()
            if w is not current and w.free > 0 and w.accepts(queue, required)
        ]
        return max(fitting, key=lambda worker: (-worker.way_s, worker.free), default=None)

    def assign_hedge(self, ready: ReadyAttempt, worker: Worker) -> None:
        """Record that a second worker runs the attempt."""
        key = key_of(ready)
        assert key in self.assigned, "somebody has it"
        assert key not in self._hedged, "two are enough"
        worker.running[key] = ready
        self._hedged[key] = worker

    def cancel(self, key: AttemptKey) -> None:
        """Send a cancellation to the attempt's workers, without repeating it."""
        for where in (self.assigned, self._hedged):
            worker = where.get(key)
            if worker is not None:
                worker.sink.cancel(*key)

    def stop(self, key: AttemptKey, *, gently: bool = False) -> None:
        """Make the attempt's workers stop it. Messages can be lost, so `resend_stops` repeats this until it ends."""
        for where in (self.assigned, self._hedged):
            worker = where.get(key)
            if worker is not None:
                worker.stopping[key] = gently and worker.stopping.get(key, True)
                worker.sink.cancel(*key, gently=gently)

    def let_finish(self, key: AttemptKey, *, cancelled: bool) -> None:
        """Tell the worker of a write not to start it, but to let it finish if it is running."""
        worker = self.assigned[key]
        worker.finishing[key] = cancelled
        worker.sink.give_back(key, cancelled=cancelled)

    def resend_stops(self, worker_id: str) -> None:
        """Repeat `let_finish` and `stop` for the attempts that a worker still has, because messages can be lost."""
        worker = self._workers[worker_id]
        for key, cancelled in worker.finishing.items():
            worker.sink.give_back(key, cancelled=cancelled)
        for key, gently in worker.stopping.items():
            worker.sink.cancel(*key, gently=gently)
