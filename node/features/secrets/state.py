"""Commands for linked secrets. Each link is an unencrypted row in the vault
(node/coordinator/state/resources/vault.py).
"""

from __future__ import annotations

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command


class LinkSecret(Command, frozen=True, tag=170):
    """Links a secret to a location, replacing any stored secret or link of that name."""

    tenant: str
    name: str
    place: str

    def apply(self, context: ApplyContext) -> None:
        name, limits = (self.tenant, "link", self.name), context.state.limits.vault
        context.state.vault.put(name, self.place.encode(), context.now, limits, instead_of=None)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("linkSecret", self.name, self.place)


class UnlinkSecret(Command, frozen=True, tag=171):
    """Removes a link. It never deletes a stored secret."""

    tenant: str
    name: str

    def apply(self, context: ApplyContext) -> None:
        context.state.vault.delete((self.tenant, "link", self.name))

    def audit_description(self) -> AuditDescription:
        return AuditDescription("unlinkSecret", self.name)
