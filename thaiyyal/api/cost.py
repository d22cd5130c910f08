"""`client.cost`: cost reports, prices, budgets and right-sizing.

    spent = await client.cost.report("tag:team", month="2026-12")
    await client.cost.put_budget("shop", "month", Decimal(1000), warn=0.8, notify="tell-the-team")

Results are the JSON objects of the HTTP API, with money converted to `Decimal`. Pass money as a `Decimal`, an integer
or a string. Floats are rejected. Days are in UTC.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing
from datetime import date
from decimal import Decimal
from types import EllipsisType
from typing import Any, Final, Literal, TypedDict, Unpack, cast
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.consent import consent
from thaiyyal._transport.paging import all_items
from thaiyyal.api.analytics.files import ChunkWriter
from thaiyyal.api.analytics.queries import JsonObject, query_tables

Money = Decimal | int | str
BudgetPeriod = Literal["day", "month"]

_PRICES_PATH: Final = "/v1/cost/prices"
_BUDGETS_PATH: Final = "/v1/cost/budgets"
_PAGE_SIZE: Final = "500"
_PRICE_METADATA_FIELDS: Final = ("revision", "changed_at", "changed_by", "unpriced_nodes", "unoffered_parts")
"""The read-only fields that the node adds to a price list."""


class CostScope(TypedDict, total=False):
    """Selects the days and the lines of a cost report.

    Pass `last` (`7d`), `month` (`2026-12`), or `since` and `until`. The default is the last 30 days. Without `tenant`
    or `workflow`, the report covers everything that the caller may see.
    """

    last: str | None
    month: str | None
    since: date | str | None
    until: date | str | None
    tenant: str | None
    workflow: str | None


class Cost:
    """The methods of `client.cost`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def report(
        self,
        by: str = "workflow",
        *,
        limit: int | None = None,
        digits: int | None = None,
        **scope: Unpack[CostScope],
    ) -> JsonObject:
        """Return a cost report whose `lines` add up to `total`.

        `by` is `workflow`, `tenant`, `day`, `day,workflow`, `tag:NAME`, `step` or `execution`. The report has the
        `limit` most expensive lines, and one line for the rest. Each has the exact `amount`, and that amount `rounded`
        to `digits`.

        Without a price list, `currency` is None and all amounts are 0.
        """
        query = _query(by=by, limit=limit, digits=digits, **scope)
        found = await query_tables(self._connection, "GET", "/v1/cost", query)
        lines = [_with_decimals(line, "amount", "rounded") for line in found["lines"]]
        total = _with_decimals(found["total"], "amount", "rounded", "idle", "lost", "meters")
        return {**found, "lines": lines, "total": total}

    async def export(self, write: ChunkWriter, *, format: str = "focus", **scope: Unpack[CostScope]) -> None:
        """Export the bill as CSV, and pass it to `write` in chunks.

        After an error, the output is incomplete. This fails with `conflict` if there is no price list, or if the days
        are not retained.
        """
        chunks = self._connection.parts("/v1/cost/export", query=_query(format=format, **scope))
        async with aclosing(cast(AsyncGenerator[bytes], chunks)):
            async for chunk in chunks:
                write(chunk)

    # --- prices

    async def prices(self) -> JsonObject:
        """Return the price list, with its `currency` and the prices of `nodes` and `meters`.

        `currency` is None until a list is set. `unpriced_nodes` lists the nodes that no row matches.
        """
        return _parse_prices(await self._connection.call("GET", _PRICES_PATH))

    async def set_prices(self, prices: Mapping[str, Any], *, reprice_past: bool = False) -> JsonObject:
        """Replace the price list. A list that changes the cost of past usage needs `reprice_past`.

        Pass the result of `prices()`, or a minimal list:

            {"currency": "EUR", "nodes": [{"per_hour": "0.12"}], "meters": [{"name": "sms", "price": "0.075"}]}
        """
        body = {
            name: _encode_value(name, each)
            for name, each in prices.items()
            if name not in _PRICE_METADATA_FIELDS
        } | consent(reprice_past=reprice_past)
        return _parse_prices(await self._connection.call("PUT", _PRICES_PATH, body=body))

    # --- budgets

    async def budgets(
        self, tenant: str | None = None, *, all_tenants: bool = False
    ) -> tuple[JsonObject, ...]:
        """List the budgets of the caller's tenant, each with `spent`, `state` and `forecast`.

        Listing the budgets of other tenants requires a role for all tenants.
        """
        query = _query(tenant=tenant, all_tenants="1" if all_tenants else None, limit=_PAGE_SIZE)
        return tuple(map(_parse_budget, await all_items(self._connection, _BUDGETS_PATH, query)))

    async def budget(self, tenant: str, period: BudgetPeriod, *, workflow: str | None = None) -> JsonObject:
        """Return the budget of a tenant or of one `workflow`, or fail with `not_found`."""
        return _parse_budget(await self._connection.call("GET", _budget_path(tenant, period, workflow)))

    async def put_budget(
        self,
        tenant: str,
        period: BudgetPeriod,
        amount: Money | EllipsisType = ...,
        *,
        workflow: str | None = None,
        then: Literal["hold", "refuse", "nothing"] | EllipsisType = ...,
        warn: float | EllipsisType | None = ...,
        notify: str | EllipsisType | None = ...,
        except_priority: int | EllipsisType | None = ...,
    ) -> JsonObject:
        """Create or update a budget.

        A new budget needs an `amount`. Omitted settings are unchanged, and None removes a setting.

        `then` says what happens to new executions once the budget is spent, and defaults to `hold`. Priorities of
        `except_priority` and above are exempt. The workflow `notify` is started when the budget is spent, and at the
        fraction `warn` (such as 0.8) of the amount.
        """
        terms = {"then": then, "warn": warn, "notify": notify, "except_priority": except_priority}
        given = {"amount": _encode_value("amount", amount), **terms}
        body = {name: value for name, value in given.items() if value is not ...}
        return _parse_budget(
            await self._connection.call("PUT", _budget_path(tenant, period, workflow), body=body)
        )

    async def delete_budget(self, tenant: str, period: BudgetPeriod, *, workflow: str | None = None) -> None:
        """Delete a budget and release the executions that it holds back, or fail with `not_found`."""
        await self._connection.call("DELETE", _budget_path(tenant, period, workflow))

    # --- sizes

    async def sizes(self, workflow: str | None = None) -> JsonObject:
        """Return right-sizing advice for `steps`.

        Each entry has the requested resources (`asks`), the usage of the last 14 days, a `verdict`, and the reason
        (`why`).
        """
        return await query_tables(self._connection, "GET", "/v1/cost/sizes", _query(workflow=workflow))

    async def node_sizes(self) -> JsonObject:
        """Return right-sizing advice for nodes. This requires a role for all tenants.

        For each node class, `kinds` has the utilization (`busy`) and the number of nodes that would be enough
        (`would_do`).
        """
        return await query_tables(self._connection, "GET", "/v1/cost/sizes/nodes", {})


