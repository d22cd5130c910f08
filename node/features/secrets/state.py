"""Links: secrets that live in a store. Each is a row of its tenant in the vault (state/vault.py), not sealed."""

from __future__ import annotations

from typing import Final

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command

FEATURE_LEVEL: Final = 7


class LinkSecret(Command, frozen=True, tag=170):
    """From here on the secret lives at this place, whatever it was before."""

    feature_level = FEATURE_LEVEL
    tenant: str
    name: str
    place: str

    def apply(self, context: ApplyContext) -> None:
        name, limits = (self.tenant, "link", self.name), context.state.limits.vault
        context.state.vault.put(name, self.place.encode(), context.now, limits, instead_of=None)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("linkSecret", self.name, self.place)


class UnlinkSecret(Command, frozen=True, tag=171):
    """Forget a link; never a secret that is kept."""

    feature_level = FEATURE_LEVEL
    tenant: str
    name: str

    def apply(self, context: ApplyContext) -> None:
        context.state.vault.delete((self.tenant, "link", self.name))

    def audit_description(self) -> AuditDescription:
        return AuditDescription("unlinkSecret", self.name)
