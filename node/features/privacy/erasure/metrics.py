"""Metrics for erasures, legal holds and retention. `background.py` provides the values."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "Erasures and legal holds",
    (
        Metric(
            "thaiyyal_erasures",
            "gauge",
            "voter",
            "Unfinished erasures.",
            "erasure.open",
            ("status",),
            ("erasing", "waiting", "held", "scrubbing"),
        ),
        Metric(
            "thaiyyal_erasures_overdue",
            "gauge",
            "voter",
            "Erasures more than a day overdue, excluding those under a legal hold.",
            "erasure.overdue",
        ),
        Metric("thaiyyal_holds", "gauge", "voter", "Legal holds in all tenants.", "erasure.holds"),
        Metric(
            "thaiyyal_keys_expired",
            "counter",
            "leader",
            "Executions and stored values from which a data class was erased when its retention period ended.",
            "erasure.expired_total",
        ),
    ),
)
