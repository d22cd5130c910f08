"""Authorizes a call against its tenant's policies and temporary grants.

Without any, the caller's role decides (node/authorization/permissions.py). A route declares the resource that its
permission applies to. A resource that is known only later, such as the workflow of an execution, is checked where it is
looked up (node/coordinator/leader/security/authorizer.py).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol, runtime_checkable

from msgspec.structs import replace

from node.api.route_spec import CHECKED_ON_LOOKUP, RouteSpec
from node.authorization.caller import DRY_RUN, Caller
from node.authorization.evaluator import CLUSTER, TENANT, AuthorizationDecision, PolicyResource
from node.authorization.permissions import PERMISSION_REQUIREMENTS, Permission
from node.coordinator.leader.security.authorization_context import raise_denied


@runtime_checkable
class PolicyChecker(Protocol):
    """Evaluates the policies and temporary grants that a node knows."""

    def are_given(self, caller: Caller) -> bool | None:
        """Return whether the caller's tenant has policies or grants, or None if only the leader knows."""
        ...

    async def learn(self, tenant: str) -> bool:
        """Ask the leader whether a tenant has policies or grants. Raises `Unavailable`."""
        ...

    def is_known_to_permit(self, caller: Caller, permission: str, thing: tuple[str, str]) -> bool:
        """Return whether the call is known to be permitted. If not, use `verdict`, which is three times slower."""
        ...

    async def verdict(
        self, caller: Caller, permission: Permission, thing: PolicyResource
    ) -> AuthorizationDecision:
        """Evaluate the policies for a call. On a node without a replica, the result may be a few seconds stale."""
        ...

    async def permitted(self, caller: Caller) -> list[Permission]:
        """Return the permissions that the caller has on any resource. This works whenever `verdict` does."""
        ...


def caller_for_route(caller: Caller, route: RouteSpec) -> Caller:
    """Return the caller with the route's permission attached. A dry run counts as already approved."""
    if route.is_dry_run:
        return replace(caller, permission=route.permission_name, agreed=(DRY_RUN,))
    return replace(caller, permission=route.permission_name)


async def enforce_policy(
    policies: PolicyChecker, caller: Caller, permission: Permission, thing: PolicyResource
) -> None:
    """Raise `Forbidden` or `AgreementNeeded` unless the policies permit the call now."""
    verdict = await policies.verdict(caller, permission, thing)
    if verdict.answer == "no" or (verdict.answer == "held" and permission is not Permission.VIEW):
        # `VIEW` calls, which include approving, never need approval themselves
        raise_denied(caller, permission, thing, verdict)


def resource_of_route(route: RouteSpec, parameters: Mapping[str, str]) -> PolicyResource | None:
    """Return the resource that a route's permission applies to, or None if there is none to check up front."""
    if route.resource == CHECKED_ON_LOOKUP:
        return None
    if route.resource:
        kind, _, parameter = route.resource.partition(" ")
        return PolicyResource(kind, parameters[parameter] if parameter else "")
    # any authenticated caller may ask who they are, and why they are denied
    if route.permission is Permission.VIEW:
        return None
    return CLUSTER if PERMISSION_REQUIREMENTS[route.permission].everywhere else TENANT
