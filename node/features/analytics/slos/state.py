"""Goals, and their breaches. Every voter looks by itself and says what it has found; what is a breach is decided here.

Voters look at different moments, and their tables lag. So each says up to when it has seen everything (`as_of`), and
only these times are compared: an old sight neither begins a breach again that has ended, nor ends one that goes on.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.feature_levels import ANALYTICS_LEVEL
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Table
from node.features.analytics.saved_queries.named_rows import TenantNamedRows, TenantNameKey
from node.features.analytics.slos.burn_rate import SloStatus, SloTerms
from node.features.analytics.slos.notification import BREACH_INPUT_NAMES
from node.language.versions.calls import SubWorkflowCall
from node.tenants import key_of
from thaiyyal.api.workflows.names import split_name

__all__ = ["SLOS", "DeleteSlo", "PutSlo", "RecordSloBurn", "RecordSloNotification", "RecordSloQuiet"]

goals_max: Final = 100
"""Of a tenant; then they are refused. This and the next two decide inside `apply`: another number is another rule."""
QUIET_S: Final = 600.0
"""A breach ends when no voter has seen it for so long."""
STALE_OBSERVATION_S: Final = 60.0
"""A sight that is more than this older than a goal begins no breach of it."""


class SloBreach(Struct, array_like=True, frozen=True):
    """`id` is like no other's. `standing`: as it began. `seen_at`: the last sight that was not quiet, roughly.
    `until`: the one that has ended it; 0: it goes on. `execution_id`, `problem`: of the start of `notify`."""

    id: str
    since: float
    seen_at: float
    standing: SloStatus
    until: float = 0.0
    execution_id: str = ""
    problem: str = ""


class Slo(Struct, array_like=True, frozen=True):
    """It belongs to a tenant. `notify`: a workflow, perhaps with a version or label; "": none. `breach`: the last."""

    terms: SloTerms
    notify: str
    revision: int
    changed_at: float
    changed_by: str
    breach: SloBreach | None = None

    @property
    def open_breach(self) -> SloBreach | None:
        """The one that goes on."""
        return self.breach if self.breach is not None and not self.breach.until else None

    @property
    def unnotified_breach(self) -> SloBreach | None:
        """The same, while `notify` has yet to be started for it."""
        breach = self.open_breach
        return breach if breach is not None and self.notify and not breach.execution_id else None

    def would_start_breach(self, as_of: float) -> bool:
        """Would a burn that was seen then be a new breach?"""
        if as_of < self.changed_at - STALE_OBSERVATION_S:
            return False
        return self.breach is None or 0 < self.breach.until < as_of

    def would_end_breach(self, as_of: float) -> bool:
        """Would a quiet sight end its breach? Not before its start was at least tried."""
        breach, unnotified = self.open_breach, self.unnotified_breach
        if breach is None or (unnotified is not None and not unnotified.problem):
            return False
        return as_of >= breach.seen_at + QUIET_S


class _SloRows(TenantNamedRows[TenantNameKey, Slo]):
    __slots__ = ()

    def calls(self, tenant: str) -> Iterable[tuple[str, SubWorkflowCall]]:
        """See Rows. Without the goal's name: who sees the workflow that is told need not see the goal."""
        for name in self.names(tenant):
            if notify := self[tenant, name].notify:
                yield "`notify` of a goal", SubWorkflowCall("", *split_name(notify), BREACH_INPUT_NAMES)


SLOS: Final = Table("analytics_goals", "tenant TEXT, name TEXT, row BLOB", _SloRows, home="tenant")


