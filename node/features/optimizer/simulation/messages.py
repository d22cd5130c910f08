"""The inputs, results and limits of a simulation. These are sent between nodes, so new fields need defaults."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Struct

from node.errors import RequestInvalid
from node.schema.json_fields import Doc, Seconds, schema_name
from node.schema.resource_offer import ResourceOffer

BASELINE_ERROR_MAX: Final = 0.15
"""The largest allowed relative difference between the baseline replay's p95 and the recorded p95."""
EXECUTIONS_MIN: Final = 20
"""The fewest executions that have a meaningful p95."""

replayed_executions_max: Final = 10_000
"""The most executions that are replayed. If there are more, the latest are used."""
replayed_attempts_max: Final = 40_000
"""The most attempts that are replayed, including those that a higher rate adds."""
replayed_steps_max: Final = 2_000_000
"""The most steps and edges that one replay visits, including steps that are skipped or share a task."""
attempts_beside_max: Final = 10_000
"""The most attempts of background work that are replayed."""
paper_workers_max: Final = 200
paper_slots_max: Final = 1024
"""The most slots of one simulated worker."""
paper_rate_max: Final = 100.0
"""The largest multiplier of the recorded arrival rate. The smallest is its reciprocal."""

SimulationVerdict = Literal["answered", "too_few", "unlike", "beyond_load", "unknown"]
"""The status of a simulation. Only `answered` comes with a prediction.

`unlike` means that the baseline replay does not match the recording. `unknown` means that the scenario needs unrecorded
data, has tasks that no worker accepts, or is too large.
"""


class SimulationMember(Struct, frozen=True):
    """A cluster member in its current state."""

    id: str
    slots: int
    queues: tuple[str, ...] | None = None  # None: all
    labels: dict[str, str] = {}
    offer: ResourceOffer | None = None
    joined_at: float = 0.0
    takes_work: bool = True


class WhatIfScenario(Struct, frozen=True):
    """The change to simulate. A field that is None keeps its recorded value.

    - `workers`: the number of nodes, modelled on the recorded ones.
    - `slots`: the slots of each worker.
    - `rate`: a multiplier of the recorded arrivals.
    - `takes_s`: step durations that replace missing or recorded ones.
    - `beyond`: the multiple of its highest observed load that a service with flat latency may get. A rule that sets
      this must list it as an assumption.
    """

    workers: int | None = None
    slots: int | None = None
    rate: float = 1.0
    definition: bytes | None = None
    takes_s: dict[str, float] = {}
    beyond: float = 1.0

    def check(self) -> None:
        """Raise `RequestInvalid` if a value is out of range."""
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


@schema_name("WhatIfFigures")
class SimulationStatistics(Struct, frozen=True):
    """The durations, failure rate and mean attempt count of a set of executions."""

    p50_s: Seconds
    p95_s: Seconds
    p99_s: Seconds
    mean_s: Seconds
    failed: Annotated[float, Doc("The fraction of executions that fail, from 0 to 1.")]
    attempts: Annotated[float, Doc("Step attempts per execution.")]


@schema_name("WhatIfRange")
class PredictionRange(Struct, frozen=True):
    """A predicted value with its 90% interval."""

    likely: float
    low: Annotated[float, Doc("Lower bound of the 90% confidence interval, from `low` to `high`.")]
    high: float


class SimulationPrediction(Struct, frozen=True):
    """The predicted durations under a scenario.

    The gains are seconds saved for the same arrivals, so the change helps if a gain's `low` is above 0. `share` is the
    fraction of executions whose duration changes by more than 5%.
    """

    p95_s: PredictionRange
    mean_s: PredictionRange
    p99_s: PredictionRange
    p95_gain_s: PredictionRange
    mean_gain_s: PredictionRange
    figures: SimulationStatistics
    share: float


class SimulationResult(Struct, frozen=True):
    """The result of a what-if simulation.

    - `text`: a summary for users, or the reason why there is no `prediction`.
    - `executions`: how many of the period's `executions_all` were replayed. They were accepted from `since` to `until`.
    - `workers`, `slots`: the cluster's totals at the end of the recording.
    - `off`: `replayed.p95_s / recorded.p95_s - 1`.
    """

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
