"""Assembles the report that the API returns and the files are rendered from.

This module is pure: equal findings give equal reports.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Final, Literal, TypedDict, cast

import msgspec
from msgspec import Struct

from node.api.responses.render import time_text
from node.features.audit.compliance.checks import CHECKS, OPERATOR, ComplianceCheck, EvidenceBasis
from node.features.audit.compliance.findings import (
    ComplianceFinding,
    ExceptionCase,
    ProcessingActivity,
    ReviewTimes,
    StateEvidence,
    format_day,
)
from node.features.audit.compliance.grouping import ExceptionGroup, groups_of
from node.features.audit.compliance.interventions import Intervention, InterventionLog
from node.features.audit.compliance.standards import STANDARDS
from node.schema.json_fields import After, Convert, Count, Doc, Schema, TimeText, schema_name

DayText = Annotated[str, Schema(format="date")]
CheckStatus = Literal["exceptions", "holds", "nothing_to_test", "not_ours"]
RESULTS: Final[Mapping[CheckStatus, str]] = {
    "exceptions": "Exceptions",
    "holds": "Holds",
    "nothing_to_test": "Nothing to test",
    "not_ours": "Not ours",
}
DISCLAIMER: Final = (
    "This report is evidence about one system, for an auditor to assess. It does not state that a control "
    "is met, and it lists only the controls that at least one check relates to. The descriptions of the "
    "controls are not the wording of the standard."
)
_WITHOUT_RECORDS: Final = "anyone who has records of this period, because the cluster has none"


class ReportPeriod(Struct, frozen=True, array_like=True):
    """The time from `since` to `until` (exclusive), both at midnight UTC.

    If `tenant` is None, the report covers all tenants and the cluster.
    """

    tenant: str | None
    since: int
    until: int


class AuditLogCoverage(Struct, frozen=True):
    """The audit log's coverage of a period, summarized in one sentence in `text`.

    The record range and the chain hash at its end are None if the period is not over or has no records.
    """

    is_whole: bool
    text: Annotated[str, Doc("Says whether the audit log covers the period.")]
    first: Count | None
    last: Count | None
    hash: Annotated[str | None, Doc("The chain hash after the last record.")]


class ReportEvidence(Struct, frozen=True):
    """The evidence for a period, which is the same for all standards.

    `state_evidence` is None if the log has nothing up to the period's end. `has_records` is also true for a covered
    period without activity. `is_stored` means that the state evidence is the copy saved by the first report. See
    `PeriodExtent` for `lacks_before`.
    """

    coverage: AuditLogCoverage
    has_records: bool
    findings: dict[str, ComplianceFinding]
    state_evidence: StateEvidence | None = msgspec.field(name="look")
    is_stored: bool = msgspec.field(name="is_kept")
    is_overrun: bool
    lacks_before: bool
    interventions: InterventionLog
    reviews: ReviewTimes
    notes: tuple[str, ...] = ()  # about partitions


class ReportedException(Struct, frozen=True):
    """The public form of an `ExceptionCase`."""

    record: Annotated[Count | None, Doc("The number of the audit record.")]
    at: TimeText | None
    tenant: str
    who: str
    what: str


@schema_name("ReportCheck")
class ComplianceCheckOutcome(Struct, frozen=True):
    """The outcome of one check. `evidence` states the source and the number of examined items, or who must
    provide it.
    """

    id: str
    topic: str
    says: str
    result: CheckStatus
    basis: EvidenceBasis
    evidence: Annotated[
        str,
        Doc("The source of the evidence and the number of examined items, or who must provide the evidence."),
    ]
    limit: Annotated[str, Doc("The limitations of the check.")]
    shown_by: str
    controls: tuple[str, ...]
    looked_at: Count
    exceptions_count: Annotated[Count, Doc("The total number of exceptions, including unlisted ones.")]
    exceptions: list[ReportedException]
    exception_groups: Annotated[
        list[ExceptionGroup], Doc("The exceptions, with the repetitions of each combined into one entry.")
    ] = []

    @property
    def ungrouped_count(self) -> int:
        """Return the number of exceptions that are in no group, because the check has too many groups."""
        return self.exceptions_count - sum(group.count for group in self.exception_groups)


class ComplianceControl(Struct, frozen=True):
    """A control of a standard, with the IDs of the checks that map to it."""

    id: str
    about: str
    checks: list[str]


class ResultCounts(TypedDict):
    """The number of checks with each result."""

    exceptions: Count
    holds: Count
    nothing_to_test: Count
    not_ours: Count


def _as_result_counts(counts: dict[CheckStatus, int]) -> ResultCounts:
    return cast(ResultCounts, counts)


@schema_name("Report")
class ComplianceReport(Struct, frozen=True, kw_only=True, rename={"first_day": "from", "last_day": "to"}):
    """A compliance report. `state_of` is the day on which the state was examined. Only GDPR reports have `processing`.

    The fields with defaults are missing in reports from releases up to 0.22, which can still be verified.
    """

    organization: Annotated[str | None, Doc("The name that the request gave, or null.")] = None
    first_day: Annotated[DayText, After("tenant")]
    last_day: Annotated[DayText, After("from")]
    author: Annotated[str, Doc("The login that generated the report.")] = ""
    coverage: AuditLogCoverage
    standard: Annotated[str, Schema(enum=list(STANDARDS))]
    title: str
    cluster: str
    tenant: Annotated[str | None, Doc("The tenant. Null means all tenants and the cluster.")]
    state_of: Annotated[str | None, Doc("The day on which the cluster state was examined.")]
    notes: list[str]
    counts: Annotated[dict[CheckStatus, int], Convert(_as_result_counts)]
    checks: list[ComplianceCheckOutcome]
    controls: list[ComplianceControl]
    processing: list[ProcessingActivity] | None
    interventions_count: Annotated[Count, Doc("All manual interventions, including unlisted ones.")] = 0
    interventions: list[Intervention] = []

    @property
    def heading(self) -> dict[str, str]:
        """Return the labelled facts with which every format of the report starts."""
        return {
            "Organization": self.organization or "Not specified",
            "Period": f"{self.first_day} to {self.last_day} (UTC)",
            "Author": self.author,
        }


def build_report(
    standard: str,
    cluster: str,
    period: ReportPeriod,
    gathered: ReportEvidence,
    *,
    organization: str = "",
    author: str = "",
) -> ComplianceReport:
    """Return a report with the checks that map to the given standard."""
    state_evidence = gathered.state_evidence
    checks = [_outcome(check, standard, period, gathered) for check in CHECKS if standard in check.controls]
    controls = [
        ComplianceControl(id, about, [check.id for check in checks if id in check.controls])
        for id, about in STANDARDS[standard].controls.items()
    ]
    has_processing = standard == "gdpr"
    return ComplianceReport(
        organization=organization or None,
        first_day=format_day(period.since),
        last_day=format_day(period.until - 1),
        author=author,
        coverage=gathered.coverage,
        standard=standard,
        title=STANDARDS[standard].title,
        cluster=cluster,
        tenant=period.tenant,
        state_of=format_day(state_evidence.at) if state_evidence is not None else None,
        notes=_notes(gathered, period.tenant, has_processing=has_processing),
        counts={result: sum(check.result == result for check in checks) for result in RESULTS},
        checks=checks,
        controls=controls,
        processing=(state_evidence.processing if state_evidence is not None else [])
        if has_processing
        else None,
        interventions_count=gathered.interventions.count,
        interventions=gathered.interventions.listed(),
    )


def _notes(gathered: ReportEvidence, tenant: str | None, *, has_processing: bool) -> list[str]:
    notes, state_evidence = [DISCLAIMER, *gathered.notes], gathered.state_evidence
    if state_evidence is not None:
        storage_note = (
            "was stored for all reports that end on the same day"
            if gathered.is_stored
            else "is not stored, so the next report may differ"
        )
        notes.append(
            "The cluster state has no history. State checks examined it on "
            f"{format_day(state_evidence.at)}, excluding objects that were created after the period or had "
            "already been deleted. Rules, classifications, data classes and settings that changed in "
            f"between count as they were on that day. This evidence {storage_note}."
        )
    if tenant is not None:
        notes.append(
            "This report uses only this tenant's audit records. Actions that apply to all tenants or came "
            "from another tenant, such as creating a token for this one, appear in the report for all "
            "tenants."
        )
    if (
        tenant is not None
        and state_evidence is not None
        and not _has_seen_any(gathered.findings, state_evidence)
    ):
        notes.append(f"No check found anything to examine for tenant {tenant}. Check the tenant name.")
    if gathered.lacks_before:
        notes.append(
            "Records from the 92 days before the period are missing. An erasure or a failure that was "
            "unresolved then may be missing from this report, and reviews and backups from that time are "
            "not counted."
        )
    if gathered.is_overrun:
        notes.append(
            "The audit log has more tokens, workflows or requests than a report can track, so exceptions "
            "may be missing."
        )
    if state_evidence is not None and state_evidence.left_out:
        where = "the record of processing and " if has_processing else ""
        notes.append(
            f"Omitted from {where}the personal data checks: {state_evidence.left_out} workflows with classified data. "
            "They exceed the size of a report, or use a step type that the leader has not loaded."
        )
    return notes


def _has_seen_any(findings: Mapping[str, ComplianceFinding], state_evidence: StateEvidence) -> bool:
    return any(
        each.looked_at for id, each in {**findings, **state_evidence.findings}.items() if id != "log-whole"
    )


def _outcome(
    check: ComplianceCheck, standard: str, period: ReportPeriod, gathered: ReportEvidence
) -> ComplianceCheckOutcome:
    state_evidence, shown_by = gathered.state_evidence, check.shown_by
    if check.of_cluster and period.tenant is not None:
        shown_by = f"{OPERATOR}, in a report for all tenants"
    elif not shown_by and not (gathered.has_records if check.basis == "log" else state_evidence is not None):
        shown_by = "" if check.id == "log-whole" and gathered.findings[check.id].count else _WITHOUT_RECORDS
    elif check.basis == "state" and state_evidence is not None and check.id not in state_evidence.findings:
        shown_by = f"{OPERATOR}, because the state was stored by a release without this check"
    identity = (check.id, check.topic, check.says)
    controls = check.controls[standard]
    if shown_by:
        return ComplianceCheckOutcome(
            *identity,
            "not_ours",
            "none",
            f"Evidence must be provided by {shown_by}.",
            "",
            shown_by,
            controls,
            0,
            0,
            [],
        )
    is_of_state = check.basis == "state" and state_evidence is not None
    found = (
        state_evidence.findings if state_evidence is not None and is_of_state else gathered.findings
    ).get(check.id) or ComplianceFinding()
    source = (
        f"The state on {format_day(state_evidence.at)} only"
        if state_evidence is not None and is_of_state
        else "The audit log of the period"
    )
    if not is_of_state and not gathered.coverage.is_whole:
        source = "The audit log, as far as it covers the period"
    evidence = f"{source}. {check.counts[0].upper()}{check.counts[1:]}: {found.looked_at or 'none'}."
    result: CheckStatus = "exceptions" if found.count else "holds" if found.looked_at else "nothing_to_test"
    cases = sorted(found.cases, key=lambda case: (case.record or 0, case.tenant, case.what))
    assessment = (result, check.basis, evidence, check.limit, "", controls)
    counted = (found.looked_at, found.count, list(map(_reported_exception, cases)), groups_of(found))
    return ComplianceCheckOutcome(*(identity + assessment + counted))


def _reported_exception(case: ExceptionCase) -> ReportedException:
    at = time_text(case.at / 1000) if case.at is not None else None
    return ReportedException(case.record, at, case.tenant, case.who, case.what)
