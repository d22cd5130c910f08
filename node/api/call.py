"""The `Call` that the API server passes to each route handler."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl

from msgspec import Struct
from msgspec.structs import replace

from node.api.auth.authentication import RequestCredentials
from node.api.auth.policy_checks import enforce_policy
from node.api.dependencies import ApiDependencies
from node.api.partition_routing import Destination
from node.api.requests.bodies import check_depth, reader_of
from node.api.requests.consistency import STRONG_ONLY
from node.api.requests.request import ApiRequest
from node.api.responses.problems import ApiError, invalid_query
from node.api.router import STRONG_QUERY, Route
from node.authorization.caller import ANY_EPOCH, NAMED_TENANT, Caller, acting_as, set_caller
from node.authorization.evaluator import INLINE_WORKFLOW, PolicyResource
from node.authorization.permissions import Permission, describe_missing_permission, permits
from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.state.audit.audit_records import DONE, ReportedCall
from node.errors import (
    Conflict,
    Forbidden,
)

if TYPE_CHECKING:
    from node.api.server import ApiServer


@dataclass(slots=True)
class Call:
    """The argument of a route handler: the request, its path parameters, the caller, and helper methods."""

    request: ApiRequest
    route: Route
    parameters: Mapping[str, str]
    server: ApiServer
    caller: Caller
    credentials: RequestCredentials | None = None
    """The credentials that admitted the caller. They are None unless the call presented its own."""

    @property
    def node(self) -> ApiDependencies:
        """The services of the node that handles the call."""
        return self.server.node

    @property
    def home(self) -> ApiServer:
        """The server of the partition that has the rules, grants and audit log of the caller's tenant."""
        return self.server.routing.home_of(self.caller.tenant)

    async def locate(self, caller: Caller) -> Destination[ApiServer]:
        """Return the servers that authorize and handle this call. See `PartitionRouter.locate`."""
        return await self.server.routing.locate(self.route, self.parameters, self.request.headers, caller)

    async def in_partition(self, name: str, epoch: int = ANY_EPOCH) -> Call:
        """Continue the call in a partition, and return it. Raises `OutsideRegion`, `Unavailable` or `Conflict`.

        A change request is claimed in its own partition first, so that its call is executed at most once.
        """
        server = await self.server.routing.server_of(name)
        if server is self.server:
            return self
        if self.caller.change_request and self.server.change_requests is not None:
            with acting_as(self.caller):
                await self.server.change_requests.claim(self, server)
        caller = replace(self.caller, change_request=0, epoch=epoch)
        set_caller(caller)
        return Call(self.request, self.route, self.parameters, server, caller, self.credentials)

    async def for_tenant(self, tenant: str) -> Call:
        """Continue the call in the partition of a tenant. See `in_partition`."""
        return await self.in_partition(
            self.server.routing.locator.placement_of(tenant).partition, NAMED_TENANT
        )

    def audit_at_home(self, target: str) -> None:
        """Record a successful change in the audit log of the caller's tenant, if another partition has made it."""
        if self.home is not self.server:
            self.home.node.report_call(ReportedCall(self.caller.as_logged(), self.route.name, target, DONE))

    async def at_current_home(self) -> Call:
        """Return this call, or a copy for the new partition if its tenant has moved. Long streams poll this."""
        routing = self.server.routing
        placement = routing.locator.placement_of(self.caller.tenant)
        if placement.epoch <= max(self.caller.epoch, 0):
            return self
        server, caller = (
            await routing.server_of(placement.partition),
            replace(self.caller, epoch=placement.epoch),
        )
        set_caller(caller)
        return Call(self.request, self.route, self.parameters, server, caller, self.credentials)

    async def call_leader[A](self, request: Query[A] | Mutation[A], *, stale: bool = False) -> A:
        """Send a query or mutation to the leader, and return its result."""
        return await self.node.call_leader(request, stale=stale)

    def check_level(self, level: int, what: str) -> None:
        """Raise `Conflict` if the cluster is below a feature level. `what` names the features, in the plural."""
        if self.node.level() < level:
            text = f"{what} require cluster feature level {level}"
            raise Conflict(f"{text}; first upgrade the nodes that `thaiyyal-node status` lists")

    async def body(self) -> bytes:
        """Read the whole JSON body. This can fail with status 408, 413, 415 or 429."""
        request = self.request
        content_type = request.headers.get("Content-Type")
        if content_type is not None and content_type != "application/json":
            _check_content_type(content_type)
        return await self.server.bodies.read(request)

    async def read[Body: Struct](self, kind: type[Body]) -> Body:
        """Decode the body as a struct, or raise `ApiError`. An empty optional body yields the defaults."""
        is_optional = self.route.body_optional
        body = await self.body() if self.request.body_exists or not is_optional else b""
        await check_depth(body, self.node.settings.json_depth_max)
        return kind() if is_optional and not body.strip() else reader_of(kind).decode(body)

    async def any_body(self) -> bytes:
        """Read the whole body, whatever its content type. Routes without authentication have a lower size limit."""
        return await self.server.bodies.read(self.request, is_open=self.route.permission is Permission.OPEN)

    async def check(self, permission: Permission, thing: PolicyResource) -> None:
        """Check a permission in addition to that of the route. Raises `Forbidden` or `AgreementNeeded`."""
        policies = self.home.node.policies
        if policies is None or not self.caller.permission:
            if not permits(self.caller, permission):
                raise Forbidden(describe_missing_permission(self.caller, permission))
            return
        await enforce_policy(policies, self.caller, permission, thing)

    async def check_inline_workflow(self) -> None:
        """Check that the caller may both write and start an inline workflow. Raises the errors of `check`."""
        await self.check(Permission.WRITE, INLINE_WORKFLOW)
        await self.check(Permission.START, INLINE_WORKFLOW)

    def query(self) -> dict[str, str]:
        """Return the query parameters. Unknown and repeated ones are rejected, so that typos are noticed."""
        values: dict[str, str] = {}
        text = self.request.rel_url.raw_query_string
        if not text:
            return values
        known = [each["name"] for each in self.route.parameters if each["in"] == "query"]
        for name, value in parse_qsl(text, keep_blank_values=True, errors="replace"):
            if name not in known:
                listed = f"the valid parameters are {', '.join(known)}" if known else "it has no parameters"
                raise invalid_query(name, f"is not a parameter of this route; {listed}")
            if name in values:
                raise invalid_query(name, "is given more than once")
            if name == "consistency" and STRONG_QUERY in self.route.parameters:
                STRONG_ONLY.parse(value)
            values[name] = value
        return values


# `curl -d` labels JSON as a form by default. A real browser form is rejected by the origin check.
_JSON_CONTENT = re.compile(r"application/(([\w.+-]+\+)?json|x-www-form-urlencoded)\s*(;.*)?", re.IGNORECASE)


def _check_content_type(content_type: str) -> None:
    if _JSON_CONTENT.fullmatch(content_type.strip()):
        return
    raise ApiError(
        "unsupported_media_type",
        f"the content type is {content_type[:100]}, but this route requires application/json",
        what_to_do="Send `Content-Type: application/json` (curl: add -H 'content-type: application/json').",
        headers={"Accept": "application/json"},
    )