def as_json(answer: Any) -> Any:
    """Convert a result back to plain JSON for `json.dumps`, with money as full-precision strings."""
    if isinstance(answer, Mapping):
        return {name: as_json(each) for name, each in answer.items()}
    if isinstance(answer, list | tuple):
        return [as_json(each) for each in answer]
    return f"{answer:f}" if isinstance(answer, Decimal) else answer


def _encode_value(name: str, value: Any) -> Any:
    """Convert numbers and dates to strings, except for the count `per`. The node validates the values."""
    if isinstance(value, Mapping):
        return {key: _encode_value(key, each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_encode_value(name, each) for each in value]
    if isinstance(value, Decimal):  # 1E+999999999 would be a gigabyte of zeros
        return f"{value:f}" if abs(value.adjusted()) < 40 else str(value)
    return str(value) if isinstance(value, date) or (type(value) is int and name != "per") else value


def _with_decimals(found: JsonObject, *names: str) -> JsonObject:
    return {**found, **{name: Decimal(found[name]) for name in names if found[name] is not None}}


def _parse_prices(found: JsonObject) -> JsonObject:
    nodes = [
        {**_with_decimals(row, "per_hour"), "parts": _with_decimals(row["parts"], *row["parts"])}
        for row in found["nodes"]
    ]
    return {**found, "nodes": nodes, "meters": [_with_decimals(row, "price") for row in found["meters"]]}


def _parse_budget(found: JsonObject) -> JsonObject:
    forecast = found["forecast"] and _with_decimals(found["forecast"], "per_day", "at_end")
    return {**_with_decimals(found, "amount", "spent"), "forecast": forecast}


def _budget_path(tenant: str, period: str, workflow: str | None) -> str:
    """Return the path of a budget.

    An empty `workflow` is sent for the node to reject, because it must not select the whole tenant's budget.
    """
    parts = (tenant, period) if workflow is None else (tenant, period, workflow)
    return f"{_BUDGETS_PATH}/{quote(':'.join(parts), safe=':')}"


def _query(**given: object) -> dict[str, str]:
    return {name: str(value) for name, value in given.items() if value is not None}
