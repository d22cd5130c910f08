"""What is asked of the tables for a what-if."""

from __future__ import annotations

from node.features.optimizing.paper.outcome import Change, Node, Outcome
from node.features.optimizing.suggestion import DAYS
from node.inquiry import Inquiry, Tables


class WhatIf(Inquiry[Outcome], frozen=True):
    """Of the executions of a version, whose definition is `payload`, that ended in the period. Raises RequestInvalid."""

    workflow: str
    version: int
    payload: bytes
    since: float
    until: float
    change: Change = Change()
    nodes: tuple[Node, ...] = ()

    def period(self) -> tuple[float, float]:
        return self.since - DAYS * 86_400.0, float("inf")

    def answer(self, tables: Tables) -> Outcome:
        from node.features.optimizing.paper.comparing import Paper

        self.change.check()
        paper = Paper(
            tables, self.workflow, self.version, self.payload, self.since, self.until, nodes=self.nodes
        )
        return paper.what_if(self.change)
