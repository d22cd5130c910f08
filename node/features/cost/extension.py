"""Re-exports the extensions that the sub-packages define."""

from node.features.cost.budgets.extension import BudgetAdmission, BudgetWaits, WaitingExecutionIndex  # noqa: F401
