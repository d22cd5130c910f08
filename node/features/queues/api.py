"""The routes of queues, circuit breakers and autoscaling: /v1/queues, /v1/breakers and /v1/autoscale.

An autoscaler (KEDA, `thaiyyal-node autoscale` or a script) reads `workers_desired`. The other numbers of /v1/autoscale
show how it was derived. It reflects only the current load, so an autoscaler should wait until a change persists, as
KEDA does with its stabilization window.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import asdict

from node.api.openapi.schema import (
    CLAIMED_BY,
    COUNT,
    TAGS,
    TEXT,
    TIME_OR_NULL,
    UPDATE_PROBLEMS,
    Json,
    object_of,
    query,
)
from node.api.requests.bodies import ClaimedBy, OperationBody, ReasonText
from node.api.responses.problems import ApiError
from node.api.responses.render import time_or_null
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.coordinator.operations import BreakerView, ForcedState, QueueDemand, QueueView
from node.errors import Problem
from node.features.queues.queries import (
    ForceBreakerState,
    GetPoolDemand,
    GetQueueDemand,
    ListBreakers,
    ListQueues,
    SetQueuePaused,
)
from node.language.messages import ResourceSize
from node.language.policies.placement import to_policy_fields
from node.language.policies.resources import amounts_of
from node.sites import site_of, user_labels
from node.worker.autoscaling.scaler import ScalingCapacity

TAG: Final = "executions"

queue_name_chars_max: Final = 200


class ForceBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/breakers/{id}/force`. The state `auto` restores automatic operation."""

    state: ForcedState
    reason: ReasonText = ""
    by: ClaimedBy = ""


@Route("GET /v1/queues", "listQueues", Permission.CLUSTER, {200: "Queues"}, problems=(503,))
async def queues(call: Call) -> AnyReply:
    """List the queues that have tasks, are paused, or are named by a worker."""
    return _queues_reply(await call.call_leader(ListQueues()))


@Route(
    "POST /v1/queues/{queue}/pause",
    "pauseQueue",
    Permission.CLUSTER_OPERATE,
    {200: "Queues"},
    body=OperationBody,
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    resource="Queue queue",
    row="queues queue",
)
async def pause_queue(call: Call) -> AnyReply:
    """Pause a queue, so that none of its tasks are dispatched. Running tasks continue."""
    fields = await call.read(OperationBody)
    name = _validated_queue_name(call.parameters["queue"])
    return _queues_reply(
        await call.call_leader(SetQueuePaused(name, True, by=fields.by, reason=fields.reason))
    )


@Route(
    "POST /v1/queues/{queue}/resume",
    "resumeQueue",
    Permission.CLUSTER_OPERATE,
    {200: "Queues"},
    body=OperationBody,
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    resource="Queue queue",
    row="queues queue",
)
async def resume_queue(call: Call) -> AnyReply:
    """Resume dispatching the tasks of a paused queue."""
    fields = await call.read(OperationBody)
    name = _validated_queue_name(call.parameters["queue"])
    return _queues_reply(
        await call.call_leader(SetQueuePaused(name, False, by=fields.by, reason=fields.reason))
    )


@Route("GET /v1/breakers", "listBreakers", Permission.READ, {200: "Breakers"}, problems=(503,))
async def breakers(call: Call) -> AnyReply:
    """List the circuit breakers that are not closed, are forced, or have recent calls."""
    return _breakers_reply(await call.call_leader(ListBreakers()))


@Route(
    "POST /v1/breakers/{breaker}/force",
    "forceBreaker",
    Permission.OPERATE,
    {200: "Breakers"},
    body=ForceBody,
    problems=UPDATE_PROBLEMS,
    row="breakers breaker",
)
async def force_breaker(call: Call) -> AnyReply:
    """Force a circuit breaker open or closed until it is set back to `auto`."""
    fields = await call.read(ForceBody)
    views = await call.call_leader(
        ForceBreakerState(call.parameters["breaker"], fields.state, by=fields.by, reason=fields.reason)
    )
    return _breakers_reply(views)


def _validated_queue_name(name: str) -> str:
    """Return the queue name from a request. Raises `ApiError` if it is empty or too long."""
    if not 0 < len(name) <= queue_name_chars_max:
        text = f"a queue's name has 1 to {queue_name_chars_max} characters"
        raise ApiError("invalid_value", text, problems=[Problem(path="queue", message=text)])
    return name


