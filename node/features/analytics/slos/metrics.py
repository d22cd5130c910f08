"""SLO metrics, as last evaluated by each voter. `monitor.py` limits the number of label values."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

__all__ = ["SLO_METRICS"]

SLO_METRICS: Final = MetricGroup(
    "SLOs",
    (
        Metric(
            "thaiyyal_goal_burning",
            "gauge",
            "voter",
            "1 during an SLO breach. Limited to 100 SLOs: breached ones first, then by least error budget left.",
            "analytics.goal_burning",
            ("tenant", "goal"),
        ),
        Metric(
            "thaiyyal_goal_budget_left_ratio",
            "gauge",
            "voter",
            "Fraction of the error budget that is left. Negative if the SLO is not met.",
            "analytics.goal_budget_left",
            ("tenant", "goal"),
        ),
        Metric(
            "thaiyyal_goal_burn_rate",
            "gauge",
            "voter",
            "Rate of SLO misses in the window, as a multiple of the allowed rate.",
            "analytics.goal_burn_rate",
            ("tenant", "goal", "window"),
        ),
    ),
)
