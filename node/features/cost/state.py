"""What is replicated: the folders below have it."""

from node.features.cost.prices.state import PRICES, SetPrices  # noqa: F401
