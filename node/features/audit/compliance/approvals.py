"""Determines from audit records which changes had four-eyes approval. Does no I/O.

An approved change request is executed with the request ID `rq-N`. Releases up to 0.22 also accepted that ID from a
client. The ID therefore counts only once, and only with an `agree` record for the same number, operation and caller.
"""

from __future__ import annotations

from typing import Final

from cachetools import FIFOCache

from node.coordinator.state.audit.audit_records import CLUSTER, AuditRecord, clean

CLOSING_ACTIONS: Final = frozenset({"refuseDecision", "withdrawDecision", "voidDecision"})
WORKFLOW_CHANGES: Final = {
    "registerWorkflow": ("registerWorkflow", "originalSave"),
    "deleteWorkflow": ("deleteWorkflow", "originalDelete"),
    **{
        action: (action,)
        for action in (
            "releaseWorkflow",
            "goOnWithRelease",
            "rollBackWorkflow",
            "putWorkflowLabel",
            "deleteWorkflowLabel",
        )
    },
}
_OPERATIONS: Final = {
    **WORKFLOW_CHANGES,
    "putRules": ("putRules", "putClusterRules", "answerReview"),
    "redriveDeadLetters": ("redriveDeadLetter",),
    "purgeDeadLetters": ("purgeDeadLetters", "purgeDeadLetter"),
}
"""The API operations that can produce each audit action, where they are not just the operation of the same name."""
_SEVERAL_RECORDS: Final = ("purgeDeadLetters ", "answerReview ")
_KNOWN_MAX: Final = 100_000
"""The number of change requests to track before the oldest is evicted. A request is executed within a day."""


class ChangeRequestIndex:
    """Tracks the change requests that audit records have described."""

    def __init__(self) -> None:
        self._descriptions: FIFOCache[str, dict[str, str]] = FIFOCache(
            _KNOWN_MAX
        )  # rq-N -> tenant -> description

    def add(self, record: AuditRecord) -> None:
        """Track the change request that is the record's target."""
        self._descriptions.setdefault(record.target, {})[record.tenant] = record.about

    def remove(self, record: AuditRecord) -> None:
        """Stop tracking a change request that was closed."""
        self._descriptions.get(record.target, {}).pop(record.tenant, None)

    def match(self, change: AuditRecord) -> str | None:
        """Return the tenant of the change request that this record executed, or None if there is no match.

        The request is consumed, unless its operation produces several records.
        """
        known = self._descriptions.get(change.request, {})
        for tenant, description in known.items():
            if change.tenant in (tenant, CLUSTER) and _matches_description(change, description):
                if not description.startswith(_SEVERAL_RECORDS):
                    del known[tenant]
                return tenant
        return None


def _matches_description(change: AuditRecord, description: str) -> bool:
    operations = _OPERATIONS.get(change.action, (change.action,))
    if change.action in WORKFLOW_CHANGES:
        return any(
            description == clean(f"{each} for workflow {change.target} by {change.who}")
            for each in operations
        )
    return description.partition(" ")[0] in operations and description.endswith((f" by {change.who}", "…"))
