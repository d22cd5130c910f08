"""Leader queries and mutations for SLOs. An SLO is visible to anyone who can see its workflow."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from node.api.shared.notifications import check_notify_workflow
from node.authorization.caller import resolve_actor
from node.authorization.permissions import Permission
from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.leader.security.authorizer import workflow_of
from node.errors import AgreementNeeded, NotFound
from node.features.analytics.saved_queries.named_rows import TenantNameKey
from node.features.analytics.slos import state
from node.features.analytics.slos.analytics_queries import SloCountRequest
from node.features.analytics.slos.burn_rate import SloStatus, SloTerms
from node.features.analytics.slos.notification import sample_breach_inputs
from node.features.analytics.slos.state import SLOS, Slo
from node.features.analytics.slos.status import OverdueCounts, count_overdue
from thaiyyal.api.workflows.names import split_name

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

__all__ = [
    "CountOverdue",
    "DeleteSloMutation",
    "GetSlo",
    "ListSlos",
    "PutSloMutation",
    "RecordSloBurnMutation",
    "RecordSloNotificationMutation",
    "RecordSloQuietMutation",
]

_METHOD: Final = "engine.analytics"


class SloSnapshot(Struct, array_like=True, frozen=True):
    """A list of SLOs at the cluster time `now`. `applied` is the time of the last applied command."""

    slos: list[tuple[TenantNameKey, Slo]] = msgspec.field(name="goals")
    now: float
    applied: float


class GetSlo(Query[SloSnapshot], frozen=True, tag=1):
    """Gets one SLO. Raises NotFound."""

    method = _METHOD
    allowed_callers = "any node"
    tenant: str
    name: str

    async def execute(self, leader: Coordinator) -> SloSnapshot:
        key = self.tenant, self.name
        slo = _get_visible_slo(leader, key)
        with suppress(AgreementNeeded):  # A change request reads the SLO to show what it replaces.
            leader.authorizer.check_workflow(slo.terms.workflow)
        return _snapshot(leader, [(key, slo)])


class ListSlos(Query[SloSnapshot], frozen=True, tag=2):
    """Lists SLOs by tenant and name. If `tenant` is None, all tenants are included."""

    method = _METHOD
    allowed_callers = "any node"
    is_cross_region = True
    tenant: str | None
    after: TenantNameKey
    limit: int

    async def execute(self, leader: Coordinator) -> SloSnapshot:
        rows, sees = SLOS.of(leader.state), leader.authorizer.cross_tenant_visibility_filter()
        leader.authorizer.visibility_filter()  # Raises if the login is too old.
        slos: list[tuple[TenantNameKey, Slo]] = []
        for tenant in sorted(rows.tenants()) if self.tenant is None else [self.tenant]:
            if tenant >= self.after[0] and len(slos) < self.limit:
                keys = [key for name in rows.names(tenant) if (key := (tenant, name)) > self.after]
                slos += [
                    (key, rows[key]) for key in keys if not sees or sees(tenant, rows[key].terms.workflow)
                ]
        return _snapshot(leader, slos[: self.limit])


class CountOverdue(Query[OverdueCounts], frozen=True, tag=3):
    """Counts overdue executions for SLOs that the caller has already read. Any up-to-date replica may respond."""

    method = _METHOD
    allowed_callers = "any node"
    is_cross_region = True
    wanted: list[SloCountRequest]
    now: float

    async def execute(self, leader: Coordinator) -> OverdueCounts:
        return await count_overdue(leader.state, self.wanted, self.now)


class PutSloMutation(Mutation[SloSnapshot], frozen=True, tag=357):
    """Creates or updates an SLO. Raises NotFound, Forbidden, RequestInvalid or Overloaded."""

    allowed_callers = "any node"
    tenant: str
    name: str
    terms: SloTerms
    notify: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> SloSnapshot:
        key, notify_workflow = (self.tenant, self.name), split_name(self.notify)[0]
        workflows = [self.terms.workflow, *filter(None, [notify_workflow])]
        if key in SLOS.of(leader.state):
            workflows.append(_get_visible_slo(leader, key).terms.workflow)
        for workflow in workflows:
            with suppress(AgreementNeeded):  # Require approval only after checking access to every workflow.
                leader.authorizer.check_workflow(workflow)
        # `notify` receives its statistics.
        leader.authorizer.check_workflow(self.terms.workflow, also=Permission.READ)
        for workflow in workflows:
            leader.authorizer.check_workflow(workflow)
        if notify_workflow:
            leader.authorizer.check_workflow(notify_workflow, also=Permission.START)
            sample_input = sample_breach_inputs(self.name, self.terms)
            await check_notify_workflow(leader, self.tenant, self.notify, sample_input, sender="A breach")
        known, by = SLOS.of(leader.state).get(key), resolve_actor()[0]
        takes_over = (
            known is not None
            and bool(notify_workflow)
            and leader.deferred_starts.takes_over(self.tenant, known.changed_by, by)
        )
        slo = await leader.commands.propose(state.PutSlo(*key, self.terms, self.notify, by, takes_over))
        return _snapshot(leader, [(key, slo)])


class DeleteSloMutation(Mutation[None], frozen=True, tag=358):
    """Deletes an SLO. Raises NotFound or Forbidden."""

    allowed_callers = "any node"
    tenant: str
    name: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        if in_doubt and (self.tenant, self.name) not in SLOS.of(leader.state):
            return
        leader.authorizer.check_workflow(_get_visible_slo(leader, (self.tenant, self.name)).terms.workflow)
        await leader.commands.propose(state.DeleteSlo(self.tenant, self.name))


class RecordSloBurnMutation(Mutation[Slo | None], frozen=True, tag=359):
    """Proposes the `RecordSloBurn` command."""

    is_remembered = False
    tenant: str
    name: str
    as_of: float
    standing: SloStatus
    id: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> Slo | None:
        slo: Slo | None = await leader.commands.propose(
            state.RecordSloBurn(self.tenant, self.name, self.as_of, self.standing, self.id)
        )
        return slo


class RecordSloQuietMutation(Mutation[bool], frozen=True, tag=360):
    """Proposes the `RecordSloQuiet` command."""

    is_remembered = False
    tenant: str
    name: str
    as_of: float
    terms: SloTerms

    async def execute(self, leader: Coordinator, in_doubt: bool) -> bool:
        return bool(
            await leader.commands.propose(
                state.RecordSloQuiet(self.tenant, self.name, self.as_of, self.terms)
            )
        )


class RecordSloNotificationMutation(Mutation[None], frozen=True, tag=361):
    """Proposes the `RecordSloNotification` command."""

    is_remembered = False
    tenant: str
    name: str
    id: str
    execution_id: str
    problem: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.commands.propose(
            state.RecordSloNotification(self.tenant, self.name, self.id, self.execution_id, self.problem)
        )


def _get_visible_slo(leader: Coordinator, key: TenantNameKey) -> Slo:
    """Return an SLO. Raises the same NotFound error whether it is missing or hidden from the caller."""
    slo = SLOS.of(leader.state).get(key)
    leader.authorizer.visibility_filter()  # Raises if the login is too old.
    if slo is None or not leader.authorizer.may_read(workflow_of(slo.terms.workflow)):
        raise NotFound(state.slo_not_found_message(key[1]))
    return slo


def _snapshot(leader: Coordinator, slos: list[tuple[TenantNameKey, Slo]]) -> SloSnapshot:
    return SloSnapshot(slos, leader.cluster_clock.now(), leader.state.now)
