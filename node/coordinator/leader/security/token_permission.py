"""Determines whether a caller could act under several logins."""

from __future__ import annotations

from node.authorization.caller import Caller
from node.authorization.evaluator import TENANT
from node.authorization.permissions import Permission, permits
from node.coordinator.leader.security.authorizer import Authorizer


def may_create_tokens(authorizer: Authorizer, caller: Caller | None) -> bool:
    """Return whether a role, rule or grant lets the caller create API tokens.

    Such a caller can act under several logins, which matters for approvals (see
    node/coordinator/run/approvals/approval_quorum.py).
    """
    if caller is None or not caller.role:
        return False
    if permits(caller, Permission.ACCESS):
        return True
    return (
        authorizer.has_rules_or_grants(caller.tenant)
        and authorizer.verdict(caller, Permission.ACCESS, TENANT).answer != "no"
    )
