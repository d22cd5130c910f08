"""The routes that describe a node: health, readiness, status, step types, metrics and the SBOM."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final, cast

from msgspec import Struct
from msgspec import json as msgspec_json

from node import features
from node.api.call import Call
from node.api.openapi.schema import TEXT, query
from node.api.requests.body_receiver import INLINE_DECODE_BYTES_MAX
from node.api.responses.json_types import render
from node.api.responses.negotiation import parse_accept_header
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.signatures import Response
from node.authorization.permissions import Permission
from node.coordinator.engine import ForwardingEngine
from node.features.cluster.status.responses import LeaderStatus, NodeStatus, StepTypeEntry, StepTypes
from node.features.cluster.status.sbom import bill_of_materials
from node.language.catalogue.custom_steps import describe_package_step
from node.language.catalogue.functions import describe_functions
from node.language.schema import with_custom_types, workflow_schema
from node.schema.json_fields import OmitIfNone

if TYPE_CHECKING:
    from prometheus_client.registry import Collector

TAG: Final = "node"
TAG_ABOUT: Final = "Read this node's status, health and version."

_CYCLONEDX: Final = "application/vnd.cyclonedx+json"
_METRICS_MEDIA_TYPES: Final = ("application/openmetrics-text", "text/plain", "text/*", "*/*")


class Health(Struct, frozen=True):
    """The result of a health check."""

    status: str
    reason: OmitIfNone[str] = None


@Route("GET /healthz", "getHealthz", Permission.OPEN)
async def healthz(call: Call) -> Health:
    """Check liveness. The response is 200 as long as the process can respond.

    The check depends on nothing else, so it is suitable for a liveness probe.
    """
    return Health("healthy")


@Route(
    "GET /readyz",
    "getReadyz",
    Permission.OPEN,
    statuses=(200, 503),
    parameters=(
        query(
            "reads",
            {"enum": ["0", "1"]},
            "If 1, also return 200 in a region that is cut off but still serves reads.",
        ),
    ),
)
async def readyz(call: Call) -> Health | Response[Health]:
    """Check readiness. The response is 200 if the node accepts new executions.

    That requires a known leader that responds, which can be this node or another. In a cluster with several
    partitions, the leader of one partition is enough.
    """
    health = await _default_readiness(call)
    if isinstance(health, Health) and health.status == "ready":
        return health
    if any(
        server.node.partition.number and not server.node.ready()
        for server in call.server.routing.servers.values()
    ):
        return Health("ready", "the partition default is not available, but another partition is")
    return health


async def _default_readiness(call: Call) -> Health | Response[Health]:
    vicinity = call.node.watch.vicinity
    if vicinity is not None and (reason := vicinity.cut_off()):
        if not await vicinity.reads.can_answer():
            return _not_ready(reason)
        if call.request.rel_url.query.get("reads") in ("1", "true", ""):
            return Health("reads_only", reason)
        return _not_ready(reason, "reads_only")
    reason = call.node.ready()
    if not reason and isinstance(call.node.engine, ForwardingEngine):
        leader = await call.node.engine.leader_stats()
        if leader.problem:
            who = f"the leader ({leader.leader_id})" if leader.leader_id else "a leader"
            reason = f"{who} is not responding: {leader.problem}"
    return _not_ready(reason) if reason else Health("ready")


def _not_ready(reason: str, status: str = "not_ready") -> Response[Health]:
    return Response(Health(status, reason), status=503, headers=b"Retry-After: 1\r\n")


@Route("GET /v1/status", "getStatus", Permission.CLUSTER, {200: NodeStatus}, scope="partition")
async def status(call: Call) -> AnyReply:
    """Get the current status of this node.

    `leader` has the queues and statistics of the cluster's leader.
    """
    leader = await call.node.engine.leader_stats() if isinstance(call.node.engine, ForwardingEngine) else None
    reason = call.node.ready()
    document = {**call.node.facts(), "ready": not reason, "engine": call.node.engine.stats()}
    if reason:
        document["reason"] = reason
    if leader is not None:
        document["leader"] = LeaderStatus(
            id=leader.leader_id, term=leader.term, engine=leader.stats, problem=leader.problem
        )
    return Reply(msgspec_json.encode(render(document, NodeStatus), enc_hook=str) + b"\n")


@Route("GET /v1/sbom", "getSbom", Permission.CLUSTER, {200: ""}, problems=(429,), content=_CYCLONEDX)
async def sbom(call: Call) -> AnyReply:
    """Get this node's software bill of materials (CycloneDX 1.6), with the hashes of its loaded step modules."""
    facts, modules, now = call.node.facts(), call.node.step_modules, time_text(time.time())
    packages = call.node.catalog.unpacked()
    document = await call.server.bodies.decode(
        INLINE_DECODE_BYTES_MAX + 1, lambda: bill_of_materials(facts, modules, now, packages)
    )
    return Reply(as_json(document), content_type=_CYCLONEDX)


