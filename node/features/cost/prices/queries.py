"""The leader query and mutation for the price list."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from msgspec import Struct

from node.authorization.caller import resolve_actor
from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.state.cost.usage import DAY_S
from node.features.cost.prices import state
from node.features.cost.prices.price_list import PriceList, PriceLookup, Prices, price_list_of
from node.language.policies.resources import amounts_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

__all__ = ["GetPrices", "SetPricesMutation"]


class PricesView(Struct, frozen=True, array_like=True):
    """The stored price list. `unpriced` has the IDs of the members that are up and have no price today."""

    kept: PriceList
    unpriced: list[str]
    unoffered: list[str]  # Price components that a running member does not offer.


class GetPrices(Query[PricesView], frozen=True, tag=1):
    """Gets the price list, which is empty if none was set."""

    method = "engine.prices"
    allowed_callers = "any node"

    async def execute(self, leader: Coordinator) -> PricesView:
        return _view(leader, price_list_of(leader.state))


class SetPricesMutation(Mutation[PricesView], frozen=True, tag=381):
    """Replaces the whole price list with the result of `parse_prices`."""

    allowed_callers = "any node"
    is_remembered = False
    prices: Prices

    async def execute(self, leader: Coordinator, in_doubt: bool) -> PricesView:
        size = len(msgspec.msgpack.encode(self.prices))
        return _view(
            leader, await leader.commands.propose(state.SetPrices(self.prices, resolve_actor()[0]), size=size)
        )


def _view(leader: Coordinator, price_list: PriceList) -> PricesView:
    chooser, today = PriceLookup(price_list.prices), int(leader.cluster_clock.now() // DAY_S)
    unpriced, unoffered = [], set()
    for member in leader.state.membership.members.values():
        if not member.up:
            continue
        if (price := chooser.node(member.labels, today)) is None:
            unpriced.append(member.id)
        elif member.offer is not None:
            unoffered |= price.parts.keys() - amounts_of(member.offer.size).keys()
    return PricesView(price_list, sorted(unpriced), sorted(unoffered))
