"""What executions cost, and what they may: `client.cost`.

    spent = await client.cost.report("tag:team", month="2026-12")
    await client.cost.put_budget("shop", "month", Decimal(1000), warn=0.8, notify="tell-the-team")

Answers are the objects of the HTTP API, with a `Decimal` wherever that has money as text. Money is given as a Decimal,
a whole number or a text; a float is refused. Days are those of UTC.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Coroutine, Mapping
from contextlib import aclosing
from datetime import date
from decimal import Decimal
from types import EllipsisType
from typing import Any, Final, Literal, TypedDict, Unpack, cast
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal.api.analytics.files import ChunkWriter
from thaiyyal.api.analytics.queries import JsonObject, query_tables

Money = Decimal | int | str
BudgetPeriod = Literal["day", "month"]

_PRICES_PATH: Final = "/v1/cost/prices"
_BUDGETS_PATH: Final = "/v1/cost/budgets"
_PAGE_SIZE: Final = "500"
_PRICE_METADATA_FIELDS: Final = ("revision", "changed_at", "changed_by", "unpriced_nodes", "unoffered_parts")
"""What the node tells beside a price list."""


class CostScope(TypedDict, total=False):
    """Which days: `last` (`7d`), `month` (`2026-12`), or from `since` to `until`; without any the last 30. Whose
    lines: all that the caller may see, or only those of a `tenant` or a `workflow`."""

    last: str | None
    month: str | None
    since: date | str | None
    until: date | str | None
    tenant: str | None
    workflow: str | None


class Cost:
    """See the module's docstring. Every method raises ApiError and Unreachable, as those of the client."""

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
        """`lines` that add up to `total`, by `workflow`, `tenant`, `day`, `day,workflow`, `tag:NAME`, `step` or
        `execution`: the `limit` dearest, and one for the rest. Each has its exact `amount`, and `rounded` to `digits`.

        Without a price list `currency` is None, and all amounts are 0."""
        query = _query(by=by, limit=limit, digits=digits, **scope)
        found = await query_tables(self._connection, "GET", "/v1/cost", query)
        lines = [_with_decimals(line, "amount", "rounded") for line in found["lines"]]
        total = _with_decimals(found["total"], "amount", "rounded", "idle", "lost", "meters")
        return {**found, "lines": lines, "total": total}

    async def export(self, write: ChunkWriter, *, format: str = "focus", **scope: Unpack[CostScope]) -> None:
        """Gives `write` the bill as CSV, piece by piece; after an error it has only a part. `conflict` without a price
        list, and for days that are not kept."""
        chunks = self._connection.parts("/v1/cost/export", query=_query(format=format, **scope))
        async with aclosing(cast(AsyncGenerator[bytes, None], chunks)):
            async for chunk in chunks:
                write(chunk)

    # --- prices

    async def prices(self) -> JsonObject:
        """`currency`, which is None until a list is set; `nodes` and `meters`; `unpriced_nodes`, which no row fits."""
        return _parse_prices(await self._connection.call("GET", _PRICES_PATH))

    async def set_prices(self, prices: Mapping[str, Any]) -> JsonObject:
        """Replaces the list, for the past as well. It takes what `prices` gives, or as little as
        `{"currency": "EUR", "nodes": [{"per_hour": "0.12"}], "meters": [{"name": "sms", "price": "0.075"}]}`."""
        body = {
            name: _encode_value(name, each)
            for name, each in prices.items()
            if name not in _PRICE_METADATA_FIELDS
        }
        return _parse_prices(await self._connection.call("PUT", _PRICES_PATH, body=body))

    # --- budgets

    async def budgets(
        self, tenant: str | None = None, *, all_tenants: bool = False
    ) -> tuple[JsonObject, ...]:
        """Those of the caller's tenant, each with `spent`, `state` and `forecast`. Of others with a role for all."""
        query = _query(tenant=tenant, all_tenants="1" if all_tenants else None, limit=_PAGE_SIZE)
        found: list[JsonObject] = []
        while True:
            page = await self._connection.call("GET", _BUDGETS_PATH, query=query)
            found += map(_parse_budget, page["items"])
            if page["cursor"] is None:
                return tuple(found)
            query["cursor"] = page["cursor"]

    async def budget(self, tenant: str, period: BudgetPeriod, *, workflow: str | None = None) -> JsonObject:
        """That of the whole tenant, or of one `workflow`. `not_found` without one."""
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
        """What is not given stays as it is, and None takes it away; a new budget needs an `amount`.

        `then`: what becomes of new executions when it is used up, but for those of `except_priority` and above; `hold`
        at first. The workflow `notify` is started then, and at the part `warn` (0.8) of the amount."""
        terms = {"then": then, "warn": warn, "notify": notify, "except_priority": except_priority}
        given = {"amount": _encode_value("amount", amount), **terms}
        body = {name: value for name, value in given.items() if value is not ...}
        return _parse_budget(
            await self._connection.call("PUT", _budget_path(tenant, period, workflow), body=body)
        )

    async def delete_budget(self, tenant: str, period: BudgetPeriod, *, workflow: str | None = None) -> None:
        """What it holds goes on. `not_found` without one."""
        await self._connection.call("DELETE", _budget_path(tenant, period, workflow))

    # --- sizes

    async def sizes(self, workflow: str | None = None) -> JsonObject:
        """`steps`: what each `asks` for, what its attempts of 14 days have needed, a `verdict`, and `why`."""
        return await query_tables(self._connection, "GET", "/v1/cost/sizes", _query(workflow=workflow))

    async def node_sizes(self) -> JsonObject:
        """`kinds`: how `busy` the nodes of each class were, and how many `would_do`. It needs a role for all
        tenants."""
        return await query_tables(self._connection, "GET", "/v1/cost/sizes/nodes", {})


