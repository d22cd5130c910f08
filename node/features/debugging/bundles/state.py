"""The command that records an export in the audit log. It changes no other state."""

from __future__ import annotations

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command


class RecordExport(Command, frozen=True, tag=430):
    """Records that the caller is about to receive a bundle. `about` lists the real values in it."""

    tenant_from = ("", "tenant")
    id: str
    about: str

    def apply(self, context: ApplyContext) -> None:
        """Do nothing: the audit record is written in the same way as for every other command."""

    def audit_description(self) -> AuditDescription:
        return AuditDescription("getBundle", self.id, self.about)
