"""The folders below have them."""

from node.features.cost.budgets.metrics import BUDGET_METRICS  # noqa: F401
