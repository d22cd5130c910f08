"""What any node asks the leader: the folders below have it."""

from node.features.cost.budgets.questions import DeleteBudget, GetBudget, ListBudgets, PutBudget  # noqa: F401
from node.features.cost.prices.questions import GetPrices, SetPrices  # noqa: F401
from node.features.cost.report.questions import GetCost, GetCostLines, GetCostPeriod  # noqa: F401
from node.features.cost.sizes.questions import GetPools, ListAskedSizes  # noqa: F401
