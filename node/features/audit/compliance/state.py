"""What the state showed when a period that is over was first reported on. Later reports of it say the same, however the
state has changed: so they have the same bytes, and nobody tidies up between two of them."""

from __future__ import annotations

from hashlib import sha256
from typing import Final

from msgspec import Struct

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.auth.rbac import ALL
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, Table

LEVEL: Final = 9
evidence_bytes_max: Final = 256 * 1024
"""Compressed; most have 1 KB."""
evidence_rows_max: Final = 100
"""Of one tenant, and of the cluster: then the one that was kept first goes."""
all_bytes_max: Final = 32 * 1024 * 1024
"""In memory on every voter; beyond it none is kept, and reports say so."""


class StoredStateEvidence(Struct, array_like=True, frozen=True):
    """A `Look` as compressed JSON. It belongs to its tenant; that of `*` to the cluster."""

    at: float
    look: bytes


STATE_EVIDENCE: Final = Table(
    "report_looks",
    "tenant TEXT, day TEXT, row BLOB",
    Rows[tuple[str, str], StoredStateEvidence],
    home="tenant",
)
"""By the last day of the period."""


class StoreStateEvidence(Command, frozen=True, tag=240):
    """The first one for a day stays."""

    feature_level = LEVEL
    tenant: str
    day: str
    look: bytes

    def apply(self, context: ApplyContext) -> None:
        rows = STATE_EVIDENCE.of(context.state)
        if (self.tenant, self.day) in rows:
            raise Refusal("conflict", f"the state is kept already for reports up to {self.day}")
        if len(self.look) + sum(len(row.look) for row in rows.values()) > all_bytes_max:
            raise Refusal("conflict", "there is no room to keep the state for more reports")
        own = [(row.at, key) for key, row in rows.items() if key[0] == self.tenant]
        if len(own) >= evidence_rows_max:
            del rows[min(own)[1]]
        rows[self.tenant, self.day] = StoredStateEvidence(context.now, self.look)

    def audit_description(self) -> AuditDescription:
        return AuditDescription(
            "keepReportState", self.day, sha256(self.look).hexdigest(), self.tenant == ALL
        )
