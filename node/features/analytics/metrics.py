"""Metrics of one node's analytics tables. `background.py` supplies the values."""

from __future__ import annotations

from typing import Final

from node.features.analytics.slos.metrics import SLO_METRICS  # noqa: F401
from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "Analytics",
    (
        Metric(
            "thaiyyal_analytics_bytes",
            "gauge",
            "voter",
            "Size of the analytics tables on disk.",
            "analytics.bytes",
        ),
        Metric(
            "thaiyyal_analytics_taken", "counter", "voter", "Executions ingested.", "analytics.taken_total"
        ),
        Metric(
            "thaiyyal_analytics_behind_seconds",
            "gauge",
            "voter",
            "Ingestion lag: time since the end of the oldest execution not yet ingested.",
            "analytics.behind_s",
        ),
        Metric(
            "thaiyyal_analytics_queries",
            "counter",
            "voter",
            "Analytics queries served by this node.",
            "analytics.queries_total",
        ),
        Metric(
            "thaiyyal_analytics_queries_running",
            "gauge",
            "voter",
            "Analytics queries running on this node.",
            "analytics.queries",
        ),
    ),
)
