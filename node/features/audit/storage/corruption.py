"""Reports rows in history.db that differ from what the cluster wrote."""

from __future__ import annotations

import logging

import msgspec

from node.coordinator.state.audit.audit_records import AuditRecord, record_of
from node.errors import Conflict

log = logging.getLogger(__name__)


def report_corruption(what: str) -> Conflict:
    """Log the corruption, and return the error to raise."""
    log.error(
        "stored audit data was changed or damaged", extra={"event": "audit.changed_on_disk", "what": what}
    )
    return Conflict(
        f"{what}: history.db was changed or damaged on a node's disk, so nothing was signed. Restore a "
        "backup into a separate cluster and compare the two, then replace the node"
    )


def decode_audit_row(row: bytes) -> AuditRecord:
    """Decode an audit record. Raises Conflict if it is corrupt."""
    try:
        return record_of(row)
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        raise report_corruption("a record of the audit log cannot be read") from None
