"""The analytics queries of a what-if simulation."""

from __future__ import annotations

import math

from node.api.shared.analytics_query import AnalyticsQuery, AnalyticsTables
from node.features.optimizer.simulation.background_work import (
    BackgroundWork,
    ReplaySelection,
    read_background_work,
)
from node.features.optimizer.simulation.messages import (
    SimulationMember,
    SimulationResult,
    WhatIfScenario,
    replayed_attempts_max,
    replayed_executions_max,
)
from node.features.optimizer.suggestion import HISTORY_DAYS
from node.language.messages import ControlPlan


def attempt_budget(scenario: WhatIfScenario, nodes: tuple[SimulationMember, ...]) -> int:
    """Return how many attempts to read.

    The budget shrinks as arrivals and workers increase, because both make a replay slower.
    """
    workers = max(scenario.workers or 0, sum(node.takes_work and node.slots > 0 for node in nodes))
    return int(replayed_attempts_max / ((1 + max(scenario.rate, 1.0)) / 2) / max((workers + 20) / 30, 1.0))


class SimulateScenario(AnalyticsQuery[SimulationResult], frozen=True, tag="WhatIf"):
    """Runs a `WhatIfSimulation` for one scenario. Raises `RequestInvalid`."""

    workflow: str
    version: int
    payload: bytes
    since: float
    until: float
    change: WhatIfScenario = WhatIfScenario()
    nodes: tuple[SimulationMember, ...] = ()
    control: ControlPlan | None = None
    beside: BackgroundWork | None = None

    def period(self) -> tuple[float, float]:
        return self.since - HISTORY_DAYS * 86_400.0, math.inf

    def answer(self, tables: AnalyticsTables) -> SimulationResult:
        from node.features.optimizer.simulation.comparison import WhatIfSimulation

        self.change.check()
        return WhatIfSimulation(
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
            attempts_max=attempt_budget(self.change, self.nodes),
        ).what_if(self.change)


class ReadBackgroundWork(AnalyticsQuery[BackgroundWork], frozen=True, tag="WorkBeside"):
    """Reads the background work of all tenants for `SimulateScenario`. No caller ever sees the result."""

    asked: ReplaySelection

    def period(self) -> tuple[float, float]:
        return self.asked.since - 86_400.0, math.inf

    def answer(self, tables: AnalyticsTables) -> BackgroundWork:
        return read_background_work(tables, self.asked)
