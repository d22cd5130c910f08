"""Tracks which events are already in the audit log, so that each is recorded only once."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.audit.audit_records import INITIAL_SETTINGS
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table

DEFAULT: Final = "=default"


class RecordedNodeSettings(Struct, frozen=True, array_like=True):
    """The non-default settings of one node (see `node/process/settings_digest.py`). The row is cluster-wide."""

    settings: dict[str, str]


class RecordedTokenExpiry(Struct, frozen=True, array_like=True):
    """Indicates that an API token's expiry is in the audit log. The row is cluster-wide, like the token."""

    told_at: float


NODE_SETTINGS: Final = Table(
    "node_settings", "node TEXT, row BLOB", Rows[str, RecordedNodeSettings], home="cluster", shared=False
)
EXPIRED_TOKENS: Final = Table(
    "expired_tokens", "id TEXT, row BLOB", Rows[str, RecordedTokenExpiry], home="cluster", shared=False
)


def recorded_settings(state: State, node: str) -> dict[str, str]:
    """Return the node's settings as last recorded in the audit log."""
    return NODE_SETTINGS.of(state).get(node, RecordedNodeSettings({})).settings


def format_setting_changes(changed: dict[str, str]) -> str:
    """Format changes as `access.open=true, cluster.join`. Values that are stored as digests are omitted."""
    return ", ".join(name + value if value.startswith("=") else name for name, value in changed.items())


class RecordNodeSettings(Command, frozen=True, tag=250):
    """Record the settings that changed since a node's last start, and delete the rows of former members.

    The value `DEFAULT` means that a setting was reset.
    """

    node: str
    changed: dict[str, str]
    is_initial: bool = False
    """Whether these are the first settings that the node reports. Release 0.22.0 stored False."""

    def apply(self, context: ApplyContext) -> None:
        rows, members = NODE_SETTINGS.of(context.state), context.state.membership.members
        known = recorded_settings(context.state, self.node)
        settings = {name: value for name, value in (known | self.changed).items() if value != DEFAULT}
        if self.node not in members:
            raise Refusal("not_found", f"node {self.node} is not a member of the cluster")
        if settings == known:
            raise Refusal("conflict", f"these settings of node {self.node} are already in the audit log")
        rows[self.node] = RecordedNodeSettings(settings)
        for node in sorted(rows.keys() - members.keys()):
            del rows[node]

    def audit_description(self) -> AuditDescription:
        about = INITIAL_SETTINGS * self.is_initial + format_setting_changes(self.changed)
        return AuditDescription("changeNodeSettings", self.node, about, of_cluster=True)


class ExpireApiToken(Command, frozen=True, tag=251):
    """Record that an API token has expired. It stays listed until it is revoked or evicted."""

    id: str
    about: str

    def apply(self, context: ApplyContext) -> None:
        rows, tokens = EXPIRED_TOKENS.of(context.state), context.state.access.tokens
        if self.id in rows or self.id not in tokens:
            raise Refusal("conflict", f"the expiry of API token {self.id} is already in the audit log")
        rows[self.id] = RecordedTokenExpiry(context.now)
        if len(rows) > len(tokens):
            for id in sorted(rows.keys() - tokens.keys()):
                del rows[id]

    def audit_description(self) -> AuditDescription:
        return AuditDescription("expireApiToken", self.id, self.about)
