"""Warns whoever grants `code:deploy` about what the deployed code can reach without the sandbox."""

from __future__ import annotations

import json
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final

from node.api.call import Call
from node.authorization.permissions import Permission
from node.authorization.policies import AccessPolicy
from node.coordinator.state.auth.rbac import ALL
from node.errors import ThaiyyalError
from node.features.access.egress_log.queries import requires_sandbox
from node.features.access.policies.queries import GetPolicies

_REACH: Final = (
    "there, deployed code runs on every node, and can read the data of other tenants' steps and connect to any host. "
    "Unless the nodes use --runner-user, it can also read their data directories and keys, and so take over the "
    "cluster. A cluster-wide `connect` rule turns the sandbox on (docs/security/step-isolation.md)"
)


async def deploy_notes(call: Call, who: str, tenant: str) -> list[str]:
    """Return the warning that `who` can deploy code to a tenant, or to all (`*`), unless it has the sandbox."""
    with suppress(ThaiyyalError):  # The permission is already granted, so warn if the rules are unavailable.
        for owner in dict.fromkeys((ALL, tenant)):
            if requires_sandbox((await call.call_leader(GetPolicies(owner))).text):
                return []
    where = "tenants that have" if tenant == ALL else f"tenant {tenant}, which has"
    return [f"{who} can deploy Python code in {where} no sandbox: {_REACH}"]


async def policy_deploy_notes(call: Call, owner: str, policies: Iterable[AccessPolicy]) -> list[str]:
    """Return the notes about the `permit` rules of a tenant, or of the cluster, that concern deploying code."""
    permits = {each.id: json.loads(each.canonical_json) for each in policies if each.permits}
    if owner != ALL:
        return [
            f"the rule {id} cannot permit {Permission.DEPLOY}: only a cluster-wide rule can (--everywhere)"
            for id, policy in permits.items()
            if Permission.DEPLOY in _actions_of(policy["action"])
        ]
    ids = [
        id
        for id, policy in permits.items()
        if policy["action"]["op"] == "All"
        or not {Permission.DEPLOY, Permission.CLUSTER_ADMIN}.isdisjoint(_actions_of(policy["action"]))
        if _may_be_cluster(policy["resource"])
    ]
    return await deploy_notes(call, f"whoever the rule {', '.join(ids)} permits", ALL) if ids else []


def _actions_of(scope: dict[str, Any]) -> list[str]:
    return [each["id"] for each in ([scope["entity"]] if "entity" in scope else scope.get("entities", ()))]


def _may_be_cluster(scope: dict[str, Any]) -> bool:
    return bool(scope.get("entity_type", scope.get("entity", {}).get("type", "Cluster")) == "Cluster")