def _breakers_reply(views: list[BreakerView]) -> Reply:
    lines = []
    for view in views:
        line: dict[str, Any] = {name: getattr(view, name) for name in view.__struct_fields__}
        for name in ("since", "until"):
            line[name] = time_or_null(line[name])
        lines.append(line)
    return Reply(as_json({"breakers": lines}))


def _queues_reply(views: list[QueueView]) -> Reply:
    lines = [
        {
            "name": view.name,
            "waiting": view.waiting,
            "workers": view.workers,
            "slots": view.slots,
            "paused": view.paused_since is not None,
            "paused_since": time_or_null(view.paused_since),
            "paused_by": view.paused_by,
            "claimed_by": view.claimed_by,
            "reason": view.reason,
            "waiting_since": time_or_null(view.waiting_since),
            "handed_out": view.handed_out,
            "unfit": view.unfit,
            **({"waiting_by_region": view.by_region} if view.by_region else {}),
        }
        for view in views
    ]
    return Reply(as_json({"queues": lines}))


@Route(
    "GET /v1/autoscale",
    "getAutoscale",
    Permission.CLUSTER,
    {200: "Autoscale"},
    parameters=(
        query("queue", {"type": "string", "maxLength": 200}, "Has this queue in the answer in any case."),
        query(
            "slots_per_worker",
            {"type": "integer", "minimum": 1, "maximum": 1024},
            "Runners of a worker to come; as those have that are there when absent.",
        ),
    ),
    problems=(400, 503),
)
async def autoscale(call: Call) -> AnyReply:
    """Get the load and the desired number of workers for each queue, in a format for KEDA's metrics-api scaler.

    `?queue=` includes that queue even if it is idle, so that a scaler always finds its value.
    """
    query = call.query()
    queue = query.get("queue")
    if queue is not None:
        _validated_queue_name(queue)
    slots = query.integer("slots_per_worker", 0)
    total, *queues = await call.call_leader(GetQueueDemand(queue))
    document = {
        "total": demand_object(total, slots),
        "queues": {view.name: demand_object(view, slots) for view in queues},
    }
    return Reply(as_json(document))


@Route(
    "GET /v1/autoscale/work",
    "getAutoscaleWork",
    Permission.CLUSTER,
    {200: "AutoscaleWork"},
    problems=(400, 503),
)
async def work(call: Call) -> AnyReply:
    """Get running and waiting tasks by node requirements, and each node's capacity, to choose a node type."""
    call.query()
    found = await call.call_leader(GetPoolDemand())
    needs = [
        asdict(need)
        | {"size": _amounts(need.size), "load": round(need.load, 3)}
        | to_policy_fields(need.labels)
        for need in found.needs
    ]
    nodes = [
        asdict(capacity)
        | {"offer": _amounts(capacity.offer), "held": _amounts(capacity.held)}
        | _labels_and_region(capacity.labels)
        for capacity in found.capacities
    ]
    return Reply(as_json({"needs": needs, "nodes": nodes}))


def _labels_and_region(labels: Mapping[str, str]) -> dict[str, Any]:
    region = site_of(labels).region
    return {"labels": user_labels(labels)} | ({"region": region} if region else {})


def _amounts(size: ResourceSize | None) -> dict[str, int] | None:
    return None if size is None else amounts_of(size)


def demand_object(view: QueueDemand, slots_per_worker: int) -> dict[str, Any]:
    """Render a queue's demand. `slots_per_worker` is the size of a new worker; 0 means the current average."""
    worker_slots = slots_per_worker or (view.slots - view.slots_voters) / max(view.workers, 1) or 1.0
    return {
        "workers_desired": ScalingCapacity(worker_slots, view.slots_voters).number_for(view.load),
        "workers": view.workers,
        "backlog": view.backlog,
        "oldest_age_s": round(view.oldest_age_s, 3),
        "drain_per_s": round(view.drain_per_s, 3),
        "load": round(view.load, 3),
        "slots": view.slots,
        "slots_busy": round(view.slots_busy, 3),
        "slots_voters": view.slots_voters,
        **({"backlog_by_region": view.by_region} if view.by_region else {}),
    }


