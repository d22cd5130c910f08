"""Commands that change rules and grants. Their tables are the coordinator's, which judges by them."""

from __future__ import annotations

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.auth.rbac import ALL, PolicyText, TemporaryGrant
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand


class PutPolicies(Command, frozen=True, tag=140):
    """The rules of a tenant, instead of those with this revision (0: there were none). An empty text: no rules."""

    feature_level = 5
    tenant: str
    text: str
    revision: int
    by: str

    def apply(self, context: ApplyContext) -> PolicyText:
        return context.state.rights.put_rules(self.tenant, self.text, self.revision, context.now, self.by)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("putRules", "", of_cluster=self.tenant == ALL)


class PutGrant(Command, frozen=True, tag=141):
    """Give somebody a role for a time."""

    feature_level = 5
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
    """It is over before its time."""

    feature_level = 5
    tenant: str
    id: str

    def apply(self, context: ApplyContext) -> None:
        context.state.rights.revoke_grant(self.tenant, self.id)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("revokeGrant", self.id, of_cluster=self.tenant == ALL)


class RecordGrantUsage(InternalCommand, frozen=True, tag=162):
    """Those who have these, each as (tenant, id), have called something of late."""

    feature_level = 5
    grants: list[tuple[str, str]]

    def apply(self, context: ApplyContext) -> None:
        context.state.rights.record_use(self.grants, context.now)
