"""Tests new policies against recent calls from the audit log, before they take effect."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.api.auth.policy_checks import resource_of_route
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.authorization.caller import Caller, acting_as
from node.authorization.evaluator import SOME, TENANT, AuthorizationDecision, PolicyEvaluator, PolicyResource
from node.coordinator.leader.security.authorizer import workflow_of
from node.coordinator.run.commands.interventions import affected_execution, intervention_kind
from node.coordinator.run.commands.workflows import SIGNED_BY
from node.coordinator.state.audit.audit_records import DONE, AuditRecord, record_of
from node.errors import ThaiyyalError
from node.features.audit.moves.reader import MovedRecords
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.record_filter import AuditRecordFilter

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_SCANNED_MAX: Final = 200_000
"""The maximum number of records to scan. They take about half a second of the leader's time, in slices."""
_SLICE: Final = 1_000
_KINDS_MAX: Final = 5_000
CHANGES_LISTED_MAX: Final = 500
_EXECUTION: Final = re.compile(r"[0-9a-f]{26}")


class PastCall(Struct, frozen=True, array_like=True):
    """A group of `count` identical calls. `workflow` is that of the execution that they targeted or started."""

    who: str
    how: str
    role: str
    address: str
    action: str
    target: str
    workflow: str | None
    was_refused: bool
    count: int
    last_at: float
    signers: tuple[str, ...] | None = None  # Set for workflow registrations.
    intervenes: bool = False


class PastCallHistory(Struct, frozen=True, array_like=True):
    """The calls found by a scan that reached back to `since`. `groups` holds the callers' groups, where known."""

    calls: list[PastCall]
    since: float
    looked_at: int
    groups: dict[str, tuple[str, ...]]


async def read_past_calls(leader: Coordinator, tenant: str, since: float) -> PastCallHistory:
    """Return a tenant's calls since the given time, with identical calls grouped."""
    await leader.singleton(AuditLog).head()
    counts: dict[tuple[Any, ...], list[float]] = {}
    record_filter = AuditRecordFilter(tenant=tenant, since_ms=since * 1000)
    below, scanned, reached = (1 << 63) - 1, 0, since
    while scanned < _SCANNED_MAX and len(counts) < _KINDS_MAX:
        texts, more = await leader.singleton(MovedRecords).newest(record_filter, below=below, limit=_SLICE)
        for record in map(record_of, texts):
            scanned, reached = scanned + 1, record.at / 1000
            if record.how == "step":  # Not an API call. The egress log covers steps.
                continue
            workflow = (
                record.about.partition(" for ")[0] if record.action.startswith("startExecution") else None
            )
            intervenes = intervention_kind(record) is not None
            execution = affected_execution(record) if intervenes else None
            target = "" if workflow is not None else execution or record.target
            refused = record.outcome not in (DONE, "repeated")
            key = (
                record.who,
                record.how,
                record.role,
                record.address,
                record.action,
                target,
                workflow,
                refused,
                _signers_in(record),
                intervenes,
            )
            found = counts.setdefault(key, [0, record.at / 1000])
            found[0] += record.count
        if more is None:
            reached = since
            break
        below = more
    calls = [
        msgspec.convert((*key, int(count), at, signers, intervenes), PastCall)
        for (*key, signers, intervenes), (count, at) in counts.items()
    ]
    calls = [await _with_workflow(leader, tenant, call) for call in calls]
    logins = filter(None, map(leader.authorizer.logins.get, {call.who for call in calls}))
    return PastCallHistory(calls, reached, scanned, {login.subject: login.groups for login in logins})


def _signers_in(record: AuditRecord) -> tuple[str, ...] | None:
    if record.action != "registerWorkflow":
        return None
    return tuple(filter(None, record.about.partition(SIGNED_BY)[2].split(", ")))


async def _with_workflow(leader: Coordinator, tenant: str, call: PastCall) -> PastCall:
    """Add the workflow to a call that targeted an execution, because policies apply to the workflow."""
    id = call.target.partition(" ")[0]
    if call.workflow is not None or not _EXECUTION.fullmatch(id):
        return call
    await asyncio.sleep(0)
    try:
        with acting_as(None):  # The caller's permission is for the tenant, and matches no workflow.
            x, _ = await leader.executions.live_or_ended(id)
    except ThaiyyalError:
        return call
    return replace(call, workflow=x.workflow_id) if x.tenant == tenant else call


class ChangedAuthorization(Struct, frozen=True):
    """A group of calls that the new policies decide differently."""

    call: PastCall
    thing: PolicyResource
    before: AuthorizationDecision
    after: AuthorizationDecision


def find_changed_decisions(
    past: PastCallHistory,
    routes: Iterable[Route],
    tenant: str,
    before: Iterable[str],
    after: Iterable[str],
    now: float,
) -> list[ChangedAuthorization]:
    """Return the calls that the policy texts `before` and `after` decide differently.

    Calls that would not be allowed come first, and within each part the most frequent.
    """
    by_name = {route.name: route for route in routes}
    old, new = PolicyEvaluator(before), PolicyEvaluator(after)
    found = []
    for call in past.calls:
        route = by_name.get(call.action)
        if route is None:
            continue
        caller = Caller(
            call.who,
            tenant,
            call.role,
            call.how,
            call.address,
            groups=past.groups.get(call.who, ()),
            login_at=now,
            signers=call.signers,
            intervenes=call.intervenes,
        )
        resource = _resource_of(call, route)
        old_decision, new_decision = (
            evaluator.decide(caller, call.role, route.permission, resource, now) for evaluator in (old, new)
        )
        if old_decision.answer != new_decision.answer:
            found.append(ChangedAuthorization(call, resource, old_decision, new_decision))
    found.sort(key=lambda each: (each.after.answer == "yes", -each.call.count))
    return found


def _resource_of(call: PastCall, route: Route) -> PolicyResource:
    if call.workflow is not None:
        return workflow_of(call.workflow)
    if route.path.startswith("/v1/workflows/{id}"):
        return PolicyResource("Workflow", re.split("[ @]", call.target)[0])
    if route.resource == CHECKED_ON_LOOKUP:
        return workflow_of(call.target) if "orkflow" in route.name else TENANT
    names = re.findall(r"\{(\w+)\}", route.path)
    parameters: Mapping[str, str] = dict(zip(names, call.target.split(" "), strict=False))
    resource = resource_of_route(route, parameters) if len(parameters) == len(names) else None
    return TENANT if resource is None or resource == SOME else resource
