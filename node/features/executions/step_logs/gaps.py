"""Explains why the step logs of an execution may be incomplete.

Step logs are not replicated state, so nothing records whether a step printed anything. Each store therefore records
the period that it covers, and a reader compares that period with the execution's start.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, Literal

from node.coordinator.engine import ExecutionEvent
from node.features.executions.step_logs.lines import GatheredStepLogs, StepLogCoverage

Reason = Literal[
    "not_in_backup", "voters_replaced", "retention", "reclassified", "voters_unreachable", "attempt_lost"
]

MESSAGES: Final[dict[Reason, str]] = {
    "not_in_backup": "The cluster was restored from a backup without the step logs of this execution. "
    "Use `cluster backup --with-logs` to include step logs.",
    "voters_replaced": "The voters that stored step logs when this execution started are down or were replaced.",
    "retention": "Step logs from the time of this execution were deleted because of their age or total size.",
    "reclassified": "Lines were deleted when the data of this execution was classified as personal data.",
    "voters_unreachable": "Most voters did not respond, and they may have more lines. Try again later.",
    "attempt_lost": "An attempt ended without a result, for example because its node was lost, so its last lines "
    "may not have been stored.",
}
_LOST_CODES: Final = ("worker_lost", "coordinator_changed", "outcome_unknown")


def coverage_for(store: StepLogCoverage, tenant: str) -> StepLogCoverage:
    """Return the period for which a store has all lines of one tenant."""
    if tenant not in store.arrived:
        return store
    since, deleted_until = store.arrived[tenant]
    return StepLogCoverage(since, deleted_until=max(deleted_until, store.deleted_until))


def reasons_for(gathered: GatheredStepLogs, started_at: float, tenant: str = "") -> list[Reason]:
    """Return the reasons why lines may be missing for an execution that was created at `started_at`."""
    stores, reasons = [coverage_for(store, tenant) for store in gathered.coverage], list[Reason]()
    complete = [store for store in stores if store.since <= started_at]
    if stores and not complete:
        is_restored = any(store.restored_without_logs for store in stores)
        reasons.append("not_in_backup" if is_restored else "voters_replaced")
    # A store deletes all lines of an execution together, so a line from before the deletion shows that it was spared.
    first_line_at = gathered.lines[0].time if gathered.lines else float("inf")
    if complete and all(started_at <= store.deleted_until < first_line_at for store in complete):
        reasons.append("retention")
    if gathered.is_reclassified:
        reasons.append("reclassified")
    if not gathered.has_majority:
        reasons.append("voters_unreachable")
    return reasons


def has_lost_attempt(events: Iterable[ExecutionEvent], step: str | None) -> bool:
    """Return whether an attempt of the step, or of any step, ended without a result from its node."""
    return any(
        event.type in ("attempt_failed", "step_failed", "step_dead_lettered")
        and step in (None, event.step)
        and event.detail.get("code") in _LOST_CODES
        for event in events
    )


def combine_coverage(stores: Sequence[StepLogCoverage]) -> StepLogCoverage:
    """Return the coverage of a store that has the lines of all these stores."""
    return min(stores, key=lambda store: (store.since, store.deleted_until))