_PINS_QUERY: Final = query(
    "packages",
    TEXT,
    "Package versions to describe instead of the newest, such as `a==1.0,b==2.1`. Unknown versions are ignored.",
)


async def _step_types(call: Call) -> list[Mapping[str, Any]]:
    """Return the step types that a workflow gets with the requested package pins (node/language/packages/pins.py)."""
    catalog, types_by_name = (
        await call.node.catalog.current(),
        {each["name"]: each for each in call.node.step_types()},
    )
    pins = call.query().get("packages", "").split(",") if catalog else ()
    pinned = {catalog[pin].name: catalog[pin] for pin in pins if pin in catalog}
    found = {
        name: package
        for name, package in catalog.newest("steps").items()
        if name not in types_by_name and package.name not in pinned
    }
    found |= {name: package for package in pinned.values() for name in package.steps}
    types_by_name |= {name: describe_package_step(package, name) for name, package in found.items()}
    return [types_by_name[name] for name in sorted(types_by_name)]


@Route("GET /v1/step-types", "listStepTypes", Permission.VIEW, parameters=(_PINS_QUERY,), problems=(400,))
async def step_types(call: Call) -> StepTypes:
    """List the step types of this node and of the cluster's packages, and the functions of expressions."""
    entries = cast("list[StepTypeEntry]", await _step_types(call))
    return StepTypes(step_types=entries, functions=describe_functions())


@Route("GET /v1/openapi.json", "getOpenApi", Permission.VIEW, {200: ""})
async def openapi(call: Call) -> AnyReply:
    """Get this OpenAPI document."""
    return Reply(await asyncio.to_thread(call.server.document))


@Route(
    "GET /v1/schema/workflow.json",
    "getWorkflowSchema",
    Permission.VIEW,
    {200: ""},
    parameters=(_PINS_QUERY,),
    problems=(400,),
    content="application/schema+json",
)
async def get_workflow_schema(call: Call) -> AnyReply:
    """Get the JSON Schema of workflows in both language versions, with the step types of modules and packages."""
    own = {kind["name"]: kind for kind in await _step_types(call) if "schema" in kind}
    document = await asyncio.to_thread(lambda: as_json(with_custom_types(workflow_schema(), own)))
    return Reply(document, content_type="application/schema+json")


@Route(
    "GET /metrics",
    "getMetrics",
    Permission.CLUSTER,
    {200: ""},
    content="text/plain, application/openmetrics-text",
)
async def metrics(call: Call) -> AnyReply:
    """Get metrics in the Prometheus or OpenMetrics format, depending on the `Accept` header."""
    from node.telemetry.collector import build_registry

    encode, content_type = _negotiate_format(call.request.headers.get("Accept", ""))
    return Reply(
        encode(
            build_registry(features.metrics(), lambda: _metric_values(call), lambda: _partition_values(call))
        ),
        content_type=content_type,
        headers=b"Vary: Accept\r\n",
    )


def _metric_values(call: Call) -> Mapping[str, Any]:
    counters = call.server.counters
    requests = {
        "connections": call.server.connections,
        "streams": sum(each.streams.used for each in call.server.routing.servers.values()),
        "requests": counters.by_route,
        "durations": counters.durations,
    }
    return {**call.node.facts(), **call.node.engine.stats(), **call.node.figures(), "api": requests}


def _partition_values(call: Call) -> dict[str, Mapping[str, Any]]:
    """Return the values of the other partitions on this node, without those of the services that they share."""
    shared = {name for name, service in call.node.background.items() if service.is_cluster_wide}
    return {
        partition: {
            name: value
            for name, value in {**node.facts(), **node.engine.stats(), **node.figures()}.items()
            if name not in shared
        }
        for partition, server in call.server.routing.servers.items()
        if (node := server.node) is not call.node
    }


def _negotiate_format(accept: str) -> tuple[Callable[[Collector], bytes], str]:
    """Return the metrics encoder and its media type. The fallback is the text format, which all scrapers read."""
    from prometheus_client.exposition import choose_encoder

    for name, entry in parse_accept_header(accept):
        if name in _METRICS_MEDIA_TYPES and entry.isascii():
            try:
                return choose_encoder(entry)
            except ValueError, TypeError:  # The version parameter is invalid.
                break
    return choose_encoder("")
