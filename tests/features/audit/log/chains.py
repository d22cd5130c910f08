"""Builds audit exports for tests from records and a signer."""

from __future__ import annotations

from collections.abc import Sequence

from node.coordinator.state.audit.audit_chain import START, digest, link
from node.coordinator.state.audit.audit_records import AuditRecord, text_of
from node.features.audit.log.verification.export_verifier import record_line, seal_line, withheld_line
from node.identity.chain_signatures import AUDIT, ChainSigner

WALL = 1_790_000_000.0


def some_record(number: int, tenant: str = "default") -> AuditRecord:
    return AuditRecord(
        number, 1_790_000_000_000 + number, tenant, "local:ann", "startExecution", f"x{number}"
    )


def export_of(
    records: Sequence[AuditRecord], signer: ChainSigner, *, wall: float, only: str | None = None
) -> list[bytes]:
    """Return the export lines of a chain that starts with `records`, as seen by the tenant `only` if it is given."""
    hash = START
    lines = [seal_line(signer.sign(AUDIT, 0, hash, wall=wall))]
    for record in records:
        text = text_of(record)
        hash = link(hash, digest(text))
        seen = only in (None, record.tenant)
        lines.append(record_line(text, hash) if seen else withheld_line(digest(text), hash))
    return [*lines, seal_line(signer.sign(AUDIT, len(records), hash, wall=wall))]
