"""Collects the manual interventions of a period, each with the people who approved it."""

from __future__ import annotations

from typing import Annotated, Final

from cachetools import FIFOCache
from msgspec import Struct

from node.api.responses.render import time_text
from node.coordinator.run.commands.interventions import InterventionKind, affected_execution
from node.coordinator.state.audit.audit_records import AuditRecord
from node.features.audit.compliance.findings import TARGET
from node.schema.json_fields import Count, Doc, TimeText, schema_name

interventions_max: Final = 1000
"""Maximum interventions that a report lists. Further ones are counted."""
_APPROVED_REQUESTS_MAX: Final = 100_000

_DESCRIPTIONS: Final[dict[InterventionKind, str]] = {
    "edited_input": f"edited the input of {TARGET}",
    "supplied_result": f"supplied the result of {TARGET}",
    "skip": f"skipped a step of {TARGET}",
    "purge": f"purged {TARGET}",
    "changed_fork": f"started the fork {TARGET}",
    "migration": f"started a migration of {TARGET}",
}


@schema_name("ManualIntervention")
class Intervention(Struct, frozen=True):
    """One manual intervention. `approved_by` is empty if no second person approved it by the end of the period."""

    record: Annotated[Count, Doc("The number of the audit record.")]
    at: TimeText
    tenant: str
    who: str
    kind: InterventionKind
    execution: Annotated[
        str | None, Doc("The execution that was changed or created. Null for a migration or a bulk purge.")
    ]
    what: str
    approved_by: Annotated[list[str], Doc("Empty if no second person approved the intervention.")]


class InterventionLog:
    """Reads audit records, oldest first, and lists the interventions among them."""

    def __init__(self) -> None:
        self.count = 0
        self._listed: list[Intervention] = []
        self._approvers: FIFOCache[tuple[str, str], list[str]] = FIFOCache(_APPROVED_REQUESTS_MAX)

    def note_approval(self, record: AuditRecord) -> None:
        """Remember the approver in an `agree` record, also for an emergency change that is already listed."""
        approvers = self._approvers_of(record.tenant, record.target)
        if record.who not in approvers:
            approvers.append(record.who)

    def add(self, record: AuditRecord, kind: InterventionKind, request_tenant: str | None) -> None:
        """Add an intervention. `request_tenant` is the tenant of its change request, or None if it had none."""
        self.count += 1
        if len(self._listed) >= interventions_max:
            return
        pattern, target = description_of(record, kind)
        approvers = [] if request_tenant is None else self._approvers_of(request_tenant, record.request)
        origin = (record.number, time_text(record.at / 1000), record.tenant, record.who)
        what = pattern.replace(TARGET, target)
        self._listed.append(Intervention(*origin, kind, affected_execution(record), what, approvers))

    def extend(self, count: int, listed: list[Intervention]) -> None:
        """Add the interventions of another partition."""
        self.count += count
        self._listed = sorted(self._listed + listed, key=lambda each: each.at)[:interventions_max]

    def listed(self) -> list[Intervention]:
        """Return the first `interventions_max` interventions."""
        return self._listed

    def _approvers_of(self, tenant: str, request: str) -> list[str]:
        """Return the list that all interventions of a change request share, so that they see later approvals."""
        return self._approvers.setdefault((tenant, request), [])


def description_of(record: AuditRecord, kind: InterventionKind) -> tuple[str, str]:
    """Return a description that contains TARGET, and the text that replaces TARGET for this record."""
    details = record.about.removesuffix("with an input").strip()
    return _DESCRIPTIONS[kind], f"{record.target} ({details})" if details else record.target
