"""Claims an approved change request, atomically with the commands of its API call.

The proposer places the claim before each of those commands. The approvals feature has the other commands.
"""

from __future__ import annotations

from contextlib import suppress

from msgspec.structs import replace

from node.coordinator.run.approvals.decisions import login_of
from node.coordinator.run.transition import Transition
from node.coordinator.state.auth.change_requests import (
    AGREED,
    DONE,
    DUE_S,
    WAITING,
    ChangeRequest,
)
from node.coordinator.state.auth.rbac import TemporaryGrant
from node.coordinator.state.auth.target_versions import void_reason
from node.coordinator.state.commands import InternalCommand
from node.coordinator.state.effects import CommandRefused, CommandResponse
from node.coordinator.state.refusal import Refusal


class ClaimChangeRequest(InternalCommand, frozen=True, tag=153):
    """Claim an approved change request for one executor, `carrier`. This precedes each command of the call.

    That command is rejected if another executor has the claim or the target has changed. `carrier` is "" if the call
    has no commands.
    """

    tenant: str
    number: int
    carrier: str = ""

    def apply(self, t: Transition) -> CommandResponse:
        requests, key = t.state.requests, (self.tenant, self.number)
        request = requests.get(key)
        if request is not None and self.carrier and request.carrier == self.carrier:
            t.carried.append((len(t.fx.answers) + 1, key, None))
            return None
        if request is None or request.status != AGREED:
            status = request.status if request is not None else "gone"
            raise Refusal("conflict", f"rq-{self.number} is {status}", refuses_next=True)
        if self.carrier and request.row is not None and (why := void_reason(t.state, self.tenant, request)):
            raise Refusal("conflict", why, refuses_next=True)
        if request.urgent:
            if request.is_sent_again:
                with suppress(Refusal):  # the call itself proceeds even without the grant
                    add_urgent_grant(t, self.tenant, self.number, request)
            done = replace(request, status=WAITING, until=t.now + DUE_S, carrier=self.carrier)
        else:
            done = replace(request, status=DONE, ended_at=t.now, body=b"", carrier=self.carrier)
        requests[key] = done
        if self.carrier:
            t.carried.append((len(t.fx.answers) + 1, key, request))
        return None


def revert_unused_claims(t: Transition) -> None:
    """Restore the change requests whose commands were all rejected. Call this at the end of a batch."""
    passed = {key for index, key, _ in t.carried if type(t.fx.answers[index]) is not CommandRefused}
    for _, key, before in t.carried:
        if before is not None and key not in passed:
            t.state.requests[key] = before
            if before.is_sent_again:
                revoke_urgent_grant(t, *key)


def add_urgent_grant(t: Transition, tenant: str, number: int, request: ChangeRequest) -> None:
    """Allow the requester to make similar calls before approval. Raises `Refusal`."""
    caller, rules = request.caller, tuple(required.rule for required in request.asked)
    who, until = login_of(caller.subject), request.urgent_until
    grant = TemporaryGrant(
        who, caller.role, until, request.urgent, t.now, caller.subject, (), rules, caller.everywhere
    )
    t.state.rights.grant(tenant, urgent_grant_id(number), grant, t.now, t.state.limits.rights)


def revoke_urgent_grant(t: Transition, tenant: str, number: int) -> None:
    """Revoke the requester's permission to make similar calls before approval."""
    if (tenant, urgent_grant_id(number)) in t.state.rights.grants:
        t.state.rights.revoke_grant(tenant, urgent_grant_id(number))


def urgent_grant_id(number: int) -> str:
    """Return the id of the grant that belongs to an urgent change request."""
    return f"g-rq-{number}"
