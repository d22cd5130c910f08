"""Re-exports the replicated state definitions of the sub-packages."""

from node.features.cost.budgets.state import (  # noqa: F401
    DeleteBudget,
    PutBudget,
    RecordBudgetNotification,
    RecordBudgetVerdicts,
    ReleaseBlockedExecutions,
)
from node.features.cost.budgets.table import BUDGETS  # noqa: F401
from node.features.cost.prices.state import PRICES, SetPrices  # noqa: F401
