"""Commands that change policies and grants. The tables belong to the coordinator, which uses them to authorize."""

from __future__ import annotations

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.auth.rbac import ALL, PolicyText, TemporaryGrant
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand


class PutPolicies(Command, frozen=True, tag=140):
    """Replace a tenant's policies if they are at `revision` (0 if there are none). An empty text removes them."""

    tenant: str
    text: str
    revision: int
    by: str

    @property
    def is_shared(self) -> bool:
        return self.tenant == ALL

    def apply(self, context: ApplyContext) -> PolicyText:
        return context.state.rights.put_rules(self.tenant, self.text, self.revision, context.now, self.by)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("putRules", "", of_cluster=self.tenant == ALL)


class PutGrant(Command, frozen=True, tag=141):
    """Grant a temporary role."""

    tenant: str
    id: str
    grant: TemporaryGrant

    def apply(self, context: ApplyContext) -> TemporaryGrant:
        return context.state.rights.grant(
            self.tenant, self.id, self.grant, context.now, context.state.limits.rights
        )

    def audit_description(self) -> AuditDescription:
        return AuditDescription(
            "grantRole", self.id, f"{self.grant.role} for {self.grant.who}", self.tenant == ALL
        )


class RevokeGrant(Command, frozen=True, tag=142):
    """End a grant before it expires."""

    tenant: str
    id: str

    def apply(self, context: ApplyContext) -> None:
        context.state.rights.revoke_grant(self.tenant, self.id)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("revokeGrant", self.id, of_cluster=self.tenant == ALL)


class RecordGrantUsage(InternalCommand, frozen=True, tag=162):
    """Record that the holders of these grants, given as (tenant, id), have recently made calls."""

    tenant_from = ("grants", "tenant")
    grants: list[tuple[str, str]]

    def apply(self, context: ApplyContext) -> None:
        context.state.rights.record_use(self.grants, context.now)
