"""Determines how much of a reporting period the audit log covers."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

from node.coordinator.state.audit.audit_records import CLUSTER, AuditRecord
from node.features.audit.compliance.findings import (
    DAY_MS,
    ComplianceFinding,
    ExceptionCase,
    format_day,
    format_time,
)
from node.features.audit.compliance.log_checks import REVIEW_MS
from node.features.audit.compliance.report import AuditLogCoverage, ReportPeriod
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.stubs import parse_record_time

SETTLED_MS: Final = 60_000
"""The delay after which a period counts as over, because none of its entries can still be in flight."""
_LOOKBACK_MS: Final = 400 * DAY_MS
"""How far before a period the log is read, to establish the situation at its start."""
_LISTED_GAPS_MAX: Final = 3
ROLLBACKS: Final = {"restoreCluster": "restored from a backup", "recoverCluster": "recovered from one voter"}
"""The actions that can lose records without leaving a gap in the record numbers."""


class PeriodExtent(NamedTuple):
    """The range of audit records for a reporting period.

    The period's records follow `after` and end at `last`. The lookback follows record `before` and starts at the time
    `known_from`. `gaps` is the finding of `log-whole`. `next` is the first record after the period, or `last` if there
    is none. `lacks_before` means that records of the preceding quarter are missing.
    """

    coverage: AuditLogCoverage
    before: int
    after: int
    last: int
    known_from: int
    has_records: bool
    is_over: bool
    gaps: ComplianceFinding
    next: int
    lacks_before: bool


async def find_period_extent(
    log: AuditLog, period: ReportPeriod, now: int, rollbacks: Sequence[AuditRecord] = ()
) -> PeriodExtent:
    """Locate a period in the log. `rollbacks` are those that follow `after`, up to `next`. Raises `Unavailable`."""
    head = await log.head()
    after, last = (min(each, head.number) for each in await log.between(period.since, period.until))
    before = min((await log.between(max(period.since - _LOOKBACK_MS, 0), period.until))[0], after)
    gone = await log.deleted_ranges()

    def exists(number: int) -> bool:
        return number > 0 and not any(first <= number <= end for first, end in gone)

    # If the last record before the period is missing, it may actually have been in the period.
    lost = [(first, end) for first, end in gone if end >= max(after, 1) and first <= last]
    begins = period.since if exists(after) else await _time_after(log, after, last)
    is_over = now >= period.until + SETTLED_MS
    shortfalls = []
    if lost:
        named = ", ".join(f"{first} to {end}" for first, end in lost[:_LISTED_GAPS_MAX])
        shortfalls.append(
            f"records {named}{' and others' if len(lost) > _LISTED_GAPS_MAX else ''} are missing"
        )
    shortfalls += map(_describe_rollback, rollbacks[:_LISTED_GAPS_MAX])
    if begins is None:
        shortfalls.append("it has no record up to the period's end")
    elif begins > period.since:
        shortfalls.append(f"it starts on {format_time(begins)} UTC")
    if not is_over:
        shortfalls.append("the period is not over")
    text = (
        f"The audit log does not cover the period: {'; '.join(shortfalls)}."
        if shortfalls
        else "The audit log covers the period."
    )
    coverage = AuditLogCoverage(not shortfalls, text, None, None, None)
    if is_over and last > after and exists(last):
        coverage = AuditLogCoverage(
            not shortfalls, text, after + 1, last, (await log.read(last - 1, last)).end.hash.hex()
        )
    covered_ms = 0 if begins is None else min(period.until, now + 1) - begins // DAY_MS * DAY_MS
    gaps = ComplianceFinding(looked_at=max(math.ceil(covered_ms / DAY_MS), 0))
    for first, end in lost:
        gaps.add(ExceptionCase(None, None, CLUSTER, "", f"records {first} to {end} are missing"))
    for record in rollbacks:
        gaps.add(ExceptionCase(record.number, record.at, CLUSTER, "", _describe_rollback(record)))
    quarter = await log.last_before(max(period.since - REVIEW_MS, 0))
    lacks_before = any(end >= quarter and first <= after for first, end in gone)
    known_from = period.since - _LOOKBACK_MS if exists(before) else await _time_after(log, before, last)
    known = (known_from or period.until, begins is not None, is_over)
    return PeriodExtent(coverage, before, after, last, *known, gaps, min(last + 1, head.number), lacks_before)


def _describe_rollback(rollback: AuditRecord) -> str:
    how = f"{ROLLBACKS[rollback.action]} on {format_day(rollback.at)}"
    return f"records may be missing before {rollback.number}, where the cluster was {how}"


async def _time_after(log: AuditLog, after: int, last: int) -> int | None:
    """Return the time of the first surviving record that follows `after`."""
    texts = (await log.read(after, last)).texts if after < last else []
    return parse_record_time(texts[0]) if texts else None
