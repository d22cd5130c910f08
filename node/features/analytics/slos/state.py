"""The replicated state of SLOs and their breaches.

Each voter evaluates the SLOs independently and reports its observations. The commands here decide when a breach starts
and ends.

Voters evaluate at different times, and their tables lag. So each reports the time up to which its data is complete
(`as_of`), and only these times are compared. A stale observation can neither restart an ended breach nor end an ongoing
one.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, Final

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.tenants import key_of
from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.references import Reference
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.coordinator.state.tables import Table
from node.features.analytics.saved_queries.named_rows import TenantNamedRows, TenantNameKey
from node.features.analytics.slos.burn_rate import SloStatus, SloTerms
from node.features.analytics.slos.notification import BREACH_INPUT_NAMES
from node.language.versions.calls import SubWorkflowCall
from node.schema.json_fields import Count, Doc, Flattened, Internal, NullIfEmpty, Timestamp, schema_name
from thaiyyal.api.workflows.names import split_name

__all__ = ["SLOS", "DeleteSlo", "PutSlo", "RecordSloBurn", "RecordSloNotification", "RecordSloQuiet"]

goals_max: Final = 100
"""The most SLOs of one tenant. Further ones are rejected.

This constant and the next two are used in `apply`, so changing one changes the rules of the state machine.
"""
QUIET_S: Final = 600.0
"""A breach ends when no voter has observed it for this long."""
STALE_OBSERVATION_S: Final = 60.0
"""An observation that predates an SLO's last change by more than this does not start a breach."""


@schema_name("GoalBreach")
class SloBreach(Struct, array_like=True, frozen=True):
    """One breach of an SLO, with a unique `id`.

    `standing` is the status at its start. `seen_at` is the approximate time of the last observation that was not quiet.
    `until` is the time of the observation that ended it, or 0 while it is ongoing. `execution_id` and `problem` are the
    outcome of starting the `notify` workflow.
    """

    id: Internal[str]
    since: Timestamp
    seen_at: Internal[float]
    standing: Internal[SloStatus]
    until: Annotated[NullIfEmpty[Timestamp], Doc("When the breach ended. Null while it lasts.")] = 0.0
    execution_id: Annotated[
        NullIfEmpty[str], Doc("The execution of the `notify` workflow, once it has started.")
    ] = ""
    problem: Annotated[
        NullIfEmpty[str],
        Doc("Why the `notify` workflow cannot be started. The start is retried while the breach lasts."),
    ] = ""


class Slo(Struct, array_like=True, frozen=True):
    """A tenant's SLO, with its most recent breach.

    `notify` names a workflow, optionally with a version or label. It is "" if there is none.
    """

    terms: Flattened[SloTerms]
    notify: NullIfEmpty[str]
    revision: Count
    changed_at: Timestamp
    changed_by: str
    breach: Internal[SloBreach | None] = None

    @property
    def open_breach(self) -> SloBreach | None:
        """The ongoing breach, if any."""
        return self.breach if self.breach is not None and not self.breach.until else None

    @property
    def unnotified_breach(self) -> SloBreach | None:
        """The ongoing breach, if the `notify` workflow still has to be started for it."""
        breach = self.open_breach
        return breach if breach is not None and self.notify and not breach.execution_id else None

    def would_start_breach(self, as_of: float) -> bool:
        """Return whether a burn observed at `as_of` would start a new breach."""
        if as_of < self.changed_at - STALE_OBSERVATION_S:
            return False
        return self.breach is None or 0 < self.breach.until < as_of

    def would_end_breach(self, as_of: float) -> bool:
        """Return whether a quiet observation would end the breach. Its notification must be attempted first."""
        breach, unnotified = self.open_breach, self.unnotified_breach
        if breach is None or (unnotified is not None and not unnotified.problem):
            return False
        return as_of >= breach.seen_at + QUIET_S


class _SloRows(TenantNamedRows[TenantNameKey, Slo]):
    __slots__ = ()

    def references(self, state: State, tenant: str, kind: str, name: str | None) -> Iterable[Reference]:
        """Yield the workflows that the tenant's SLOs notify."""
        for slo in self.names(tenant) if kind == "workflow" else ():
            if (row := self[tenant, slo]).notify:
                call = SubWorkflowCall("", *split_name(row.notify), BREACH_INPUT_NAMES)
                yield Reference(
                    call.workflow_id,
                    "SLO",
                    slo,
                    row.terms.workflow,
                    call=call,
                    anonymous="`notify` of an SLO",
                )


SLOS: Final = Table("analytics_goals", "tenant TEXT, name TEXT, row BLOB", _SloRows, home="tenant")


class PutSlo(Command, frozen=True, tag=357):
    """Creates or updates an SLO.

    Repeating the command changes nothing. A breach is preserved as long as the workflow stays the same.
    """

    tenant: str
    name: str
    terms: SloTerms
    notify: str
    by: str
    takes_over: bool = False  # `by` becomes the owner of an unchanged SLO.

    def apply(self, context: ApplyContext) -> Slo:
        rows, key = SLOS.of(context.state), (self.tenant, self.name)
        for workflow in filter(None, (self.terms.workflow, split_name(self.notify)[0])):
            if key_of(self.tenant, workflow) not in context.state.workflows:
                raise Refusal("not_found", f"no workflow {workflow!r} is registered")
        known = rows.get(key)
        if known is None and len(rows.names(self.tenant)) >= goals_max:
            text = f"this tenant has {goals_max} SLOs (limit: goals_max); delete some"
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
    """Deletes an SLO and its breach."""

    tenant: str
    name: str

    def apply(self, context: ApplyContext) -> None:
        if SLOS.of(context.state).drop((self.tenant, self.name)) is None:
            raise Refusal("not_found", slo_not_found_message(self.name))

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deleteGoal", self.name)


class RecordSloBurn(InternalCommand, frozen=True, tag=359):
    """Records a voter's observation that an SLO was not quiet, and returns the SLO.

    `id` is used if a new breach starts. If it is "", the SLO is not burning, and the observation only extends an
    ongoing breach.
    """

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
    """Records a voter's observation that an SLO with these terms was quiet. Returns whether the breach ended."""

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
    """Records the outcome of starting the `notify` workflow for the breach `id`.

    The outcome is an error, or an execution ID, which is never overwritten.
    """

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
    """Return the error message for an SLO that is missing or hidden."""
    return f"there is no SLO {name!r}; `GET /v1/analytics/goals` lists them"
