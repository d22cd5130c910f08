"""The command that sets the price list (node/features/cost/prices/price_list.py)."""

from __future__ import annotations

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command
from node.features.cost.prices.price_list import PRICE_LIST_KEY, PRICES, PriceList, Prices, price_list_of

__all__ = ["PRICES", "SetPrices"]


class SetPrices(Command, frozen=True, tag=381):
    """Replaces the price list. Repeating the command changes nothing."""

    is_shared = True
    prices: Prices
    by: str

    def apply(self, context: ApplyContext) -> PriceList:
        known = price_list_of(context.state)
        if known.prices == self.prices:
            return known
        updated = PRICES.of(context.state)[PRICE_LIST_KEY] = PriceList(
            self.prices, known.revision + 1, context.now, self.by
        )
        return updated

    def audit_description(self) -> AuditDescription:
        return AuditDescription("setPrices", "prices", of_cluster=True)
