"""The extension point through which a feature decides where tasks run.

A placer can only narrow or reorder the workers that have an attempt's required labels. The scheduler enforces those
labels itself, so a restricted attempt never runs on another node, even without the feature.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import NamedTuple

from node.coordinator.leader.leadership import Leadership
from node.coordinator.leader.scheduling.lanes import Labels
from node.coordinator.leader.scheduling.queue_demand import DemandTracker
from node.coordinator.leader.scheduling.scheduler import Scheduler
from node.coordinator.leader.scheduling.worker_selection import Worker
from node.coordinator.replica import Replica
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.effects import Effects, ReadyAttempt
from node.coordinator.state.executions.execution import AttemptKey
from node.coordinator.state.extensions import Extension
from node.coordinator.state.state import State
from node.language.messages import SegmentResult


class PlacementContext(NamedTuple):
    """The parts of a leader that a placer may use."""

    replica: Replica
    leadership: Leadership
    scheduler: Scheduler
    demand: DemandTracker
    prefetch_s: float  # How long a task may wait at a worker.
    dispatch: Callable[[], None]  # Schedules a dispatch pass.
    requeue_all: Callable[[], None]  # Must be called after `TaskPlacer.write_labels` has changed.


class TaskPlacer:
    """Steers one leader's scheduler. This default treats all workers alike.

    A subclass sets `Scheduler.selector`, and the `way_s`, `is_drained` and `placer_labels` of each `Worker`.
    """

    def __init__(self) -> None:
        self.write_labels: Labels = ()
        """The pseudo-labels that every write requires now. Their name is `PLACER_LABEL`."""
        self.observes_tasks = False
        """Whether the leader calls `before_dispatch`, `after_dispatch` and `metered`, which are on its hot path."""

    def lead(self) -> None:
        """Apply the replicated state, before a new leader queues any attempt."""

    def clear(self) -> None:
        """Discard the data of one term, after a leadership change."""

    def on_applied(self, fx: Effects) -> None:
        """Handle an applied batch, before its attempts are queued."""

    def on_worker_attached(self, worker: Worker) -> None:
        """Set up a new worker, before it gets any task."""

    # ---- Only while `observes_tasks` is set ----------------------------------------------------------------

    def before_dispatch(self, at: float) -> None:
        """Prepare a scheduling pass. `at` is event loop time."""

    def after_dispatch(
        self, batches: list[tuple[Worker, list[ReadyAttempt]]], grants: list[AttemptKey]
    ) -> None:
        """Observe the assignments of a pass, and the writes that must first wait for a grant."""

    def metered(
        self, result: SegmentResult, ready: ReadyAttempt, worker: Worker, idle_s: float
    ) -> SegmentResult:
        """Return the result to commit. `idle_s` is the time for which the attempt was ready but not running."""
        return result

    # ---- Writes and leases ---------------------------------------------------------------------------------

    def blocks_writes(self) -> bool:
        """Return whether all writes to external systems must pause."""
        return False

    def no_writes_in_flight(self) -> bool:
        """Return whether it is certain that no worker has a write task, so that a new leader need not ask."""
        return False

    def members_without_writes(self) -> list[str]:
        """Return the members that certainly have no write task."""
        return []

    def lease_extensions(self, now: float) -> tuple[frozenset[str], float]:
        """Return the members whose lease is extended, and how much longer a leader waits for any member.

        A leader must wait out the leases of earlier leaders, so this may depend only on the replicated state and on the
        cluster time `now`.
        """
        return frozenset(), 0.0


class TaskPlacement(Extension, ABC):
    """Decides where tasks run. At most one feature can implement this point."""

    @abstractmethod
    def create_placer(self, context: PlacementContext) -> TaskPlacer:
        """Create the placer of one replica's leader."""

    @abstractmethod
    def takes_tasks(self, state: State, member: ClusterMember) -> bool:
        """Return whether a placer would give this member any tasks."""


def create_placer(context: PlacementContext) -> TaskPlacer:
    """Return the feature's placer, or the default one if no feature places tasks."""
    found = context.replica.schema.extensions[TaskPlacement]
    assert len(found) <= 1, "two placers would overwrite each other's decisions"
    return found[0].create_placer(context) if found else TaskPlacer()


def placement_allows(state: State, member: ClusterMember) -> bool:
    """Return whether no feature withholds all tasks from this member."""
    return all(each.takes_tasks(state, member) for each in state.extensions[TaskPlacement])
