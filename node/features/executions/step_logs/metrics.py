"""The metrics of step logs, which `background.py` counts."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "Step logs",
    (
        Metric(
            "thaiyyal_step_log_lines", "counter", "node", "Lines logged by steps.", "step_logs.lines_total"
        ),
        Metric(
            "thaiyyal_step_log_lines_dropped",
            "counter",
            "node",
            "Log lines dropped because the send buffer was full or there was no leader.",
            "step_logs.dropped_total",
        ),
        Metric("thaiyyal_step_log_bytes", "gauge", "voter", "Size of stored step logs.", "step_logs.bytes"),
    ),
)
