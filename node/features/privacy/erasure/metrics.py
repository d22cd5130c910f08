"""Metrics for erasures, legal holds and retention. `background.py` provides the values."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "Erasures and holds",
    (
        Metric(
            "thaiyyal_erasures",
            "gauge",
            "voter",
            "Erasures that are not done.",
            "erasure.open",
            ("status",),
            ("erasing", "waiting", "held", "scrubbing"),
        ),
        Metric(
            "thaiyyal_erasures_overdue",
            "gauge",
            "voter",
            "Those that should have been done a day ago, and are not held.",
            "erasure.overdue",
        ),
        Metric("thaiyyal_holds", "gauge", "voter", "Holds of all tenants.", "erasure.holds"),
        Metric(
            "thaiyyal_keys_expired",
            "counter",
            "leader",
            "Executions and kept values that have lost a class because its time was over.",
            "erasure.expired_total",
        ),
    ),
)
