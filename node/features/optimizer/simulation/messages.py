"""What is asked of a replay, and what it answers. These travel between nodes: new fields have defaults."""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct

from node.errors import RequestInvalid
from node.resource_offer import ResourceOffer

BASELINE_ERROR_MAX: Final = 0.15
"""By so much the replay of what really happened may miss the recorded p95."""
EXECUTIONS_MIN: Final = 20
"""Fewer have no p95."""

replayed_executions_max: Final = 10_000
"""Of more, the last ones are replayed."""
replayed_attempts_max: Final = 40_000
"""Of these executions, those that a higher rate adds included."""
replayed_steps_max: Final = 2_000_000
"""Steps and edges that one replay comes by, also those that are skipped or run in one task with others."""
attempts_beside_max: Final = 10_000
"""Of the other work meanwhile."""
paper_workers_max: Final = 200
paper_slots_max: Final = 1024
"""Of one worker."""
paper_rate_max: Final = 100.0
"""Times the recorded arrivals; a hundredth of them at least."""

SimulationVerdict = Literal["answered", "too_few", "unlike", "beyond_load", "unknown"]
"""All but the first promise nothing. `unlike`: the replay of what happened misses it. `unknown`: the change needs what
was not recorded, has work that no worker takes, or is too much to replay."""


class SimulationMember(Struct, frozen=True):
    """A member as the cluster knows it at present."""

    id: str
    slots: int
    queues: tuple[str, ...] | None = None  # None: all
    labels: dict[str, str] = {}
    offer: ResourceOffer | None = None
    joined_at: float = 0.0
    takes_work: bool = True


class WhatIfScenario(Struct, frozen=True):
    """None: as it was. `workers`: so many nodes like those that there were. `slots`: of each. `rate`: times the
    recorded arrivals. `takes_s`: what steps take that never ran, or take instead of what was recorded. `beyond`:
    for a rule that says so among its assumptions, times the load ever seen that a service with flat times may get."""

    workers: int | None = None
    slots: int | None = None
    rate: float = 1.0
    definition: bytes | None = None
    takes_s: dict[str, float] = {}
    beyond: float = 1.0

    def check(self) -> None:
        """Raises RequestInvalid."""
        for name, number, limit in (
            ("workers", self.workers, paper_workers_max),
            ("slots", self.slots, paper_slots_max),
        ):
            if number is not None and not 1 <= number <= limit:
                raise RequestInvalid(
                    f"{name} must be from 1 to {limit} (limit: paper_{name}_max), not {number}"
                )
        if not 1 / paper_rate_max <= self.rate <= paper_rate_max:
            raise RequestInvalid(
                f"rate must be from {1 / paper_rate_max:g} to {paper_rate_max:g} times the recorded one "
                f"(limit: paper_rate_max), not {self.rate:g}"
            )


class SimulationStatistics(Struct, frozen=True):
    """Of executions: their durations, the share that failed, and the attempts of steps for each."""

    p50_s: float
    p95_s: float
    p99_s: float
    mean_s: float
    failed: float
    attempts: float


class PredictionRange(Struct, frozen=True):
    """Between `low` and `high` in 90 of 100 cases."""

    likely: float
    low: float
    high: float


class SimulationPrediction(Struct, frozen=True):
    """The gains are seconds less than without the change, for the same arrivals: it helps if `low` is above 0.
    `share`: of executions whose duration changes by more than 5 %."""

    p95_s: PredictionRange
    mean_s: PredictionRange
    p99_s: PredictionRange
    p95_gain_s: PredictionRange
    mean_gain_s: PredictionRange
    figures: SimulationStatistics
    share: float


class SimulationResult(Struct, frozen=True):
    """`text`: a sentence or two for people; without a `prediction` it says why. It replays `executions`, those accepted
    from `since` to `until`, of the `executions_all` of the period. `workers` and `slots`, of all of them together, are
    what there was at the end. `off`: `replayed.p95_s` over `recorded.p95_s`, less 1."""

    verdict: SimulationVerdict
    text: str
    executions: int = 0
    executions_all: int = 0
    since: float = 0.0
    until: float = 0.0
    workers: int = 0
    slots: int = 0
    recorded: SimulationStatistics | None = None
    replayed: SimulationStatistics | None = None
    off: float = 0.0
    prediction: SimulationPrediction | None = None
    never_ran: tuple[str, ...] = ()
    assumes: tuple[str, ...] = ()
