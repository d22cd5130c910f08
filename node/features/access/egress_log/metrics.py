"""The metric for denied step accesses, which `background.py` counts."""

from __future__ import annotations

from typing import Final

from node.authorization.step_schema import STEP_RESOURCE_TYPES
from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "Step permissions",
    (
        Metric(
            "thaiyyal_step_refusals",
            "counter",
            "node",
            "Step accesses denied by access rules. Repeats within an attempt count once.",
            "reach.refused_total",
            ("action",),
            tuple(STEP_RESOURCE_TYPES),
        ),
    ),
)
