"""That an execution has left the cluster: a record in the audit log, and nothing else."""

from __future__ import annotations

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.feature_levels import BREAKPOINTS_LEVEL


class RecordExport(Command, frozen=True, tag=430):
    """The caller is about to get a bundle. `about`: which values it has."""

    feature_level = BREAKPOINTS_LEVEL
    id: str
    about: str

    def apply(self, context: ApplyContext) -> None:
        """Its record is made with those of the other commands."""

    def audit_description(self) -> AuditDescription:
        return AuditDescription("getBundle", self.id, self.about)
