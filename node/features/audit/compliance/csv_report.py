"""Renders a report as CSV files. Cells contain user input, so they are escaped against formula injection."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterable, Sequence
from typing import Final

from node.features.audit.compliance.report import RESULTS, ComplianceReport

_FORMULA: Final = re.compile(r"(^|[;\t\r\n])(?=[\s\"]*[=+\-@＝＋－＠])")
"""Matches where a formula could start. That includes after `;`, the cell separator in many locales."""


def render_csv_files(report: ComplianceReport) -> dict[str, str]:
    """Return the content of each CSV file by name."""
    checks = report.checks
    results = {check.id: check.result for check in checks}
    tables = {
        "summary.csv": _table("field value", _summary(report)),
        "checks.csv": _table(
            "check topic says result exceptions evidence limit controls",
            (
                (
                    c.id,
                    c.topic,
                    c.says,
                    c.result,
                    c.exceptions_count,
                    c.evidence,
                    c.limit,
                    " ".join(c.controls),
                )
                for c in checks
            ),
        ),
        "controls.csv": _table(
            "control about check result",
            ((each.id, each.about, id, results[id]) for each in report.controls for id in each.checks),
        ),
        "exceptions.csv": _table(
            "check record at tenant who what controls count last_at records targets", _exceptions(report)
        ),
        "interventions.csv": _table(
            "record at tenant who kind execution what approved_by", _interventions(report)
        ),
    }
    if report.processing is not None:
        tables["processing.csv"] = _table(
            "tenant workflow version purpose class subjects seen_by goes_to kept",
            (
                (
                    *(each.tenant, each.workflow, each.version, each.purpose, each.data_class),
                    *map(" | ".join, (each.subjects, each.seen_by, each.goes_to)),
                    each.kept,
                )
                for each in report.processing
            ),
        )
    return tables


def _exceptions(report: ComplianceReport) -> Iterable[Sequence[object]]:
    for check in report.checks:
        controls = " ".join(check.controls)
        for group in check.exception_groups:
            first = (next(iter(group.records), None), group.first_at, group.tenant, group.who, group.what)
            listed = (" ".join(map(str, group.records)), " | ".join(group.targets))
            yield check.id, *first, controls, group.count, group.last_at, *listed
        if more := check.ungrouped_count:
            what = f"and {more} more, which are not listed"
            yield check.id, None, None, "", "", what, controls, more, None, "", ""


def _summary(report: ComplianceReport) -> Iterable[Sequence[object]]:
    yield from report.heading.items()
    yield "Standard", report.title
    yield "Cluster", report.cluster
    yield "Tenant", report.tenant or "all"
    yield "Coverage", report.coverage.text
    yield from ((label, report.counts[result]) for result, label in RESULTS.items())
    yield "Manual interventions", report.interventions_count


def _interventions(report: ComplianceReport) -> Iterable[Sequence[object]]:
    for each in report.interventions:
        origin = (each.record, each.at, each.tenant, each.who)
        yield *origin, each.kind, each.execution, each.what, " | ".join(each.approved_by)
    if more := report.interventions_count - len(report.interventions):
        yield None, None, "", "", "", "", f"and {more} more, which are not listed", ""


def _table(columns: str, rows: Iterable[Sequence[object]]) -> str:
    """Return CSV text with a byte order mark, which Excel needs to detect UTF-8."""
    text = io.StringIO()
    writer = csv.writer(text)
    writer.writerow(columns.split())
    writer.writerows(
        [_FORMULA.sub(r"\1'", cell) if isinstance(cell, str) else cell for cell in row] for row in rows
    )
    return "\ufeff" + text.getvalue()
