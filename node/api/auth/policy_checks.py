"""Where a tenant has rules or grants: may this call go on? Without them its role says so (node/rights/permissions.py).

A route says what its permission is asked for (`Route.thing`). What is only found on the way, as the workflow of an
execution, is judged where it is looked up (node/coordinator/leader/rights.py).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol, runtime_checkable

from msgspec.structs import replace

from node.api.router import CHECKED_ON_LOOKUP, Route
from node.authorization.evaluator import CLUSTER, TENANT, AuthorizationDecision, PolicyResource
from node.authorization.permissions import PERMISSION_REQUIREMENTS, Permission
from node.caller import DRY_RUN, Caller
from node.coordinator.leader.security.authorization_context import raise_denied


@runtime_checkable
class PolicyChecker(Protocol):
    """What the node knows of rules and grants."""

    def are_given(self, caller: Caller) -> bool | None:
        """Are there any for its tenant? None: the leader has to be asked."""
        ...

    async def learn(self, tenant: str) -> bool:
        """The same, by the leader. Raises Unavailable."""
        ...

    def is_known_to_permit(self, caller: Caller, permission: str, thing: tuple[str, str]) -> bool:
        """At once, and for a third of the time. False: `verdict` has to be asked."""
        ...

    async def verdict(
        self, caller: Caller, permission: Permission, thing: PolicyResource
    ) -> AuthorizationDecision:
        """May be some seconds old on nodes without a replica."""
        ...


def caller_for_route(caller: Caller, route: Route) -> Caller:
    """The caller as it goes on."""
    if route.is_dry_run:
        return replace(caller, asks=route.permission_name, agreed=(DRY_RUN,))
    return replace(caller, asks=route.permission_name)


async def enforce_policy(
    policies: PolicyChecker, caller: Caller, permission: Permission, thing: PolicyResource
) -> None:
    """Raises Forbidden, and AgreementNeeded."""
    verdict = await policies.verdict(caller, permission, thing)
    if verdict.answer == "no" or (verdict.answer == "held" and permission is not Permission.LOOK):
        raise_denied(caller, permission, thing, verdict)  # to look, and to agree, needs no agreement


def resource_of_route(route: Route, parameters: Mapping[str, str]) -> PolicyResource | None:
    """None: it is found on the way."""
    if route.resource == CHECKED_ON_LOOKUP:
        return None
    if route.resource:
        kind, _, parameter = route.resource.partition(" ")
        return PolicyResource(kind, parameters[parameter] if parameter else "")
    if route.permission is Permission.LOOK:  # who gets in may ask who they are, and why they may not
        return None
    return CLUSTER if PERMISSION_REQUIREMENTS[route.permission].everywhere else TENANT
