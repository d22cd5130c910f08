"""Calls other API routes on behalf of the caller, with the usual authorization, approval and auditing."""

from __future__ import annotations

from typing import Any, Final, cast
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from node.api.call import Call
from node.api.change_requests.capture import CapturedCall
from node.api.change_requests.replay import ReplayedRequest
from node.api.requests.request import ApiRequest
from node.api.responses.replies import Reply
from node.authorization.caller import acting_as
from node.errors import Unavailable
from node.features.templates.instantiation.messages import BuiltWorkflow, MissingRequirement

lookups_max: Final = 200
"""The limit on connection lookups, and on workflow lookups. Any beyond it are assumed to exist."""


async def call_route(call: Call, method: str, path: str, body: bytes = b"") -> Reply:
    """Call a route as the caller and return its response, whatever the status."""
    route, parameters = call.server.router.match(method, path)
    key = call.request.headers.get("Idempotency-Key")
    headers = (("Idempotency-Key", key),) if key and body else ()
    stored_call = CapturedCall(route.name, method, path, "application/json" if body else "", body, headers)
    request = ReplayedRequest(stored_call, call.caller.request_id)
    request.remote = call.caller.address
    inner = Call(
        cast(ApiRequest, request), route, parameters, call.server, replace(call.caller, permission="")
    )
    with acting_as(call.caller):  # restores the caller afterwards
        reply = await call.server.dispatch_inner(inner)
    if not isinstance(reply, Reply):
        raise Unavailable("the connection was closed")
    return reply


async def get_resource(call: Call, *path: str) -> Any:
    """Return the object at `/v1/…` with its members undecoded.

    Returns None if it does not exist, and {} if the caller may not read it. Raises `Unavailable`.
    """
    reply = await call_route(call, "GET", "/".join(["/v1", *(quote(part, safe="") for part in path)]))
    if reply.status == 429 or reply.status >= 500:
        raise Unavailable(msgspec.json.decode(reply.body).get("detail", "the node is stopping"))
    if reply.status == 200:
        return msgspec.json.decode(reply.body, type=dict[str, msgspec.Raw])
    return {} if reply.status in (401, 403) else None


async def find_missing_requirements(
    call: Call, built: BuiltWorkflow, workflow_id: str
) -> list[MissingRequirement]:
    """Return the workflow's missing requirements, in the order in which they can be fixed."""
    needs, missing = built.needs, list(built.lacks)
    connections = [
        *((each.name, each.type) for each in needs.connections),
        *((name, "http") for name in needs.clients),
    ]
    for name, type in connections[:lookups_max]:
        connection = await get_resource(call, "connections", name)
        actual_type = msgspec.json.decode(connection["type"]) if connection else type
        if connection is None:
            of = f" of type {type}" if type else ""
            missing.append(MissingRequirement("connection", name, f"there is no connection {name}{of}", type))
        elif type and actual_type != type:
            missing.append(
                MissingRequirement(
                    "connection", name, f"the connection {name} is of type {actual_type}, not {type}", type
                )
            )
    if needs.secrets and (listed := await get_resource(call, "secrets")):
        names = {each["name"] for each in msgspec.json.decode(listed["secrets"])}
        missing += [
            MissingRequirement("secret", name, f"the secret {name} does not exist")
            for name in needs.secrets
            if name not in names
        ]
    for name in needs.workflows[:lookups_max]:
        if name != workflow_id and await get_resource(call, "workflows", name) is None:
            missing.append(MissingRequirement("workflow", name, f"no workflow {name} is registered"))
    return missing
