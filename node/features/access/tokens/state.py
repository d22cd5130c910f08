"""Commands that confirm suspended API tokens and temporary grants."""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.refusal import Refusal
from node.feature_levels import LEVEL_0_23


class ConfirmApiToken(Command, frozen=True, tag=481):
    """Makes a suspended API token valid again."""

    feature_level = LEVEL_0_23
    id: str

    def apply(self, context: ApplyContext) -> None:
        tokens = context.state.access.tokens
        if self.id not in tokens:
            raise Refusal("not_found", f"there is no API token {self.id}")
        tokens[self.id] = replace(tokens[self.id], suspended=False)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("confirmApiToken", self.id)


class ConfirmGrant(Command, frozen=True, tag=482):
    """Makes a suspended temporary grant valid again."""

    feature_level = LEVEL_0_23
    tenant: str
    id: str

    def apply(self, context: ApplyContext) -> None:
        rights, key = context.state.rights, (self.tenant, self.id)
        if key not in rights.grants:
            raise Refusal("not_found", f"there is no grant {self.id}")
        rights.grants[key] = replace(rights.grants[key], suspended=False)
        rights.changes += 1

    def audit_description(self) -> AuditDescription:
        return AuditDescription("confirmGrant", self.id)
