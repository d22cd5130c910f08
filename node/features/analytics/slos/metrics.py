"""SLO metrics, as last evaluated by each voter. `monitor.py` limits the number of label values."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

__all__ = ["SLO_METRICS"]

SLO_METRICS: Final = MetricGroup(
    "Goals",
    (
        Metric(
            "thaiyyal_goal_burning",
            "gauge",
            "voter",
            "1 during a breach. Of more than 100 goals these come first, then those with the least budget.",
            "analytics.goal_burning",
            ("tenant", "goal"),
        ),
        Metric(
            "thaiyyal_goal_budget_left_ratio",
            "gauge",
            "voter",
            "Part of the allowed misses that is not used; below 0 the goal is not met.",
            "analytics.goal_budget_left",
            ("tenant", "goal"),
        ),
        Metric(
            "thaiyyal_goal_burn_rate",
            "gauge",
            "voter",
            "Misses in the window, as a multiple of those that are allowed.",
            "analytics.goal_burn_rate",
            ("tenant", "goal", "window"),
        ),
    ),
)
