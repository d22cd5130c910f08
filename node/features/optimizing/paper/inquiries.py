"""What is asked of the tables for a what-if."""

from __future__ import annotations

import math

from node.features.optimizing.paper.beside import Asked, Beside, read_beside
from node.features.optimizing.paper.outcome import (
    Change,
    Node,
    Outcome,
    replayed_attempts_max,
    replayed_executions_max,
)
from node.features.optimizing.suggestion import DAYS
from node.inquiry import Inquiry, Tables
from workflow.messages import ControlPlan


def attempts_for(change: Change, nodes: tuple[Node, ...]) -> int:
    """So many are read: a replay takes its time by its arrivals, and each hand-out by the workers."""
    workers = max(change.workers or 0, sum(node.takes_work and node.slots > 0 for node in nodes))
    return int(replayed_attempts_max / ((1 + max(change.rate, 1.0)) / 2) / max((workers + 20) / 30, 1.0))


class WhatIf(Inquiry[Outcome], frozen=True):
    """See Paper. Raises RequestInvalid."""

    workflow: str
    version: int
    payload: bytes
    since: float
    until: float
    change: Change = Change()
    nodes: tuple[Node, ...] = ()
    control: ControlPlan | None = None
    beside: Beside | None = None

    def period(self) -> tuple[float, float]:
        return self.since - DAYS * 86_400.0, math.inf

    def answer(self, tables: Tables) -> Outcome:
        from node.features.optimizing.paper.comparing import Paper

        self.change.check()
        return Paper(
            tables,
            self.workflow,
            self.version,
            self.payload,
            self.since,
            self.until,
            control=self.control,
            nodes=self.nodes,
            beside=self.beside,
            executions_max=replayed_executions_max,
            attempts_max=attempts_for(self.change, self.nodes),
        ).what_if(self.change)


class WorkBeside(Inquiry[Beside], frozen=True):
    """For a node to ask of all tenants, and to put into a `WhatIf`. It goes to no caller."""

    asked: Asked

    def period(self) -> tuple[float, float]:
        return self.asked.since - 86_400.0, math.inf

    def answer(self, tables: Tables) -> Beside:
        return read_beside(tables, self.asked)
