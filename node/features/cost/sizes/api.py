"""Routes for /v1/cost/sizes: right-sizing advice for steps and nodes."""

from __future__ import annotations

from typing import Any, Final, get_args

from node.api.openapi.schema import COUNT, COUNT_OR_NULL, TEXT, TEXT_OR_NULL, TIME, Json, object_of, query
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
from node.api.shared.analytics import (
    ANALYTICS_PROBLEMS,
    FRESHNESS_PROPERTIES,
    freshness_object,
    query_analytics,
    tenant_scope_of,
)
from node.authorization.permissions import Permission
from node.coordinator.state.cost.usage import DAY_S
from node.feature_levels import COST_LEVEL
from node.features.cost.right_sizing import advice as steps
from node.features.cost.right_sizing.measurement import MeasuredStepUsage, UsageDistribution
from node.features.cost.sizes import nodes
from node.features.cost.sizes.analytics_queries import MeasureLoad, MeasureSteps, NodeClassLoad
from node.features.cost.sizes.queries import GetNodeClassPools, ListRequestedSizes
from node.language.policies.resources import NODES

__all__ = ["get_node_sizes", "get_step_sizes"]


@Route(
    "GET /v1/cost/sizes",
    "getCostSizes",
    Permission.READ,
    {200: "CostSizes"},
    parameters=(query("workflow", TEXT, "Only this one; all that are registered without."),),
    problems=(*ANALYTICS_PROBLEMS, 404, 409),
    resource="Some",
)
async def get_step_sizes(call: Call) -> AnyReply:
    """Compare each current step's requested resources with its usage over 14 days, and recommend a size."""
    workflow = call.query().get("workflow")
    call.check_level(COST_LEVEL, "sizes")
    listed = await call.call_leader(ListRequestedSizes(workflow))
    since = listed.now - steps.DAYS * DAY_S
    found = await query_analytics(call, MeasureSteps([each.selector for each in listed.steps], since))
    shown = [_step_object(*each) for each in zip(listed.steps, found.value, strict=True)]
    body = {"since": time_text(since), "steps": shown, "left_out": listed.left_out}
    return Reply(as_json(body | freshness_object(found.freshness)))


@Route(
    "GET /v1/cost/sizes/nodes",
    "getCostNodeSizes",
    Permission.CLUSTER,
    {200: "CostNodeSizes"},
    problems=(*ANALYTICS_PROBLEMS, 403, 409),
)
async def get_node_sizes(call: Call) -> AnyReply:
    """Get each node class's utilization over 14 days, and how many nodes would give the same waiting time."""
    call.query()
    tenant_scope_of(call, all_tenants=True)
    call.check_level(COST_LEVEL, "sizes")
    snapshot = await call.call_leader(GetNodeClassPools())
    capacities = {kind: pool.smallest for kind, pool in snapshot.pools.items()}
    found = await query_analytics(call, MeasureLoad(capacities, snapshot.since), all_tenants=True)
    kinds = [
        _kind_object(kind, snapshot.pools[kind], found.value.get(kind, NodeClassLoad()))
        for kind in sorted(capacities)
    ]
    return Reply(
        as_json({"since": time_text(snapshot.since), "kinds": kinds} | freshness_object(found.freshness))
    )


def _step_object(step: steps.StepResourceRequest, needs: MeasuredStepUsage) -> dict[str, Any]:
    advice = steps.advise_step_size(step, needs)
    is_advised = advice.verdict not in ("too_few", "not_measured")
    return {
        "workflow": step.workflow,
        "version": step.version,
        "step": step.step,
        "asks": step.resources and steps.resources_to_policy(step.resources),
        "attempts": needs.memory.attempts,
        "attempts_lacking": steps.ATTEMPTS_MIN - needs.memory.attempts if advice.verdict == "too_few" else 0,
        "out_of_memory": needs.out_of_memory,
        "throttled": needs.cpu.at_limit,
        "cpu": _need_object(needs.cpu, 3) if is_advised else None,
        "memory_bytes": _need_object(needs.memory, None) if is_advised else None,
        "verdict": advice.verdict,
        "resources": advice.resources and steps.resources_to_policy(advice.resources),
        "line": advice.resources and steps.format_policy_line(advice.resources),
        "why": advice.why,
    }


