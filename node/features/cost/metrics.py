"""Re-exports the metrics that the sub-packages define."""

from node.features.cost.budgets.metrics import BUDGET_METRICS  # noqa: F401
