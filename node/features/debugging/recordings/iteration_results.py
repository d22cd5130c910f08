"""Lists the results of all loop iterations at an event, so that two executions can be compared. Pure."""

from __future__ import annotations

from operator import attrgetter
from typing import Final

from node.features.debugging.recordings.inspector import ExecutionInspector
from node.features.debugging.recordings.responses import IterationResult, IterationResults

iteration_results_max: Final = 10_000
"""The number of listed results. Later ones are only counted."""
iteration_results_bytes_max: Final = 4 * 1024 * 1024
"""The size of the listed inline values. Later results are only counted."""


def iteration_results_at(inspector: ExecutionInspector, seq: int) -> IterationResults:
    """Return the result that each step has in each round after event `seq`."""
    ledger, loops = inspector.ledger, inspector.loops(seq)
    found = [
        IterationResult(step, round.path, result.value)
        for round, step in ledger.results
        if round is not None and round.loop == loops.get(step) and round.exists_at(seq)
        if (result := ledger.result(round, step, seq)) is not None
    ]
    found.sort(key=attrgetter("path"))
    listed, size = [], 0
    for each in found[:iteration_results_max]:
        size += len(each.result)
        if size > iteration_results_bytes_max:
            break
        listed.append(each)
    return IterationResults(listed, len(found))
