"""A change is held against what was recorded."""

from __future__ import annotations

from collections.abc import Sequence

from node.features.optimizing.paper.outcome import Change, Node, Outcome, replayed_executions_max
from node.inquiry import Tables


class Paper:
    """The executions of one version that ended in a period, read once for any number of changes."""

    def __init__(
        self,
        tables: Tables,
        workflow: str,
        version: int,
        payload: bytes,
        since: float,
        until: float,
        *,
        nodes: Sequence[Node] = (),
        executions_max: int = replayed_executions_max,
        attempts_max: int = 60_000,
    ) -> None:
        self._tables = tables

    def what_if(self, change: Change) -> Outcome:
        """Raises RequestInvalid."""
        change.check()
        return Outcome("unknown", "nothing was replayed")
