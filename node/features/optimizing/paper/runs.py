"""What a replay keeps of an execution while it is under way. flow.py owns all of it."""

from __future__ import annotations

import math

from node.features.optimizing.paper.attempts import Source, Walk
from node.features.optimizing.paper.cluster import Task, execution_for
from node.features.optimizing.paper.course import Leg
from node.features.optimizing.paper.limits import Ticket
from node.features.optimizing.paper.recording import Path, Record, Try


class Run(Walk):
    """An execution. `ended` is infinite until it has."""

    __slots__ = ("accepted", "attempts", "ended", "execution", "has_failed", "root", "ticket")

    def __init__(self, record: Record, accepted: float, number: int) -> None:
        super().__init__(record)
        self.accepted = accepted
        self.ended = math.inf
        self.execution = execution_for(number, record.priority)
        self.has_failed = False
        self.attempts = 0
        self.root: Scope | None = None
        self.ticket: Ticket | None = None


class Scope:
    """The root, or the body of a loop for one item."""

    __slots__ = ("is_over", "jobs", "joins", "left", "loop", "path", "results", "run")

    def __init__(self, run: Run, path: Path, loop: Job | None, size: int) -> None:
        self.run = run
        self.path = path
        self.loop = loop
        self.left = size
        self.joins: dict[int, int] = {}
        self.results: dict[str, Source | None] = {}
        self.jobs: dict[int, Job] = {}
        self.is_over = False


class Job:
    """An open segment. `made`: the attempt of `step`, the last one that runs in this attempt of the segment."""

    __slots__ = (
        "done", "failed", "failures", "head", "is_over", "items", "leg", "made", "next", "ran_s", "scope", "step",
        "steps", "tasks", "ticket", "way_s",
    )  # fmt: skip
    step: str
    head: Try
    made: Try
    ran_s: float
    way_s: float
    # of a loop
    items: dict[Scope, None]
    done: set[int]
    next: int
    failed: int

    def __init__(self, scope: Scope, leg: Leg, steps: list[tuple[str, Source]]) -> None:
        self.scope = scope
        self.leg = leg
        self.steps = steps
        self.failures = 0
        self.tasks: list[Task] = []
        self.ticket: Ticket | None = None
        self.is_over = False
        if leg.loop:
            self.items, self.done = {}, set()
