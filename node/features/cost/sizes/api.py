"""Routes for /v1/cost/sizes: right-sizing advice for steps and nodes."""

from __future__ import annotations

from collections.abc import Collection
from typing import Annotated, Any

from msgspec import Struct

from node.api.call import Call
from node.api.router import Route
from node.api.shared.analytics import (
    ANALYTICS_PROBLEMS,
    merge_freshness,
    query_analytics,
    query_partition_analytics,
    tenant_scope_of,
)
from node.api.shared.analytics_query import Freshness
from node.api.shared.partitions import gather_partitions, query_partitions
from node.authorization.permissions import Permission
from node.coordinator.state.cost.usage import DAY_S, add_quantities
from node.features.cost.right_sizing import advice as steps
from node.features.cost.right_sizing.measurement import MeasuredStepUsage, UsageDistribution
from node.features.cost.sizes import nodes
from node.features.cost.sizes.analytics_queries import MeasureLoad, MeasureSteps, NodeClassLoad
from node.features.cost.sizes.nodes import PoolSizeVerdict
from node.features.cost.sizes.queries import GetNodeClassPools, ListRequestedSizes
from node.language.policies.resources import NODES
from node.schema.json_fields import Count, Doc, Flattened, Schema, Timestamp

__all__ = ["get_node_sizes", "get_step_sizes"]


_Quantity = Annotated[float, Schema(minimum=0)]
_Resources = Annotated[dict[str, Any], Schema(additionalProperties={"type": ["number", "string"]})]


class MeasuredNeed(Struct, frozen=True, kw_only=True):
    """The CPU or memory that the attempts of a step needed."""

    p99: Annotated[
        _Quantity,
        Doc(
            "The 99th percentile. For memory, 0 means that it was not measured, or that the limit of a "
            "shared runner was reached."
        ),
    ]
    is_more: Annotated[bool, Doc("Whether `p99` is a limit that attempts reached, so that they need more.")]
    highest: Annotated[_Quantity, Doc("The highest usage among the attempts that did not reach a limit.")]


class StepSize(Struct, frozen=True, kw_only=True):
    """A step's requested resources, its usage, and the recommended size."""

    workflow: str
    version: Count
    step: str
    asks: Annotated[_Resources | None, Doc("The step's current `resources`. Null if the step uses a slot.")]
    attempts: Count
    attempts_lacking: Count
    out_of_memory: Count
    throttled: Annotated[Count, Doc("The number of attempts that reached their CPU limit.")]
    cpu: Annotated[MeasuredNeed | None, Doc("The CPU usage, in cores.")]
    memory_bytes: Annotated[
        MeasuredNeed | None,
        Doc("The memory usage. For a step without `resources`, this measures the whole shared runner."),
    ]
    verdict: steps.StepSizeVerdict
    resources: Annotated[_Resources | None, Doc("The recommended resources.")]
    line: Annotated[str | None, Doc("The recommendation as text to paste into the step's policy.")]
    why: Annotated[list[str], Doc("Human-readable reasons for the recommendation.")]


class CostSizes(Struct, frozen=True, kw_only=True):
    """The right-sizing advice for steps."""

    since: Timestamp
    steps: list[StepSize]
    left_out: Annotated[
        Count,
        Doc(
            "The number of steps omitted because a response lists at most 2,000. Filter by workflow to see them."
        ),
    ]
    freshness: Flattened[Freshness]


class NodeClassSize(Struct, frozen=True, kw_only=True):
    """A node class's utilization, and the recommended number of nodes."""

    kind: Annotated[str, Doc("The value of the `class` label. Empty for nodes without that label.")]
    nodes: Annotated[Count, Doc("The number of running nodes.")]
    voters: Count
    node_hours: Annotated[_Quantity, Doc("The total uptime of the nodes, in hours.")]
    busy: Annotated[_Quantity, Doc("The utilization, from 0 to 1.")]
    attempts: Count
    filled: Annotated[_Quantity, Doc("The load, in nodes, at or below which 99.9 % of the work was done.")]
    filled_peak: Annotated[_Quantity, Doc("The load in the busiest second, in nodes.")]
    verdict: PoolSizeVerdict
    would_do: Count | None
    why: Annotated[list[str], Doc("Human-readable reasons for the recommendation.")]


class CostNodeSizes(Struct, frozen=True, kw_only=True):
    """The right-sizing advice for node classes."""

    since: Timestamp
    kinds: list[NodeClassSize]
    freshness: Flattened[Freshness]


