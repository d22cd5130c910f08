"""Which changes had a second person, as records tell. Pure.

A call that has waited is carried out under the request id `rq-N`. Releases up to 0.22 also accepted that ID from a
client, so it counts only with an `agree` of that number, for that operation of that caller, and once.
"""

from __future__ import annotations

from typing import Final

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
"""That lead to a record, where it is not only the one of its name."""
_SEVERAL_RECORDS: Final = ("purgeDeadLetters ", "answerReview ")
_KNOWN_MAX: Final = 100_000
"""Numbers of requests; the oldest is forgotten. One is carried out within a day."""


class ChangeRequestIndex:
    """Calls of which some record has said what they are."""

    def __init__(self) -> None:
        self._descriptions: dict[str, dict[str, str]] = {}  # rq-N -> tenant -> what it is

    def add(self, record: AuditRecord) -> None:
        """From a record whose target is the request."""
        self._descriptions.setdefault(record.target, {})[record.tenant] = record.about
        if len(self._descriptions) > _KNOWN_MAX:
            del self._descriptions[next(iter(self._descriptions))]

    def remove(self, record: AuditRecord) -> None:
        """It has ended."""
        self._descriptions.get(record.target, {}).pop(record.tenant, None)

    def match(self, change: AuditRecord) -> str | None:
        """The tenant of the request that this change has carried out; None: it is none of these."""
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
