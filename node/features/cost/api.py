"""Collects the /v1/cost routes that the sub-packages define."""

from __future__ import annotations

from typing import Final

from node.features.cost.budgets.api import delete_budget, get_budget, list_budgets, put_budget  # noqa: F401
from node.features.cost.prices.api import get_prices, set_prices  # noqa: F401
from node.features.cost.report.api import export_cost, get_cost  # noqa: F401
from node.features.cost.sizes.api import get_node_sizes, get_step_sizes  # noqa: F401

TAG: Final = "cost"
TAG_ABOUT: Final = "The cost of steps and nodes: prices, reports, budgets and right-sizing."
