"""Runs a what-if simulation for an API caller, on any node."""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from node.api.call import Call
from node.api.shared.analytics import AnalyticsQueryService, query_analytics
from node.api.shared.analytics_query import NOT_SIMULATED, AnalyticsResult, DataGap, TenantScope
from node.authorization.caller import acting_as
from node.features.optimizer.simulation.analytics_queries import (
    ReadBackgroundWork,
    SimulateScenario,
    attempt_budget,
)
from node.features.optimizer.simulation.background_work import ReplaySelection
from node.features.optimizer.simulation.messages import (
    SimulationResult,
    WhatIfScenario,
    replayed_executions_max,
)
from node.features.optimizer.simulation.queries import GetSimulationInputs
from node.language.messages import ControlPlan


async def run_simulation(
    call: Call,
    workflow: str,
    version: int,
    payload: bytes,
    since: float,
    until: float,
    scenario: WhatIfScenario,
) -> AnalyticsResult[SimulationResult]:
    """Simulate a scenario on the recorded executions of a version.

    The workflow's own rows are read with the caller's permissions. Other work shared the workers whether or not the
    caller may see it, so the node reads that with its own permissions. It is anonymous, and the result reveals only the
    waits that it causes.

    Raises `NotFound`, `RequestInvalid`, and the errors of an analytics query.
    """
    scenario.check()
    inputs = await call.node.call_leader(GetSimulationInputs(workflow, version))
    attempts_max = attempt_budget(scenario, inputs.nodes)
    selection = ReplaySelection(
        workflow, version, since, until, replayed_executions_max, attempts_max, call.caller.tenant
    )
    with acting_as(None):
        background = await call.node.service(AnalyticsQueryService).run_query(
            ReadBackgroundWork(selection), TenantScope(None)
        )
    control = msgspec.msgpack.decode(inputs.control, type=ControlPlan) if inputs.control else None
    query = SimulateScenario(
        workflow, version, payload, since, until, scenario, inputs.nodes, control, background.value
    )
    response = await query_analytics(call, query)
    gaps = response.freshness.gaps or background.freshness.gaps  # Different voters may have responded.
    own, placements = call.node.partition, call.node.partitions.directory.tenants.values()
    if own.number or any(each.partition != own.name for each in placements):
        # The caller may have a role in only one tenant, and must then not learn the names of other partitions.
        gaps += (DataGap(0.0, response.freshness.complete_until, NOT_SIMULATED, "*"),)
    return AnalyticsResult(response.value, replace(response.freshness, gaps=gaps))