_BY_REGION = {
    "type": "object",
    "additionalProperties": COUNT,
    "description": "Of those that wait: how many may run in one region only. Absent when there are none.",
}
_DEMAND = object_of(
    {
        "workers_desired": {
            "type": "integer",
            "minimum": 0,
            "description": "Nodes without a vote that there should be, beside the voters' own runners.",
        },
        "workers": COUNT,
        "backlog": COUNT,
        "oldest_age_s": {"type": "number", "description": "How long the first of the backlog has waited."},
        "drain_per_s": {"type": "number", "description": "Tasks handed out per second, of late."},
        "load": {"type": "number", "description": "Runners that would be busy all the time."},
        "slots": COUNT,
        "slots_busy": {"type": "number"},
        "slots_voters": COUNT,
        "backlog_by_region": _BY_REGION,
    },
    optional=("backlog_by_region",),
)

_AMOUNTS = {
    "type": ["object", "null"],
    "additionalProperties": COUNT,
    "description": "`cpu` in thousandths of a processor, `memory` in bytes, and what is counted.",
}
_POOL_DEMAND = object_of(
    {
        "queue": TEXT,
        "labels": TAGS,
        "size": _AMOUNTS,
        "is_steady": {"type": "boolean", "description": "They stay off pre-emptible nodes."},
        "needs_walls": {"type": "boolean"},
        "running": COUNT,
        "waiting": {**COUNT, "description": "For a node; not for a quota, or in a paused queue."},
        "load": {
            "type": "number",
            "description": "Runners that they would keep busy; with a size: how many that wait should run at once.",
        },
        "region": {**TEXT, "description": "Where they require one."},
    },
    optional=("region",),
)
_NODE_CAPACITY = object_of(
    {
        "id": TEXT,
        "labels": TAGS,
        "queues": {"type": ["array", "null"], "items": TEXT, "description": "null: every queue."},
        "slots": COUNT,
        "offer": _AMOUNTS,
        "held": _AMOUNTS,
        "has_walls": {"type": ["boolean", "null"], "description": "null: not told to this leader."},
        "takes_tasks": {"type": "boolean"},
        "region": {"type": "string", "description": "Left out if it names none."},
    },
    optional=("region",),
)

SCHEMAS: Final[dict[str, Json]] = {
    "AutoscaleWork": object_of(
        {
            "needs": {"type": "array", "items": _POOL_DEMAND},
            "nodes": {"type": "array", "items": _NODE_CAPACITY},
        }
    ),
    "Queues": object_of(
        {
            "queues": {
                "type": "array",
                "items": object_of(
                    {
                        "name": TEXT,
                        "waiting": COUNT,
                        "workers": COUNT,
                        "slots": COUNT,
                        "paused": {"type": "boolean"},
                        "paused_since": TIME_OR_NULL,
                        "paused_by": TEXT,
                        "claimed_by": CLAIMED_BY,
                        "reason": TEXT,
                        "waiting_since": {**TIME_OR_NULL, "description": "Of what waits longest."},
                        "handed_out": {
                            **COUNT,
                            "description": "Attempts; begins anew after a long time without work.",
                        },
                        "unfit": {**COUNT, "description": "Those that require labels that no worker has."},
                        "waiting_by_region": _BY_REGION,
                    },
                    optional=("waiting_by_region",),
                ),
            }
        }
    ),
    "Autoscale": object_of({"total": _DEMAND, "queues": {"type": "object", "additionalProperties": _DEMAND}}),
    "Breakers": object_of(
        {
            "breakers": {
                "type": "array",
                "items": object_of(
                    {
                        "id": TEXT,
                        "tenant": TEXT,
                        "step_type": TEXT,
                        "destination": TEXT,
                        "state": {"enum": ["open", "half_open", "closed"]},
                        "since": TIME_OR_NULL,
                        "until": TIME_OR_NULL,
                        "forced": {"type": "boolean"},
                        "by": TEXT,
                        "claimed_by": CLAIMED_BY,
                        "reason": TEXT,
                        "calls": COUNT,
                        "failures": COUNT,
                        "slow": COUNT,
                        "parked": COUNT,
                    }
                ),
            }
        }
    ),
}
