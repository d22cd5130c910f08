"""Routes for /v1/cost/prices."""

from __future__ import annotations

import time
from typing import Annotated

from msgspec import Struct

from node.api.call import Call
from node.api.openapi.schema import CREATE_PROBLEMS
from node.api.responses.json_types import render
from node.api.router import Route
from node.authorization.permissions import Permission
from node.errors import ConsentRequired
from node.features.cost.calendar_days import Day
from node.features.cost.prices.parser import PricesBody, parse_prices
from node.features.cost.prices.price_list import Prices
from node.features.cost.prices.queries import GetPrices, PricesView, SetPricesMutation
from node.schema.json_fields import Count, Doc, Flattened, NullIfEmpty, Timestamp, from_fields, schema_name

__all__ = ["get_prices", "set_prices"]


class NodePriceResponse(Struct, frozen=True, kw_only=True):
    """The hourly price of a node with these labels."""

    labels: dict[str, str]
    per_hour: str
    parts: dict[str, str]
    valid_from: Annotated[
        NullIfEmpty[Day],
        Doc("The first day on which the price applies. Null means that there is no start date."),
    ]


class MeterPriceResponse(Struct, frozen=True, kw_only=True):
    """The price of `per` units of a meter."""

    name: str
    price: str
    per: Count
    valid_from: Annotated[
        NullIfEmpty[Day],
        Doc("The first day on which the price applies. Null means that there is no start date."),
    ]


class PricesResponse(Struct, frozen=True):
    """The prices, in the JSON format of `PricesBody`."""

    currency: Annotated[NullIfEmpty[str], Doc("The currency. Null if no price list was ever set.")]
    nodes: list[NodePriceResponse]
    meters: list[MeterPriceResponse]


@schema_name("PriceList")
class PriceListResponse(Struct, frozen=True, kw_only=True):
    """The price list, and the nodes that it does not cover."""

    prices: Flattened[PricesResponse]
    revision: Count
    changed_at: Timestamp | None
    changed_by: NullIfEmpty[str]
    unpriced_nodes: Annotated[list[str], Doc("The running members that match no price row today.")]
    unoffered_parts: Annotated[
        list[str],
        Doc(
            "The parts of a member's price for resources that the member does not offer. Their share counts "
            "as idle cost."
        ),
    ]


@Route("GET /v1/cost/prices", "getPrices", Permission.CLUSTER, problems=(400, 409, 503))
async def get_prices(call: Call) -> PriceListResponse:
    """Get the prices of node hours and meter units."""
    call.query()
    return _response(await call.call_leader(GetPrices()))


async def _before(call: Call) -> object:
    price_list = (await call.call_leader(GetPrices())).kept
    return render(_prices(price_list.prices)) if price_list.revision else None


@Route(
    "PUT /v1/cost/prices",
    "setPrices",
    Permission.CLUSTER_ADMIN,
    body=PricesBody,
    problems=CREATE_PROBLEMS,
    before=_before,
)
async def set_prices(call: Call) -> PriceListResponse:
    """Replace the price list. Costs are computed on request, so the new prices also apply to the past.

    If that changes a past cost, the response is 409 with the code `consent_required`, unless `reprice_past` is set.
    """
    call.query()
    body = await call.read(PricesBody)
    prices = parse_prices(body)
    old = (await call.call_leader(GetPrices())).kept.prices
    if not body.reprice_past and prices.reprices(old, int(time.time() // 86_400)):
        raise ConsentRequired(
            "the new list changes the cost of past usage, also in budgets; to change a price from a certain day, "
            "retain its row and add one with `valid_from`",
            field="reprice_past",
        )
    return _response(await call.call_leader(SetPricesMutation(prices)))


def _prices(prices: Prices) -> PricesResponse:
    nodes = [from_fields(NodePriceResponse, row) for row in prices.nodes]
    meters = [from_fields(MeterPriceResponse, row) for row in prices.meters]
    return PricesResponse(prices.currency, nodes, meters)


def _response(view: PricesView) -> PriceListResponse:
    stored = view.kept
    return PriceListResponse(
        prices=_prices(stored.prices),
        revision=stored.revision,
        changed_at=stored.changed_at if stored.revision else None,
        changed_by=stored.changed_by,
        unpriced_nodes=view.unpriced,
        unoffered_parts=view.unoffered,
    )
