"""Budget metrics, with values from `monitor.py`. They have no tenant label. Use `cost budgets` to see tenants."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

__all__ = ["BUDGET_METRICS"]

BUDGET_METRICS: Final = MetricGroup(
    "Budgets",
    (
        Metric(
            "thaiyyal_budgets",
            "gauge",
            "leader",
            "By how they stand: `free`, `warned`, `used_up`; `unpriced` while there is no price list.",
            "cost.budgets",
            ("state",),
        ),
        Metric(
            "thaiyyal_budget_held_executions",
            "gauge",
            "leader",
            "Accepted, and held by a budget before their first step.",
            "cost.budget_held",
        ),
        Metric(
            "thaiyyal_budgets_untold",
            "gauge",
            "leader",
            "Budgets at a threshold whose `notify` cannot be started.",
            "cost.budgets_untold",
        ),
    ),
)
