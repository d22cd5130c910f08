"""Renders a report as OSCAL 1.1 assessment results.

Each check becomes an observation, and each control with exceptions becomes a finding. No finding is `satisfied`,
because only an auditor can decide that. IDs are derived from the content.
"""

from __future__ import annotations

import re
from datetime import date, timedelta
from hashlib import sha256
from typing import Any, Final
from uuid import UUID

import msgspec

from node.features.audit.compliance.grouping import ExceptionGroup
from node.features.audit.compliance.interventions import Intervention
from node.features.audit.compliance.report import ComplianceCheckOutcome, ComplianceReport

_NAMESPACE: Final = "urn:thaiyyal:report"
_MARKUP: Final = re.compile(r"[\\`*_\[\]<>&{}~^!|#]")


def build_assessment_results(report: ComplianceReport) -> dict[str, Any]:
    """Return the OSCAL document for a report."""
    content = sha256(msgspec.json.encode(report)).hexdigest()

    def id_of(name: str) -> str:
        return str(UUID(bytes=sha256(f"{content} {name}".encode()).digest()[:16], version=4))

    end = f"{date.fromisoformat(report.last_day) + timedelta(days=1)}T00:00:00Z"
    made = f"{report.state_of}T00:00:00Z" if report.state_of else end
    failing = {check.id for check in report.checks if check.result == "exceptions"}
    findings = [
        {
            "uuid": id_of(f"control {control.id}"),
            "title": f"{control.id}: {control.about}",
            "description": f"These checks for the control have exceptions: {', '.join(checks)}.",
            "target": {
                "type": "objective-id",
                "target-id": _control_id(report.standard, control.id),
                "status": {
                    "state": "not-satisfied",
                    "reason": "other",
                    "remarks": "Pending a review of the exceptions.",
                },
            },
            "related-observations": [{"observation-uuid": id_of(id)} for id in checks],
        }
        for control in report.controls
        if (checks := [id for id in control.checks if id in failing])
    ]
    controls = [{"control-id": _control_id(report.standard, control.id)} for control in report.controls]
    observations = [_observation(check, id_of(check.id), made) for check in report.checks]
    if report.interventions:
        observations.append(_interventions(report, id_of("interventions"), made))
    result = {
        "uuid": id_of("result"),
        "title": f"{report.first_day} to {report.last_day}",
        "description": report.coverage.text,
        "start": f"{report.first_day}T00:00:00Z",
        "end": end,
        "props": _props(cluster=report.cluster, tenant=report.tenant, audit_hash=report.coverage.hash),
        "reviewed-controls": {"control-selections": [{"include-controls": controls}]},
        "observations": observations,
        **({"findings": findings} if findings else {}),
        "remarks": "\n\n".join(report.notes),
    }
    plan = {"uuid": id_of("plan"), "title": "The checks of Thaiyyal Node", "rlinks": [{"href": "checks.csv"}]}
    parties = [
        (role, {"uuid": id_of(role), "type": kind, "name": name.strip()})
        for role, kind, name in (
            ("prepared-for", "organization", report.organization),
            ("prepared-by", "person", report.author),
        )
        if name
    ]
    responsibilities = {
        "roles": [{"id": role, "title": role.replace("-", " ").capitalize()} for role, _ in parties],
        "parties": [party for _, party in parties],
        "responsible-parties": [{"role-id": role, "party-uuids": [party["uuid"]]} for role, party in parties],
    }
    metadata = {
        "title": report.title,
        "last-modified": made,
        "version": content[:16],
        "oscal-version": "1.1.3",
        "props": _props(**{label.lower(): text.strip() for label, text in report.heading.items()}),
        **(responsibilities if parties else {}),
    }
    return {
        "assessment-results": {
            "uuid": id_of("document"),
            "metadata": metadata,
            "import-ap": {"href": f"#{plan['uuid']}"},
            "results": [result],
            "back-matter": {"resources": [plan]},
        }
    }


def _observation(check: ComplianceCheckOutcome, id: str, collected: str) -> dict[str, Any]:
    evidence = list(map(_evidence, check.exception_groups))
    return {
        "uuid": id,
        "title": check.id,
        "description": check.says,
        "props": _props(
            result=check.result, exceptions=check.exceptions_count, controls=" ".join(check.controls)
        ),
        "methods": ["UNKNOWN" if check.result == "not_ours" else "EXAMINE"],
        **({"relevant-evidence": evidence} if evidence else {}),
        "collected": collected,
        "remarks": f"{check.evidence} {check.limit}".strip(),
    }


def _interventions(report: ComplianceReport, id: str, collected: str) -> dict[str, Any]:
    return {
        "uuid": id,
        "title": "manual-interventions",
        "description": "The manual interventions of the period, with or without approval.",
        "props": _props(count=report.interventions_count),
        "methods": ["EXAMINE"],
        "relevant-evidence": list(map(_intervention, report.interventions)),
        "collected": collected,
    }


def _intervention(each: Intervention) -> dict[str, Any]:
    origin = _props(record=each.record, at=each.at, tenant=each.tenant, who=each.who.strip())
    details = _props(
        kind=each.kind, execution=each.execution, approved_by=", ".join(each.approved_by).strip()
    )
    return {"description": _escaped(each.what), "props": origin + details}


def _evidence(group: ExceptionGroup) -> dict[str, Any]:
    props = _props(
        record=next(iter(group.records), None),
        at=group.first_at,
        tenant=group.tenant,
        who=group.who.strip(),
        count=group.count,
        last_at=group.last_at,
        records=" ".join(map(str, group.records)),
    )
    return {"description": _escaped(group.what), "props": props}


def _escaped(text: str) -> str:
    """Escape text that users wrote, because OSCAL descriptions are Markdown."""
    return _MARKUP.sub(r"\\\g<0>", text)


def _props(**values: object) -> list[dict[str, str]]:
    return [
        {"name": name.replace("_", "-"), "ns": _NAMESPACE, "value": str(value)}
        for name, value in values.items()
        if value not in (None, "")
    ]


def _control_id(standard: str, control: str) -> str:
    """Convert a control number to a valid OSCAL ID: `164.312(a)(1)` becomes `hipaa-164.312.a.1`."""
    return f"{standard}-{control.lower().replace('(', '.').replace(')', '')}"
