"""Stores the state evidence from the first report of a completed period.

Later reports of that period reuse it. This makes them reproducible byte for byte, and prevents anyone from removing
exceptions by cleaning up between two reports.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Final

from msgspec import Struct

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.auth.rbac import ALL
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, Table

evidence_bytes_max: Final = 256 * 1024
"""The limit on the compressed size of one row. Most have about 1 KB."""
evidence_rows_max: Final = 100
"""The row limit for each tenant and for the cluster. The oldest row is evicted first."""
all_bytes_max: Final = 32 * 1024 * 1024
"""The total size limit, as every voter holds the rows in memory. Beyond it nothing is stored, and reports say so."""


class StoredStateEvidence(Struct, array_like=True, frozen=True):
    """A `StateEvidence` as compressed JSON. It belongs to its tenant, or to the cluster if the tenant is `*`."""

    at: float
    look: bytes


STATE_EVIDENCE: Final = Table(
    "report_looks",
    "tenant TEXT, day TEXT, row BLOB",
    Rows[tuple[str, str], StoredStateEvidence],
    home="tenant",
)
"""The stored evidence, by tenant and last day of the period."""


class StoreStateEvidence(Command, frozen=True, tag=240):
    """Store the state evidence for a day. An existing row is never replaced."""

    tenant: str
    day: str
    look: bytes

    def apply(self, context: ApplyContext) -> None:
        rows = STATE_EVIDENCE.of(context.state)
        if (self.tenant, self.day) in rows:
            raise Refusal("conflict", f"the state is already stored for reports that end on {self.day}")
        if len(self.look) + sum(len(row.look) for row in rows.values()) > all_bytes_max:
            raise Refusal("conflict", "the size limit for stored report evidence is reached")
        own = [(row.at, key) for key, row in rows.items() if key[0] == self.tenant]
        if len(own) >= evidence_rows_max:
            del rows[min(own)[1]]
        rows[self.tenant, self.day] = StoredStateEvidence(context.now, self.look)

    def audit_description(self) -> AuditDescription:
        return AuditDescription(
            "keepReportState", self.day, sha256(self.look).hexdigest(), self.tenant == ALL
        )
