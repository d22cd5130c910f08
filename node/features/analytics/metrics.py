"""Metrics of one node's analytics tables. `background.py` supplies the values."""

from __future__ import annotations

from typing import Final

from node.features.analytics.slos.metrics import SLO_METRICS  # noqa: F401
from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "Analytics",
    (
        Metric("thaiyyal_analytics_bytes", "gauge", "voter", "Files of the tables.", "analytics.bytes"),
        Metric(
            "thaiyyal_analytics_taken", "counter", "voter", "Executions taken over.", "analytics.taken_total"
        ),
        Metric(
            "thaiyyal_analytics_behind_seconds",
            "gauge",
            "voter",
            "Since the end of the oldest execution that is not in the tables yet.",
            "analytics.behind_s",
        ),
        Metric("thaiyyal_analytics_queries", "counter", "voter", "Answered here.", "analytics.queries_total"),
        Metric(
            "thaiyyal_analytics_queries_running", "gauge", "voter", "Under way here.", "analytics.queries"
        ),
    ),
)