@Route(
    "GET /v1/cost/sizes",
    "getCostSizes",
    Permission.READ,
    problems=(*ANALYTICS_PROBLEMS, 404, 409),
    resource="Some",
)
async def get_step_sizes(
    call: Call,
    *,
    workflow: Annotated[
        str | None, Doc("Filter by workflow ID. The default is all registered workflows.")
    ] = None,
) -> CostSizes:
    """Compare each current step's requested resources with its usage over 14 days, and recommend a size."""
    listed = await call.call_leader(ListRequestedSizes(workflow))
    since = listed.now - steps.DAYS * DAY_S
    found = await query_analytics(call, MeasureSteps([each.selector for each in listed.steps], since))
    shown = [_step_size(*each) for each in zip(listed.steps, found.value, strict=True)]
    return CostSizes(since=since, steps=shown, left_out=listed.left_out, freshness=found.freshness)


@Route(
    "GET /v1/cost/sizes/nodes",
    "getCostNodeSizes",
    Permission.CLUSTER,
    problems=(*ANALYTICS_PROBLEMS, 403, 409),
)
async def get_node_sizes(call: Call) -> CostNodeSizes:
    """Get each node class's utilization over 14 days, and how many nodes would give the same waiting time."""
    call.query()
    tenant_scope_of(call, all_tenants=True)
    snapshots, problems = await query_partitions(call, GetNodeClassPools())
    snapshot, *others = snapshots.values()
    pools = snapshot.pools
    for other in others:
        for kind in other.pools.keys() & pools.keys():
            add_quantities(pools[kind].occupied, other.pools[kind].occupied)
    query = MeasureLoad({kind: pool.smallest for kind, pool in pools.items()}, snapshot.since)
    results = await gather_partitions(
        call, snapshots, lambda name: query_partition_analytics(call, name, query)
    )
    found, missing = (results.found or results.complete()).values(), problems | results.problems
    kinds = [
        _class_size(kind, pools[kind], [each.value[kind] for each in found if kind in each.value], missing)
        for kind in sorted(pools)
    ]
    freshness = merge_freshness((each.freshness for each in found), missing)
    return CostNodeSizes(since=snapshot.since, kinds=kinds, freshness=freshness)


def _step_size(step: steps.StepResourceRequest, needs: MeasuredStepUsage) -> StepSize:
    advice = steps.advise_step_size(step, needs)
    is_advised = advice.verdict not in ("too_few", "not_measured")
    return StepSize(
        workflow=step.workflow,
        version=step.version,
        step=step.step,
        asks=None if step.resources is None else steps.resources_to_policy(step.resources),
        attempts=needs.memory.attempts,
        attempts_lacking=steps.ATTEMPTS_MIN - needs.memory.attempts if advice.verdict == "too_few" else 0,
        out_of_memory=needs.out_of_memory,
        throttled=needs.cpu.at_limit,
        cpu=_need(needs.cpu, 3) if is_advised else None,
        memory_bytes=_need(needs.memory, None) if is_advised else None,
        verdict=advice.verdict,
        resources=None if advice.resources is None else steps.resources_to_policy(advice.resources),
        line=None if advice.resources is None else steps.format_policy_line(advice.resources),
        why=advice.why,
    )


def _need(distribution: UsageDistribution, digits: int | None) -> MeasuredNeed:
    p99, highest = round(distribution.percentile, digits), round(distribution.highest, digits)
    return MeasuredNeed(p99=p99, is_more=distribution.is_more, highest=highest)


def _class_size(
    kind: str, pool: nodes.NodeClassPool, loads: list[NodeClassLoad], missing: Collection[str]
) -> NodeClassSize:
    load = nodes.combine_loads(loads)
    advice = nodes.advise_pool_size(pool, load)
    if missing:
        advice = nodes.PoolSizeAdvice(
            "incomplete", [f"the load of these partitions is unknown: {', '.join(missing)}"]
        )
    elif len(loads) > 1:
        advice.why.append(f"the loads of {len(loads)} partitions are added, as if their peaks coincided")
    return NodeClassSize(
        kind=kind,
        nodes=len(pool.nodes),
        voters=sum(node.is_voter for node in pool.nodes),
        node_hours=round(pool.offered.get(NODES, 0.0) / 3600, 3),
        busy=round(pool.busy, 4),
        attempts=load.attempts,
        filled=round(load.usual, 3),
        filled_peak=round(load.peak, 3),
        verdict=advice.verdict,
        would_do=advice.nodes,
        why=advice.why,
    )
