"""The time that an execution under way has left."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from node.predicting.quantiles import quantiles
from node.predicting.runs import RUN, VISIT, Runs


class Open(NamedTuple):
    """A step, as in `Visit`, that has had its turn `for_s` ago. Of a loop: `done` items have ended, and it runs
    `at_once` at a time."""

    step: str
    for_s: float
    size: int = 0
    done: int = 0
    at_once: int = 1


class Left(NamedTuple):
    """Seconds from now: 10 of 100 end before `low_s`, 50 before `median_s`, and 10 after `high_s`. It is told by
    `count` executions."""

    low_s: float
    median_s: float
    high_s: float
    count: int


def time_left(runs: Runs, age_s: float, open: Sequence[Open] = (), done: Sequence[str] = ()) -> Left | None:
    """`age_s`: since it was accepted. `done`: the steps that have ended. None where next to nothing is known."""
    rows = list(RUN.iter_unpack(runs.runs))
    values = [(duration_s - age_s, weight) for weight, duration_s in rows if duration_s > age_s]
    for step in open[:1]:
        values = [
            (took_s - step.for_s + after_s, rows[run][0])
            for run, _, took_s, after_s, _, _ in VISIT.iter_unpack(runs.visits.get(step.step, b""))
            if took_s > step.for_s
        ]
    if len(values) < 10:
        return None
    low_s, median_s, high_s = quantiles(values, (0.1, 0.5, 0.9))
    return Left(low_s, median_s, high_s, len(values))
