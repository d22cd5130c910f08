"""What checks find. Times are cluster time in milliseconds, as in the audit log."""

from __future__ import annotations

from collections import defaultdict
from datetime import UTC, datetime
from typing import Final

from msgspec import Struct

from node.coordinator.state.audit.audit_records import AuditRecord

HOUR_MS: Final = 3_600_000
DAY_MS: Final = 24 * HOUR_MS
NEVER: Final = 1 << 62
exceptions_max: Final = 500
"""That one check names; further ones are counted."""
TARGET: Final = "\0"
"""The placeholder for the target in the description of an exception. Audit records contain no control characters."""


class ExceptionCase(Struct, frozen=True, omit_defaults=True):
    """An exception. `record` None: it is of the state, or of something that did not happen, and no record tells it."""

    record: int | None
    at: int | None
    tenant: str
    who: str
    what: str
    pattern: str = ""
    """The text of `what` with TARGET in place of `target`. Exceptions with the same pattern are grouped."""
    target: str = ""


class ComplianceFinding(Struct):
    """Of one check. `count >= len(cases)`."""

    looked_at: int = 0
    count: int = 0
    cases: list[ExceptionCase] = []

    def add(self, case: ExceptionCase) -> None:
        """One more exception."""
        self.count += 1
        if len(self.cases) < exceptions_max:
            self.cases.append(case)

    def record_result(self, case: ExceptionCase | None) -> None:
        """One more thing was looked at; None: it is in order."""
        self.looked_at += 1
        if case is not None:
            self.add(case)


ComplianceFindings = defaultdict[str, ComplianceFinding]
"""By the id of the check."""


class ProcessingActivity(Struct, frozen=True):
    """A line of the record of processing: one class of data in one workflow."""

    tenant: str
    workflow: str
    version: int
    purpose: str
    data_class: str
    subjects: list[str]
    seen_by: list[str]
    goes_to: list[str]
    kept: str


class StateEvidence(Struct, frozen=True):
    """What the state showed at `at`. `protected`: (tenant, workflow, since when) where the rules ask for an agreement
    to its changes; UNNAMED stands for the workflows that are not listed, NEVER for no such rule. `left_out`: workflows
    with marked data for which there was no room."""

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
    """In UTC."""
    return f"{datetime.fromtimestamp(at // 1000, UTC):%F}"


def format_time(at: int) -> str:
    """In UTC."""
    return f"{datetime.fromtimestamp(at // 1000, UTC):%F %T}"


def format_duration(ms: float) -> str:
    """In the largest unit of which it has two."""
    units = (("days", DAY_MS), ("hours", HOUR_MS), ("minutes", 60_000))
    name, size = next((unit for unit in units if ms >= 2 * unit[1]), ("seconds", 1000))
    return f"{round(ms / size)} {name}"
