"""Metrics for audit segments, the archive and timestamps. `status.py` computes the values."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "Audit log",
    (
        Metric("thaiyyal_audit_segments", "gauge", "voter", "Audit segments created.", "audit.segments"),
        Metric(
            "thaiyyal_audit_disk_bytes",
            "gauge",
            "voter",
            "Size of this node's audit segments.",
            "audit.disk_bytes",
        ),
        Metric(
            "thaiyyal_audit_disk_bytes_max",
            "gauge",
            "voter",
            "Space for audit segments, limited by `--audit-disk` and by free disk space.",
            "audit.disk_bytes_max",
        ),
        Metric(
            "thaiyyal_audit_unarchived_bytes",
            "gauge",
            "voter",
            "Size of unarchived segments. If they fill the disk, starts are rejected.",
            "audit.unarchived_bytes",
        ),
        Metric(
            "thaiyyal_audit_archive_behind_records",
            "gauge",
            "voter",
            "Records in finished segments that are not yet archived. Requires `--audit-archive`.",
            "audit.archive_behind",
        ),
        Metric(
            "thaiyyal_audit_unstamped_seconds",
            "gauge",
            "voter",
            "Age of the oldest segment without a trusted timestamp. Requires `--audit-tsa`.",
            "audit.unstamped_s",
        ),
        Metric(
            "thaiyyal_audit_records_lost",
            "counter",
            "leader",
            "Unarchived records deleted before their retention period ended.",
            "audit.lost_total",
        ),
        Metric(
            "thaiyyal_audit_failing",
            "gauge",
            "voter",
            "1 if the audit log job is failing. `cutting` creates segments, and `stamps` timestamps them.",
            "audit.failing",
            ("work",),
            ("disk", "cutting", "archive", "stamps"),
        ),
    ),
)
