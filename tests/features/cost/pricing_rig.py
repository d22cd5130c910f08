"""Builds price lists, usage rows and node uptime rows for the cost tests."""

import json

import msgspec

from node.coordinator.state.cost.usage import UsageRow
from node.features.cost.prices.parser import PricesBody, parse_prices
from node.features.cost.pricing import merge_bills, price_usage

DAY = 20_800  # 2026-12-13
HOUR = 3600.0


def prices(*nodes, meters=(), currency="EUR"):
    return parse_prices(msgspec.convert({"currency": currency, "nodes": nodes, "meters": meters}, PricesBody))


def up(hours=1, *, day=DAY, labels=None, **has):
    """Return the uptime row of one node, by default with 4 slots, 4 CPUs and 8 GiB."""
    has = {"nodes": 1, "slots": 4, "cpu": 4, "memory": 8, **has}
    return {(day, json.dumps(labels or {})): {name: amount * hours * HOUR for name, amount in has.items()}}


def used(workflow, *, day=DAY, tenant="shop", kind="", lost=None, meters=None, **hours):
    def seconds(of):
        return {kind: {name: amount * HOUR for name, amount in of.items()}} if of else {}

    return {
        (day, tenant, workflow): UsageRow(occupied=seconds(hours), lost=seconds(lost), meters=meters or {})
    }


def bill_of(price_list, usage, nodes, days=range(DAY - 30, DAY + 30)):
    return merge_bills(price_usage(price_list, usage, nodes, days))
