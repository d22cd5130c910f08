"""What any node asks the leader: the folders below have it."""

from node.features.cost.budgets.questions import DeleteBudget, GetBudget, ListBudgets, PutBudget  # noqa: F401
from node.features.cost.sizes.questions import GetPools, ListAskedSizes  # noqa: F401