class PutSlo(Command, frozen=True, tag=357):
    """Set a goal. The same again changes nothing; a breach goes on while it is of the same workflow."""

    feature_level = ANALYTICS_LEVEL
    tenant: str
    name: str
    terms: SloTerms
    notify: str
    by: str
    takes_over: bool = False  # `by` becomes the owner of an unchanged SLO. From feature level 20 on.

    def apply(self, context: ApplyContext) -> Slo:
        rows, key = SLOS.of(context.state), (self.tenant, self.name)
        for workflow in filter(None, (self.terms.workflow, split_name(self.notify)[0])):
            if key_of(self.tenant, workflow) not in context.state.workflows:
                raise Refusal("not_found", f"no workflow {workflow!r} is registered")
        known = rows.get(key)
        if known is None and len(rows.names(self.tenant)) >= goals_max:
            text = f"this tenant has {goals_max} goals (limit: goals_max); delete some"
            raise Refusal("overloaded", text, limit="goals_max")
        if (
            known is not None
            and (known.terms, known.notify) == (self.terms, self.notify)
            and not self.takes_over
        ):
            return known
        breach = known.breach if known and known.terms.workflow == self.terms.workflow else None
        if known and breach and self.notify != known.notify:
            breach = replace(breach, problem="")
        rows[key] = Slo(
            self.terms, self.notify, known.revision + 1 if known else 1, context.now, self.by, breach
        )
        return rows[key]

    def audit_description(self) -> AuditDescription:
        return AuditDescription("putGoal", self.name)


class DeleteSlo(Command, frozen=True, tag=358):
    """Forget it, and its breach."""

    feature_level = ANALYTICS_LEVEL
    tenant: str
    name: str

    def apply(self, context: ApplyContext) -> None:
        if SLOS.of(context.state).drop((self.tenant, self.name)) is None:
            raise Refusal("not_found", slo_not_found_message(self.name))

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deleteGoal", self.name)


class RecordSloBurn(InternalCommand, frozen=True, tag=359):
    """A voter has seen a goal that was not quiet. `id`: for the breach that may begin; "": it does not burn, and only
    keeps one going. Answers the goal."""

    feature_level = ANALYTICS_LEVEL
    tenant: str
    name: str
    as_of: float
    standing: SloStatus
    id: str

    def apply(self, context: ApplyContext) -> Slo | None:
        rows, key = SLOS.of(context.state), (self.tenant, self.name)
        slo = rows.get(key)
        if slo is None or slo.terms != self.standing.terms:
            return slo
        if (breach := slo.open_breach) is not None:
            rows[key] = replace(slo, breach=replace(breach, seen_at=max(breach.seen_at, self.as_of)))
        elif self.id and slo.would_start_breach(self.as_of):
            rows[key] = replace(slo, breach=SloBreach(self.id, self.as_of, self.as_of, self.standing))
        return rows[key]


class RecordSloQuiet(InternalCommand, frozen=True, tag=360):
    """A voter has seen that a goal with these terms was quiet. Answers whether that has ended its breach."""

    feature_level = ANALYTICS_LEVEL
    tenant: str
    name: str
    as_of: float
    terms: SloTerms

    def apply(self, context: ApplyContext) -> bool:
        rows, key = SLOS.of(context.state), (self.tenant, self.name)
        slo = rows.get(key)
        if (
            slo is None
            or slo.breach is None
            or slo.terms != self.terms
            or not slo.would_end_breach(self.as_of)
        ):
            return False
        rows[key] = replace(slo, breach=replace(slo.breach, until=self.as_of))
        return True


class RecordSloNotification(InternalCommand, frozen=True, tag=361):
    """What has become of the start for the breach with this `id`: an execution, which stays, or a problem."""

    feature_level = ANALYTICS_LEVEL
    tenant: str
    name: str
    id: str
    execution_id: str
    problem: str

    def apply(self, context: ApplyContext) -> None:
        rows, key = SLOS.of(context.state), (self.tenant, self.name)
        slo = rows.get(key)
        if slo is None or slo.breach is None or slo.breach.id != self.id or slo.breach.execution_id:
            return
        breach = replace(slo.breach, execution_id=self.execution_id, problem=self.problem)
        rows[key] = replace(slo, breach=breach)


def slo_not_found_message(name: str) -> str:
    """What is said of one that is not there, or hidden."""
    return f"there is no goal {name!r}; `GET /v1/analytics/goals` lists them"