def _need_object(distribution: UsageDistribution, digits: int | None) -> dict[str, Any]:
    p99, highest = round(distribution.percentile, digits), round(distribution.highest, digits)
    return {"p99": p99, "is_more": distribution.is_more, "highest": highest}


def _kind_object(kind: str, pool: nodes.NodeClassPool, load: NodeClassLoad) -> dict[str, Any]:
    advice = nodes.advise_pool_size(pool, load)
    return {
        "kind": kind,
        "nodes": len(pool.nodes),
        "voters": sum(node.is_voter for node in pool.nodes),
        "node_hours": round(pool.offered.get(NODES, 0.0) / 3600, 3),
        "busy": round(pool.busy, 4),
        "attempts": load.attempts,
        "filled": round(load.usual, 3),
        "filled_peak": round(load.peak, 3),
        "verdict": advice.verdict,
        "would_do": advice.nodes,
        "why": advice.why,
    }


def _or_null(schema: Json, description: str) -> Json:
    return {**schema, "type": [schema["type"], "null"], "description": description}


def _number(description: str) -> Json:
    return {"type": "number", "minimum": 0, "description": description}


_WHY: Final[Json] = {"type": "array", "items": TEXT, "description": "Sentences for people."}
_RESOURCES: Final[Json] = {"type": "object", "additionalProperties": {"type": ["number", "string"]}}
_NEED: Final = object_of(
    {
        "p99": _number("The 99th percentile. 0 of memory: not measured, or the limit of a shared runner."),
        "is_more": {"type": "boolean", "description": "`p99` is a limit that attempts met: they need more."},
        "highest": _number("Of the attempts that met no limit."),
    }
)
_STEP: Final = object_of(
    {
        "workflow": TEXT,
        "version": COUNT,
        "step": TEXT,
        "asks": _or_null(_RESOURCES, "Its `resources`; null: it takes a slot."),
        "attempts": COUNT,
        "attempts_lacking": COUNT,
        "out_of_memory": COUNT,
        "throttled": {**COUNT, "description": "Attempts that used all of their processors."},
        "cpu": _or_null(_NEED, "In processors."),
        "memory_bytes": _or_null(_NEED, "Without `resources`: of a runner that it shares."),
        "verdict": {"enum": list(get_args(steps.StepSizeVerdict))},
        "resources": _or_null(_RESOURCES, "What is advised."),
        "line": {**TEXT_OR_NULL, "description": "The same, to be pasted into its policy."},
        "why": _WHY,
    }
)
_KIND: Final = object_of(
    {
        "kind": {**TEXT, "description": "The label `class`; empty for nodes without."},
        "nodes": {**COUNT, "description": "That are up."},
        "voters": COUNT,
        "node_hours": _number("For which they were up."),
        "busy": _number("The share that was occupied, from 0 to 1."),
        "attempts": COUNT,
        "filled": _number("Nodes: 99.9 % of the work was done while no more were filled."),
        "filled_peak": _number("Nodes that the busiest second filled."),
        "verdict": {"enum": list(get_args(nodes.PoolSizeVerdict))},
        "would_do": COUNT_OR_NULL,
        "why": _WHY,
    }
)
SCHEMAS: Final[dict[str, Json]] = {
    "CostSizes": object_of(
        {
            "since": TIME,
            "steps": {"type": "array", "items": _STEP},
            "left_out": {**COUNT, "description": "Steps above the 2,000 of an answer; ask by workflow."},
            **FRESHNESS_PROPERTIES,
        }
    ),
    "CostNodeSizes": object_of(
        {"since": TIME, "kinds": {"type": "array", "items": _KIND}, **FRESHNESS_PROPERTIES}
    ),
}
