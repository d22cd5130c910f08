"""The courses that executions of a workflow took: a sample that is small enough for the leader to hold."""

from __future__ import annotations

import math
import struct
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final, NamedTuple

from msgspec import Struct

from node.predicting.quantiles import by_age

runs_read_max: Final = 2000
"""The last so many executions tell how long one of that workflow will take."""
runs_max: Final = 400
visits_max: Final = 4000
"""The sample of them has so many executions, and about so many steps of these."""
runs_min: Final = 20
HALF_LIFE: Final = 500
"""An execution counts half as much as the one that is so many newer."""

RUN: Final = struct.Struct("<ff")
"""Its weight and its duration."""
VISIT: Final = struct.Struct("<Hfffff")
"""The place of its run; when it began, how long it took, how long the run went on after it; `size`, `half_s`."""


class Visit(NamedTuple):
    """A step from its turn to its end, with all its attempts and waits, in seconds since the execution was accepted.

    A loop is one visit, and the steps in it are none. `size`: the items of a loop, or the bytes given to another step;
    0 if unknown. `half_s`: when half of a loop's items had ended; 0 if unknown.
    """

    step: str
    began_s: float
    ended_s: float
    size: int = 0
    half_s: float = 0.0


class Run(NamedTuple):
    """An execution that has ended by itself, well or not."""

    duration_s: float
    visits: Sequence[Visit]


class Runs(Struct, frozen=True, array_like=True):
    """`runs` is rows of `RUN`, `visits` by step rows of `VISIT`: packed, they are a few objects and at most 100 KB.
    `growth`: a step takes `size` to this power as long; those that do not grow are missing."""

    runs: bytes = b""
    visits: dict[str, bytes] = {}
    growth: dict[str, float] = {}


def runs_of(ended: Iterable[Run]) -> Runs:
    """The newest first."""
    runs = [run for run in islice(ended, runs_read_max) if 0 <= run.duration_s < math.inf]
    if len(runs) < runs_min:
        return Runs()
    rows, visits = bytearray(), dict[str, bytearray]()
    for place, (run, weight) in enumerate(_sample(runs)):
        rows += RUN.pack(weight, run.duration_s)
        for step, began_s, ended_s, size, half_s in sorted(run.visits, key=lambda visit: visit.began_s):
            took_s, after_s = max(ended_s - began_s, 0.0), max(run.duration_s - ended_s, 0.0)
            row = VISIT.pack(place, began_s, took_s, after_s, size, max(half_s - began_s, 0.0))
            visits.setdefault(step, bytearray()).extend(row)
    return Runs(bytes(rows), {step: bytes(packed) for step, packed in visits.items()})


def _sample(runs: Sequence[Run]) -> list[tuple[Run, float]]:
    return list(zip(runs, by_age(len(runs), HALF_LIFE), strict=True))[:runs_max]