class SyncCost:
    """The methods of `Cost`, blocking. `write` is called in the client's thread."""

    def __init__(self, calls: Cost, wait: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        self._calls = calls
        self._wait = wait

    def report(self, by: str = "workflow", **options: Any) -> JsonObject:
        """See Cost.report."""
        return cast(JsonObject, self._wait(self._calls.report(by, **options)))

    def export(self, write: ChunkWriter, **options: Any) -> None:
        """See Cost.export."""
        self._wait(self._calls.export(write, **options))

    def prices(self) -> JsonObject:
        """See Cost.prices."""
        return cast(JsonObject, self._wait(self._calls.prices()))

    def set_prices(self, prices: Mapping[str, Any]) -> JsonObject:
        """See Cost.set_prices."""
        return cast(JsonObject, self._wait(self._calls.set_prices(prices)))

    def budgets(self, tenant: str | None = None, *, all_tenants: bool = False) -> tuple[JsonObject, ...]:
        """See Cost.budgets."""
        return cast(tuple[JsonObject, ...], self._wait(self._calls.budgets(tenant, all_tenants=all_tenants)))

    def budget(self, tenant: str, period: BudgetPeriod, *, workflow: str | None = None) -> JsonObject:
        """See Cost.budget."""
        return cast(JsonObject, self._wait(self._calls.budget(tenant, period, workflow=workflow)))

    def put_budget(
        self, tenant: str, period: BudgetPeriod, amount: Money | EllipsisType = ..., **terms: Any
    ) -> JsonObject:
        """See Cost.put_budget."""
        return cast(JsonObject, self._wait(self._calls.put_budget(tenant, period, amount, **terms)))

    def delete_budget(self, tenant: str, period: BudgetPeriod, *, workflow: str | None = None) -> None:
        """See Cost.delete_budget."""
        self._wait(self._calls.delete_budget(tenant, period, workflow=workflow))

    def sizes(self, workflow: str | None = None) -> JsonObject:
        """See Cost.sizes."""
        return cast(JsonObject, self._wait(self._calls.sizes(workflow)))

    def node_sizes(self) -> JsonObject:
        """See Cost.node_sizes."""
        return cast(JsonObject, self._wait(self._calls.node_sizes()))


def as_json(answer: Any) -> Any:
    """An answer as the node has sent it, for `json.dumps`: money is text again, with all its digits."""
    if isinstance(answer, Mapping):
        return {name: as_json(each) for name, each in answer.items()}
    if isinstance(answer, list | tuple):
        return [as_json(each) for each in answer]
    return f"{answer:f}" if isinstance(answer, Decimal) else answer


def _encode_value(name: str, value: Any) -> Any:
    """Numbers and days as texts, but for `per`, which is a count. What is wrong with a value the node says."""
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
    """An empty `workflow` is refused by the node: it must not stand for the whole tenant."""
    parts = (tenant, period) if workflow is None else (tenant, period, workflow)
    return f"{_BUDGETS_PATH}/{quote(':'.join(parts), safe=':')}"


def _query(**given: object) -> dict[str, str]:
    return {name: str(value) for name, value in given.items() if value is not None}
