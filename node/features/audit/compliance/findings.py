"""The result types of compliance checks. Times are cluster time in milliseconds, as in the audit log."""

from __future__ import annotations

from collections import defaultdict
from datetime import UTC, datetime
from typing import Final

from msgspec import Struct

from node.coordinator.state.audit.audit_records import AuditRecord
from node.schema.json_fields import Count, schema_name

HOUR_MS: Final = 3_600_000
DAY_MS: Final = 24 * HOUR_MS
NEVER: Final = 1 << 62
exceptions_max: Final = 500
"""The maximum number of exceptions listed per check. Further ones are only counted."""
TARGET: Final = "\0"
"""The placeholder for the target in the description of an exception. Audit records contain no control characters."""


class ExceptionCase(Struct, frozen=True, omit_defaults=True):
    """An exception to a check. `record` is None if it comes from the state or concerns something that did
    not happen.
    """

    record: int | None
    at: int | None
    tenant: str
    who: str
    what: str
    pattern: str = ""
    """The text of `what` with TARGET in place of `target`. Exceptions with the same pattern are grouped."""
    target: str = ""


class ComplianceFinding(Struct):
    """The result of one check. `count` includes unlisted exceptions, so it can exceed `len(cases)`."""

    looked_at: int = 0
    count: int = 0
    cases: list[ExceptionCase] = []

    def add(self, case: ExceptionCase) -> None:
        """Count an exception, and list it unless the limit is reached."""
        self.count += 1
        if len(self.cases) < exceptions_max:
            self.cases.append(case)

    def record_result(self, case: ExceptionCase | None) -> None:
        """Count an examined item. `case` is its exception, or None if it passed."""
        self.looked_at += 1
        if case is not None:
            self.add(case)


ComplianceFindings = defaultdict[str, ComplianceFinding]
"""Findings by check ID."""


class ReviewTimes(Struct, frozen=True):
    """The times of one partition's access review decisions, and of the last one that confirmed each token."""

    decisions: list[int] = []
    tokens: dict[str, int] = {}


@schema_name("ProcessingActivity")
class ProcessingActivity(Struct, frozen=True):
    """An entry in the record of processing activities: one data class in one workflow."""

    tenant: str
    workflow: str
    version: Count
    purpose: str
    data_class: str
    subjects: list[str]
    seen_by: list[str]
    goes_to: list[str]
    kept: str


class StateEvidence(Struct, frozen=True):
    """The evidence that was collected from the cluster state at time `at`.

    `protected` holds (tenant, workflow, since when) for policies that require approval of workflow changes. `UNNAMED`
    stands for all unlisted workflows, and `NEVER` means that no such policy applies. `left_out` counts the workflows
    with classified data that were omitted because of the size limit.
    """

    at: int
    findings: dict[str, ComplianceFinding]
    protected: list[tuple[str, str, int]]
    processing: list[ProcessingActivity]
    left_out: int


def case_from_record(record: AuditRecord, what: str, target: str = "") -> ExceptionCase:
    """Return the exception that a record shows. TARGET in `what` stands for `target`, or else the record's target."""
    origin = (record.number, record.at, record.tenant, record.who)
    target = target or record.target
    if TARGET not in what or not target:
        return ExceptionCase(*origin, what.replace(f" {TARGET}", ""))
    return ExceptionCase(*origin, what.replace(TARGET, target), what, target)


def format_day(at: int) -> str:
    """Format a time as a UTC date."""
    return f"{datetime.fromtimestamp(at // 1000, UTC):%F}"


def format_time(at: int) -> str:
    """Format a time as a UTC date and time."""
    return f"{datetime.fromtimestamp(at // 1000, UTC):%F %T}"


def format_duration(ms: float) -> str:
    """Format a duration in the largest unit that fits into it at least twice."""
    units = (("days", DAY_MS), ("hours", HOUR_MS), ("minutes", 60_000))
    name, size = next((unit for unit in units if ms >= 2 * unit[1]), ("seconds", 1000))
    return f"{round(ms / size)} {name}"
