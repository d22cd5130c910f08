"""The query that generates a report. It runs on the leader, which signs only reports that it generated."""

from __future__ import annotations

import asyncio
import zlib
from copy import deepcopy
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import resolve_actor
from node.cluster.rpc.queries import Query
from node.errors import Unavailable
from node.features.audit.compliance.evidence_collector import collect_evidence
from node.features.audit.compliance.partitions import (
    PartitionEvidenceCollector,
    merge_evidence,
    pack_evidence,
)
from node.features.audit.compliance.report import ReportEvidence, ReportPeriod, build_report
from node.features.audit.compliance.signed_files import render_report_files, sign_report_files
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_MOVED_NOTE: Final = (
    "This tenant has moved between partitions. This report includes the audit records that it has brought along, with "
    "their original numbers, but states the coverage of only its current partition's log. Changes to tokens and other "
    "shared settings that it made from outside the partition default appear in the report for all tenants."
)


class ComplianceReportResult(Struct, frozen=True, array_like=True):
    """The progress of a report. `packed` is the compressed JSON result, and is empty until the report is finished."""

    progress: float
    packed: Plain = b""


class CollectPartitionEvidence(Query[Plain], frozen=True, tag=2):
    """Start or continue to collect a partition's evidence. The result is compressed JSON, or empty until then."""

    method = "engine.reports"
    period: ReportPeriod

    async def execute(self, leader: Coordinator) -> Plain:
        return await pack_evidence(leader, self.period)


class GenerateComplianceReport(Query[ComplianceReportResult], frozen=True, tag=1):
    """Start or continue a report. With `as_files`, the result is the file contents by name. Raises `Overloaded`."""

    method = "engine.reports"
    allowed_callers = "any node"
    standard: str
    cluster: str
    period: ReportPeriod
    as_files: bool
    organization: str = ""
    has_partitions: bool = False  # the report is for all tenants, in a cluster with several partitions

    async def execute(self, leader: Coordinator) -> ComplianceReportResult:
        evidence = await self._evidence(leader)
        if not isinstance(evidence, ReportEvidence):
            return ComplianceReportResult(evidence)
        heading = {"organization": self.organization, "author": resolve_actor()[0]}
        report = await asyncio.to_thread(
            build_report, self.standard, self.cluster, self.period, evidence, **heading
        )
        if not self.as_files:
            return ComplianceReportResult(1.0, await asyncio.to_thread(_compress_json, report))
        files = await asyncio.to_thread(render_report_files, report)
        if leader.signer is None:
            raise Unavailable("this node has no key for signing reports")
        try:
            signer = leader.signer()
        except ValueError as error:
            raise Unavailable(f"cannot sign the report with this node's key: {error}") from error
        files = sign_report_files(files, signer, leader.state.audit.number, wall=leader.clock.wall())
        return ComplianceReportResult(1.0, await asyncio.to_thread(_compress_json, files))

    async def _evidence(self, leader: Coordinator) -> ReportEvidence | float:
        """Return the evidence of all partitions that the report concerns, or the progress."""
        period, partitions = self.period, leader.singleton(PartitionEvidenceCollector)
        others = (
            await partitions.collect(leader, period, CollectPartitionEvidence(period))
            if self.has_partitions
            else {}
        )
        if others is None:
            return 0.0
        reviews = [each.reviews for each in others.values() if not isinstance(each, str)]
        evidence = await collect_evidence(leader, period, reviews)
        if not isinstance(evidence, ReportEvidence):
            return evidence
        partitions.forget(period)
        home = leader.state.tenant_homes.get(period.tenant or "")
        if home is not None and home.arrived_in:
            evidence = replace(evidence, notes=(_MOVED_NOTE,))
        return merge_evidence(deepcopy(evidence), others, period) if others else evidence


def _compress_json(document: object) -> bytes:
    return zlib.compress(msgspec.json.encode(document), 1)
