"""Stores the latest decision for each review entry. Compliance reports read the full history from the audit log."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.auth.rbac import ALL
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.tables import Rows, Table

decisions_max: Final = 50_000
"""The limit across all tenants, at about 200 bytes each. Beyond it, the oldest tenth is deleted."""


class AccessReviewDecision(Struct, array_like=True, frozen=True):
    """A decision to keep or revoke access. It belongs to its tenant, or to the cluster if the tenant is `*`."""

    at: float
    by: str
    is_kept: bool


REVIEW_DECISIONS: Final = Table(
    "access_reviews",
    "tenant TEXT, id TEXT, row BLOB",
    Rows[tuple[str, str], AccessReviewDecision],
    home="tenant",
)


class ReviewAccess(Command, frozen=True, tag=241):
    """Record a decision to keep or revoke access. `what` names the role, and its holder if that is not `id`."""

    tenant: str
    id: str
    what: str
    is_kept: bool
    by: str

    def apply(self, context: ApplyContext) -> None:
        decisions = REVIEW_DECISIONS.of(context.state)
        decisions[self.tenant, self.id] = AccessReviewDecision(context.now, self.by, self.is_kept)
        if len(decisions) > decisions_max:
            for _, key in sorted((row.at, key) for key, row in decisions.items())[: decisions_max // 10]:
                del decisions[key]

    def audit_description(self) -> AuditDescription:
        about = f"{'keep' if self.is_kept else 'take away'}: {self.what}"
        return AuditDescription("reviewAccess", self.id, about, self.tenant == ALL)
