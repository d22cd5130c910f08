"""Authorizes unattended releases with the current permissions of the user who requested them."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from node.authorization.caller import RECOVERY, Caller
from node.authorization.permissions import Permission
from node.authorization.tenants import name_of
from node.coordinator.leader.security.authorization_context import is_barred, raise_denied
from node.coordinator.leader.security.authorizer import workflow_of
from node.errors import Forbidden
from node.features.optimizer.rows import AutoMode
from node.features.optimizer.state import why_not_automatic

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

absent_s_max: Final = 30 * 86_400.0
"""The longest that auto mode and queued rounds act for a login whose end the cluster cannot detect.

This covers SSO, certificates and unauthenticated access. Afterwards they stop until a user requests them again.
"""


class DelegationStatus(NamedTuple):
    """The result of checking whether the optimizer may act for a user.

    `caller` has the user's current permissions, or is None if access is denied for the reason `why`. `is_permanent`
    means that waiting will not help.
    """

    caller: Caller | None
    why: str = ""
    is_permanent: bool = False


def storable_caller(caller: Caller) -> Caller:
    """Return the caller without per-request fields.

    Recovery access, which bypasses policies for an hour, is reduced to normal access.
    """
    if caller.method == RECOVERY:
        caller = replace(caller, method="token" if caller.subject.startswith("token:") else "local")
    return replace(
        caller,
        permission=Permission.WRITE.value,
        change_request=0,
        change_request_attempt="",
        signers=None,
        reason="",
        request_id="",
    )


def delegation_expires_at(leader: Coordinator, caller: Caller, since: float) -> float:
    """Return when the optimizer stops acting for the caller. The node's local user never expires."""
    if (token := leader.authorizer.token_of(caller.subject)) is not None:
        return token.expires_at
    return math.inf if caller.method == "local" else since + absent_s_max


def check_delegation(leader: Coordinator, key: str, stored: Caller, since: float) -> DelegationStatus:
    """Check whether the user may register and release an unsigned version without anyone's approval."""
    caller = leader.authorizer.refresh_caller(stored)
    if caller is None:
        return DelegationStatus(None, f"{stored.subject} no longer has access", is_permanent=True)
    if leader.cluster_clock.now() >= delegation_expires_at(leader, caller, since):
        text = f"{stored.subject} enabled it {absent_s_max / 86_400:g} days ago (limit: absent_s_max)"
        return DelegationStatus(None, text, is_permanent=True)
    resource = workflow_of(name_of(key)[1])
    for permission in (Permission.WRITE, Permission.READ):
        verdict = leader.authorizer.verdict(replace(caller, signers=()), permission, resource)
        if verdict.answer != "yes":
            try:
                raise_denied(caller, permission, resource, verdict)
            except Forbidden as error:  # A policy may forbid it only at certain hours.
                return DelegationStatus(None, error.message, is_permanent=not is_barred(verdict))
    return DelegationStatus(caller)


def check_auto_mode(leader: Coordinator, key: str, auto: AutoMode) -> DelegationStatus:
    """Check whether auto mode may act. It can provide neither a fresh login nor an approval."""
    if why := why_not_automatic(leader.state, key):
        return DelegationStatus(None, why, is_permanent=True)
    return check_delegation(leader, key, auto.caller, auto.since)
