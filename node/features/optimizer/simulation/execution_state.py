"""The state of a running execution in a replay. `simulator.py` owns all of it."""

from __future__ import annotations

import math

from node.features.optimizer.simulation.attempts import AttemptSource, ReplayCursor
from node.features.optimizer.simulation.cluster import SimulatedTask, stub_execution
from node.features.optimizer.simulation.limits import LimitTicket
from node.features.optimizer.simulation.recording import AttemptRecording, ExecutionRecording, ItemPath
from node.features.optimizer.simulation.workflow_model import SegmentModel


class SimulatedExecution(ReplayCursor):
    """An execution in a replay. `ended` is infinite while it is running."""

    __slots__ = ("accepted", "attempts", "ended", "execution", "has_failed", "root", "ticket")

    def __init__(self, record: ExecutionRecording, accepted: float, number: int) -> None:
        super().__init__(record)
        self.accepted = accepted
        self.ended = math.inf
        self.execution = stub_execution(number, record.priority)
        self.has_failed = False
        self.attempts = 0
        self.root: SimulatedScope | None = None
        self.ticket: LimitTicket | None = None


class SimulatedScope:
    """The root scope of an execution, or the body of a loop for one item."""

    __slots__ = ("is_over", "jobs", "joins", "left", "loop", "path", "results", "run")

    def __init__(self, run: SimulatedExecution, path: ItemPath, loop: SegmentJob | None, size: int) -> None:
        self.run = run
        self.path = path
        self.loop = loop
        self.left = size
        self.joins: dict[int, int] = {}
        self.results: dict[str, AttemptSource | None] = {}
        self.jobs: dict[int, SegmentJob] = {}
        self.is_over = False


class SegmentJob:
    """A running segment. `attempt` belongs to `step`, the last step that runs in the segment's current attempt."""

    __slots__ = (
        "attempt",
        "done",
        "failed",
        "failures",
        "head",
        "is_over",
        "items",
        "next",
        "ran_s",
        "round_trip_s",
        "scope",
        "segment",
        "step",
        "steps",
        "tasks",
        "ticket",
    )  # fmt: skip
    step: str
    head: AttemptRecording
    attempt: AttemptRecording
    ran_s: float
    round_trip_s: float
    # Only loops have these attributes.
    items: dict[SimulatedScope, None]
    done: set[int]
    next: int
    failed: int

    def __init__(
        self, scope: SimulatedScope, segment: SegmentModel, steps: list[tuple[str, AttemptSource]]
    ) -> None:
        self.scope = scope
        self.segment = segment
        self.steps = steps
        self.failures = 0
        self.tasks: list[SimulatedTask] = []
        self.ticket: LimitTicket | None = None
        self.is_over = False
        if segment.loop:
            self.items, self.done = {}, set()
