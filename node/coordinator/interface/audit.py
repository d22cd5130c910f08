"""Audit records and their hash chain."""

from node.coordinator.state.audit.audit_chain import HASH_BYTES, START, digest, extend_chain, link
from node.coordinator.state.audit.audit_records import (
    CLUSTER,
    DONE,
    INITIAL_SETTINGS,
    REPEATED,
    TEXT_CHARS_MAX,
    AuditRecord,
    ReportedCall,
    clean,
    record_of,
)
