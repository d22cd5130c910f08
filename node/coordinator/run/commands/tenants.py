"""What tenants have: keys and secrets, API tokens, quotas; and the calls that were refused to them."""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.run.transition import Transition
from node.coordinator.state.audit.audit_records import ReportedCall
from node.coordinator.state.auth.access import NO_QUOTA, Quota
from node.coordinator.state.auth.api_tokens import ApiToken
from node.coordinator.state.auth.principals import PRINCIPALS, Principal
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.effects import CommandResponse
from node.coordinator.state.feature_levels import COST_LEVEL, LEVEL_0_23
from node.coordinator.state.resources.vault import RowKind
from node.language.messages import AttemptOccupancy


class PutVaultRow(Command, frozen=True, tag=70):
    """Keep a data key or a secret of a tenant, sealed as it is; see state/vault.py for `instead_of`."""

    tenant: str
    kind: RowKind
    name: str
    value: bytes
    instead_of: bytes | None = None

    def apply(self, t: Transition) -> CommandResponse:
        name = self.tenant, self.kind, self.name
        return t.state.vault.put(name, self.value, t.now, t.state.limits.vault, instead_of=self.instead_of)

    def audit_description(self) -> AuditDescription:
        return AuditDescription(
            {"secret": "putSecret", "credentials": "rewrapKeys"}.get(self.kind, "newDataKey"), self.name
        )


class DeleteSecret(Command, frozen=True, tag=71):
    """Forget a secret of a tenant."""

    tenant: str
    name: str

    def apply(self, t: Transition) -> CommandResponse:
        t.state.vault.delete(t.state.vault.secret_named(self.tenant, self.name))
        return None

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deleteSecret", self.name)


class CreateApiToken(Command, frozen=True, tag=100):
    """Let whoever holds its secret into the API."""

    token: ApiToken

    def apply(self, t: Transition) -> CommandResponse:
        return t.state.access.create(self.token, t.now, t.state.limits.access)

    def audit_description(self) -> AuditDescription:
        only = ", documents only" if self.token.documents_only else ""
        return AuditDescription(
            "createApiToken", self.token.id, f"{self.token.role} in {self.token.tenant}{only}"
        )


class RevokeApiToken(Command, frozen=True, tag=101):
    """Nobody is let in with it any more."""

    id: str

    def apply(self, t: Transition) -> CommandResponse:
        t.state.access.revoke(self.id)
        return None

    def audit_description(self) -> AuditDescription:
        return AuditDescription("revokeApiToken", self.id)


class ApiTokensUsed(InternalCommand, frozen=True, tag=102):
    """These have let somebody in since the last command of this kind."""

    ids: list[str]

    def apply(self, t: Transition) -> CommandResponse:
        t.state.access.record_use(self.ids, t.now)
        return None


class SuspendAccess(InternalCommand, frozen=True, tag=480):
    """Suspends every unexpired token and grant, because revocations may have been lost in a restore or recovery."""

    feature_level = LEVEL_0_23

    def apply(self, t: Transition) -> CommandResponse:
        tokens, rights = t.state.access.tokens, t.state.rights
        for id, token in sorted(tokens.items()):
            if token.expires_at > t.now:
                tokens[id] = replace(token, suspended=True)
        for key, grant in sorted(rights.grants.items()):
            if grant.until > t.now:
                rights.grants[key] = replace(grant, suspended=True)
        rights.changes += 1
        return None


class StorePrincipal(InternalCommand, frozen=True, tag=490):
    """Store the role and groups with which a user from outside the cluster has changed something."""

    feature_level = LEVEL_0_23
    tenant: str
    subject: str
    principal: Principal

    def apply(self, t: Transition) -> CommandResponse:
        PRINCIPALS.of(t.state).put((self.tenant, self.subject), replace(self.principal, stored_at=t.now))
        return None


class CountDroppedAttempt(InternalCommand, frozen=True, tag=379):
    """An attempt has ended whose report is fenced, as it was terminated or skipped while it ran: its time counts."""

    feature_level = COST_LEVEL
    tenant: str
    workflow_id: str
    held: AttemptOccupancy

    def apply(self, t: Transition) -> CommandResponse:
        t.state.usage.add_occupancy(t.now, self.tenant, self.workflow_id, self.held, t.state.limits.usage)
        return None


class SetQuota(Command, frozen=True, tag=103):
    """What a tenant may have at once."""

    tenant: str
    quota: Quota
    keep: tuple[str, ...] = ()  # fields that stay as they are; from feature level 14 on

    def apply(self, t: Transition) -> CommandResponse:
        before = t.state.access.quotas.get(self.tenant, NO_QUOTA)
        unchanged = {name: getattr(before, name) for name in Quota.__struct_fields__ if name in self.keep}
        t.state.access.set_quota(self.tenant, replace(self.quota, **unchanged), t.state.limits.access)
        return None

    def audit_description(self) -> AuditDescription:
        return AuditDescription("setQuota", self.tenant, "", True)


class ReportCalls(InternalCommand, frozen=True, tag=80):
    """Calls that a node has refused: they had no effect, and leave a record each."""

    node: str
    calls: list[ReportedCall]

    def apply(self, t: Transition) -> CommandResponse:
        return None  # its records are made with those of the other commands
