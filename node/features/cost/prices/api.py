"""Routes for /v1/cost/prices."""

from __future__ import annotations

from typing import Final

from node.api.openapi.schema import (
    COUNT,
    CREATE_PROBLEMS,
    TAGS,
    TEXT,
    TEXT_OR_NULL,
    TIME_OR_NULL,
    Json,
    object_of,
)
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.feature_levels import COST_LEVEL
from node.features.cost.prices.parser import PricesBody, parse_prices, prices_object
from node.features.cost.prices.queries import GetPrices, PricesView, SetPricesMutation

__all__ = ["get_prices", "set_prices"]


@Route("GET /v1/cost/prices", "getPrices", Permission.CLUSTER, {200: "PriceList"}, problems=(400, 409, 503))
async def get_prices(call: Call) -> AnyReply:
    """Get the prices of node hours and meter units."""
    call.query()
    call.check_level(COST_LEVEL, "prices")
    return _reply(await call.call_leader(GetPrices()))


async def _before(call: Call) -> object:
    price_list = (await call.call_leader(GetPrices())).kept
    return prices_object(price_list.prices) if price_list.revision else None


@Route(
    "PUT /v1/cost/prices",
    "setPrices",
    Permission.CLUSTER_ADMIN,
    {200: "PriceList"},
    body=PricesBody,
    problems=CREATE_PROBLEMS,
    before=_before,
)
async def set_prices(call: Call) -> AnyReply:
    """Replace the price list. Costs are computed on request, so the new prices also apply to the past."""
    call.query()
    prices = parse_prices(await call.read(PricesBody))
    call.check_level(COST_LEVEL, "prices")
    return _reply(await call.call_leader(SetPricesMutation(prices)))


def _reply(view: PricesView) -> Reply:
    price_list = view.kept
    about = {
        "revision": price_list.revision,
        "changed_at": time_text(price_list.changed_at) if price_list.revision else None,
        "changed_by": price_list.changed_by or None,
        "unpriced_nodes": view.unpriced,
        "unoffered_parts": view.unoffered,
    }
    return Reply(as_json(prices_object(price_list.prices) | about))


_FROM: Final[Json] = {**TEXT_OR_NULL, "format": "date", "description": "Null: from the beginning."}
SCHEMAS: Final[dict[str, Json]] = {
    "PriceList": object_of(
        {
            "currency": {**TEXT_OR_NULL, "description": "Null: no list was ever set."},
            "nodes": {
                "type": "array",
                "items": object_of({"labels": TAGS, "per_hour": TEXT, "parts": TAGS, "valid_from": _FROM}),
            },
            "meters": {
                "type": "array",
                "items": object_of({"name": TEXT, "price": TEXT, "per": COUNT, "valid_from": _FROM}),
            },
            "revision": COUNT,
            "changed_at": TIME_OR_NULL,
            "changed_by": TEXT_OR_NULL,
            "unpriced_nodes": {
                "type": "array",
                "items": TEXT,
                "description": "Members that are up, and that no row fits today.",
            },
            "unoffered_parts": {
                "type": "array",
                "items": TEXT,
                "description": "Of the price of a member that has no such thing: its share is idle.",
            },
        }
    )
}
