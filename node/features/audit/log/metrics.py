"""Metrics for audit segments, the archive and timestamps. `status.py` computes the values."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "Audit log",
    (
        Metric("thaiyyal_audit_segments", "gauge", "voter", "Segments that were cut.", "audit.segments"),
        Metric(
            "thaiyyal_audit_disk_bytes", "gauge", "voter", "Of segments on this node.", "audit.disk_bytes"
        ),
        Metric(
            "thaiyyal_audit_disk_bytes_max",
            "gauge",
            "voter",
            "Room for them: `--audit-disk`, or what the disk has left.",
            "audit.disk_bytes_max",
        ),
        Metric(
            "thaiyyal_audit_unarchived_bytes",
            "gauge",
            "voter",
            "Of those that no archive has. When they fill the room, the oldest records are lost.",
            "audit.unarchived_bytes",
        ),
        Metric(
            "thaiyyal_audit_archive_behind_records",
            "gauge",
            "voter",
            "Sealed records that the archive does not have yet; with `--audit-archive`.",
            "audit.archive_behind",
        ),
        Metric(
            "thaiyyal_audit_unstamped_seconds",
            "gauge",
            "voter",
            "Age of the oldest segment that no outside time covers; with `--audit-tsa`.",
            "audit.unstamped_s",
        ),
        Metric(
            "thaiyyal_audit_records_lost",
            "counter",
            "leader",
            "Records that had to go before their time, and that no archive has.",
            "audit.lost_total",
        ),
        Metric(
            "thaiyyal_audit_failing",
            "gauge",
            "voter",
            "1 while this work for the audit log fails.",
            "audit.failing",
            ("work",),
            ("disk", "cutting", "archive", "stamps"),
        ),
    ),
)
