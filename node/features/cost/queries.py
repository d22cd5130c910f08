"""Re-exports the leader queries and mutations that the sub-packages define."""

from node.features.cost.budgets.queries import DeleteBudgetMutation, GetBudget, ListBudgets, PutBudgetMutation  # noqa: F401
from node.features.cost.prices.queries import GetPrices, SetPricesMutation  # noqa: F401
from node.features.cost.report.queries import GetCost, GetCostLines, GetCostPeriod  # noqa: F401
from node.features.cost.sizes.queries import GetNodeClassPools, ListRequestedSizes  # noqa: F401
