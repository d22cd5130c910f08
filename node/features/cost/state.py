"""What is replicated: the folders below have it."""

from node.features.cost.budgets.state import DeleteBudget, JudgeBudgets, LetGoHeld, NoteBudgetStart, PutBudget  # noqa: F401
from node.features.cost.prices.state import PRICES, SetPrices  # noqa: F401
