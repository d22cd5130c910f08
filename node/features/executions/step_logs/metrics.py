"""The metrics of step logs, which `background.py` counts."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "What steps print",
    (
        Metric("thaiyyal_step_log_lines", "counter", "node", "Lines of steps here.", "step_logs.lines_total"),
        Metric(
            "thaiyyal_step_log_lines_dropped",
            "counter",
            "node",
            "Lines that were not sent to the voters: too many, or nobody led.",
            "step_logs.dropped_total",
        ),
        Metric("thaiyyal_step_log_bytes", "gauge", "voter", "Lines that are kept.", "step_logs.bytes"),
    ),
)
