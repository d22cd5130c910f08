"""The metric for denied step accesses, which `background.py` counts."""

from __future__ import annotations

from typing import Final

from node.authorization.step_schema import STEP_RESOURCE_TYPES
from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "What steps are refused",
    (
        Metric(
            "thaiyyal_step_refusals",
            "counter",
            "node",
            "What the access rules have refused to steps here, each thing once for an attempt.",
            "reach.refused_total",
            ("action",),
            tuple(STEP_RESOURCE_TYPES),
        ),
    ),
)
