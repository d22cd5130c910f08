"""Adds the evidence of the other partitions to a report for all tenants.

A partition that must stay within some regions sends only the counts of its checks and the times of its access reviews,
and none of its records.
"""

from __future__ import annotations

import asyncio
import zlib
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import ANY_EPOCH, acting_as, current_caller
from node.cluster.partitions.directory import DEFAULT, Partition
from node.cluster.rpc.queries import Query
from node.coordinator.state.audit.audit_records import CLUSTER
from node.errors import NotFound, NotLeader, Unavailable
from node.features.audit.compliance.evidence_collector import WORK_S, collect_evidence, running_total_max
from node.features.audit.compliance.findings import (
    ComplianceFinding,
    ExceptionCase,
    ProcessingActivity,
    ReviewTimes,
)
from node.features.audit.compliance.interventions import Intervention
from node.features.audit.compliance.report import AuditLogCoverage, ReportEvidence, ReportPeriod
from node.features.audit.log.maintenance import get_audit_maintenance
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_SHARED_CHECKS: Final = frozenset(
    {
        *("tokens-expire", "tokens-used", "tokens-reviewed", "reviews-held", "backups-taken"),
        *("three-voters", "trust-replaced", "log-kept", "settings-same"),
    }
)
"""The checks of what all partitions share. Only `default` evaluates them, with the `reviews` of the others."""
_REUSE_S: Final = 60.0
"""The time between two requests for a report after which its unfinished work is discarded."""


class _PartitionEvidence(Struct, frozen=True):
    coverage: AuditLogCoverage
    findings: dict[str, ComplianceFinding]
    processing: list[ProcessingActivity]
    interventions_count: int
    interventions: list[Intervention]
    is_incomplete: bool  # because of a size limit, or of missing records from before the period
    reviews: ReviewTimes


async def pack_evidence(leader: Coordinator, period: ReportPeriod) -> bytes:
    """Start or continue to collect this partition's evidence. Return it as compressed JSON, or b"" until then."""
    found = await collect_evidence(leader, period)
    if not isinstance(found, ReportEvidence):
        return b""
    state, has_details = found.state_evidence, not get_audit_maintenance(leader).node.partition.within
    evidence = _PartitionEvidence(
        found.coverage,
        {
            id: ComplianceFinding(each.looked_at, each.count, each.cases if has_details else [])
            for id, each in {**found.findings, **(state.findings if state else {})}.items()
            if id not in _SHARED_CHECKS
        },
        state.processing if state and has_details else [],
        found.interventions.count,
        found.interventions.listed() if has_details else [],
        found.is_overrun or found.lacks_before or bool(state and state.left_out),
        found.reviews,
    )
    return await asyncio.to_thread(lambda: zlib.compress(msgspec.json.encode(evidence), 1))


PartitionResults = dict[Partition, _PartitionEvidence | str]
"""The evidence of each partition, or the reason why it did not respond."""


class PartitionEvidenceCollector:
    """Holds the evidence that the other partitions have sent, until the report is finished."""

    def __init__(self, leader: Coordinator) -> None:
        self._periods: dict[ReportPeriod, tuple[float, PartitionResults]] = {}

    async def collect(
        self, leader: Coordinator, period: ReportPeriod, query: Query[Plain]
    ) -> PartitionResults | None:
        """Return the results of the other partitions, or None if this request has no time left for more work."""
        node, clock = get_audit_maintenance(leader).node, asyncio.get_running_loop().time
        others = [
            each
            for each in (DEFAULT, *node.partitions.directory.partitions.values())
            if each.number != node.partition.number and each.created_at * 1000 < period.until
        ]
        started = clock()
        requested_at, results = self._periods.pop(period, (started, {}))
        results = results if started - requested_at < _REUSE_S else {}
        self._periods = dict([*self._periods.items(), (period, (started, results))][-running_total_max:])

        async def ask(partition: Partition) -> None:
            try:
                if packed := await node.partition_calls.query(partition.name, query, timeout_s=2 * WORK_S):
                    results[partition] = msgspec.json.decode(zlib.decompress(packed), type=_PartitionEvidence)
            except (Unavailable, NotLeader, NotFound) as error:
                results[partition] = error.message

        caller = current_caller()
        with acting_as(caller and replace(caller, epoch=ANY_EPOCH)):
            await asyncio.gather(*(ask(each) for each in others if each not in results))
        if clock() - started > WORK_S or not all(each in results for each in others):
            return None
        return {each: results[each] for each in others}

    def forget(self, period: ReportPeriod) -> None:
        """Discard the results of a finished report."""
        self._periods.pop(period, None)


def merge_evidence(own: ReportEvidence, others: PartitionResults, period: ReportPeriod) -> ReportEvidence:
    """Return the evidence of all partitions. This changes the findings of `own`, so pass a copy."""
    state, notes, uncovered = own.state_evidence, [], []
    for partition, other in others.items():
        name = partition.name
        if isinstance(other, str):
            text = f"partition {name} did not respond, so this report lacks its evidence"
            own.findings["log-whole"].add(ExceptionCase(None, None, CLUSTER, "", text))
            notes.append(f"Partition {name} is missing from this report: {other}.")
            uncovered.append(name)
            continue
        is_new = partition.created_at * 1000 >= period.since  # Its log cannot start earlier.
        if other.findings["log-whole"].count or not (other.coverage.is_whole or is_new):
            uncovered.append(name)
        notes.append(_note(partition, other))
        for id, finding in other.findings.items():
            findings = state.findings if state is not None and id in state.findings else own.findings
            _add_finding(
                findings.setdefault(id, ComplianceFinding()), finding, name, is_days=id == "log-whole"
            )
        if state is not None:
            state.processing.extend(other.processing)
        listed = [replace(each, what=f"partition {name}: {each.what}") for each in other.interventions]
        own.interventions.extend(other.interventions_count, listed)
    coverage = own.coverage
    if uncovered:
        text = f"The audit log of these partitions does not cover the period: {', '.join(uncovered)}."
        coverage = replace(
            coverage, is_whole=False, text=text if coverage.is_whole else f"{coverage.text} {text}"
        )
    return replace(own, coverage=coverage, notes=(*own.notes, *notes))


def _add_finding(total: ComplianceFinding, finding: ComplianceFinding, name: str, *, is_days: bool) -> None:
    """Add a partition's finding. Its exceptions name the partition, because each one numbers its own records."""
    prefix = f"partition {name}: "
    count = total.count + finding.count
    for case in finding.cases:
        total.add(replace(case, what=prefix + case.what, pattern=case.pattern and prefix + case.pattern))
    if finding.count and not finding.cases:
        text = f"{prefix}{finding.count} exceptions, whose details must stay in its regions"
        total.add(ExceptionCase(None, None, CLUSTER, "", text))
    total.count = count
    total.looked_at += 0 if is_days else finding.looked_at


def _note(partition: Partition, evidence: _PartitionEvidence) -> str:
    coverage = evidence.coverage
    text = f"This report includes partition {partition.name}. {coverage.text}"
    if coverage.hash is not None:
        text += (
            f" Its records are {coverage.first} to {coverage.last}, and end with the hash {coverage.hash}."
        )
    if evidence.is_incomplete:
        text += " Some of its evidence is missing; the reports of its tenants say which."
    if partition.within:
        text += (
            f" Its data must stay in {', '.join(partition.within)}, so only its counts are included. For the "
            "details, generate the reports of its tenants there."
        )
    return text
