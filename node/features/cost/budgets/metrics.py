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
            "Budgets by state: `free`, `warned`, `used_up`, or `unpriced` if there is no price list.",
            "cost.budgets",
            ("state",),
        ),
        Metric(
            "thaiyyal_budget_held_executions",
            "gauge",
            "leader",
            "Accepted executions that a budget blocks from starting.",
            "cost.budget_held",
        ),
        Metric(
            "thaiyyal_budgets_untold",
            "gauge",
            "leader",
            "Budgets that reached a threshold but cannot start their `notify` workflow.",
            "cost.budgets_untold",
        ),
    ),
)
