"""Runs queries with keyset pagination, so that inserting or deleting earlier rows does not shift a page."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, TypedDict

from thaiyyal_kit.bounds import check_limit, invalid, rows_max, too_large
from thaiyyal_kit.sql.sessions import Answer, Call, Pool, Row
from thaiyyal_kit.sql.statements import Dialect, read
from thaiyyal_kit.values import packed, unpacked


class Rows(TypedDict):
    """The answer to a query.

    Attributes:
        rows: The rows, each as an object.
        columns: The column names, even if there are no rows.
        count: The number of rows on this page.
        next: The `after` value for the next page, or null on the last page.
    """

    rows: list[dict[str, Any]]
    columns: list[str]
    count: int
    next: str | None


@dataclass(frozen=True)
class Order:
    """A sort order whose columns identify each row uniquely."""

    dialect: Dialect
    columns: Sequence[str]
    falling: Sequence[str] = ()

    def sql(self, prefix: str = "") -> str:
        return ", ".join(
            prefix + self.dialect.named(name) + " desc" * (name in self.falling) for name in self.columns
        )

    def of(self, row: Row) -> list[Any]:
        for name in self.columns:
            if name not in row:
                raise invalid(f"the rows have no column {name} to order by; they have {', '.join(row)}")
        return [row[name] for name in self.columns]

    def beyond(self, key: Sequence[Any], *, including: bool) -> tuple[str, Row]:
        """Return an index-friendly condition, with its parameters, for the rows after `key`.

        `key` holds the values of the leading sort columns.
        """
        condition = ""
        for at in reversed(range(len(key))):
            name, value = self.dialect.named(self.columns[at]), f"%(key:{at})s"
            sign = "<" if self.columns[at] in self.falling else ">"
            if condition:
                condition = f"{name} {sign}= {value} and ({name} {sign} {value} or {condition})"
            else:
                condition = f"{name} {sign}{'=' * including} {value}"
        return condition or "1 = 1", {f"key:{at}": self.dialect.as_key(each) for at, each in enumerate(key)}


async def query(
    pool: Pool,
    sql: str,
    parameters: Row | None,
    order_by: list[str] | None,
    limit: int | None,
    after: str | None,
) -> Rows:
    statement, *others = read(sql, pool.dialect)
    if others or not pool.dialect.only_reads(statement):
        raise invalid(f"a query is one statement that only reads: for others use {pool.dialect.name}.execute")
    values = parameters or {}
    statement.check(values)
    check_limit(limit)
    if order_by:
        source = f"(\n{statement.filled('%({})s'.format)}\n) as page"
        page = await _page(pool, source, values, _order(pool.dialect, order_by), limit or rows_max, after)
        if page["next"] and not (limit or after):
            raise too_large("the result", "read it in pages, with limit and after")
        return page
    if limit or after:
        raise invalid(
            'pagination needs columns that identify each row, as in "order_by": ["id"]; or write LIMIT in sql'
        )
    answer = Answer()
    await pool.read(Call(statement, values, answer))
    if answer.following is not None:
        raise too_large("the result", 'read it in pages, with "order_by": ["id"], limit and after')
    return _rows(answer, None)


async def first_rows(pool: Pool, sql: str, values: Row, limit: int) -> Answer:
    """Return up to `limit` rows. Raises StepFailed if even the first row is too large."""
    call = pool.call(f"{sql} limit {limit + 1:d}", **values)
    answer = call.answer = Answer(limit)
    await pool.read(call)
    if answer.following is not None and not answer.rows:
        raise too_large("a page of a single row", "leave out its large columns")
    return answer


def _order(dialect: Dialect, order_by: list[str]) -> Order:
    columns = [re.sub(r"(?i) +(asc|desc)$", "", each) for each in order_by]
    pairs = zip(columns, order_by, strict=True)
    return Order(dialect, columns, [name for name, each in pairs if each.lower().endswith(" desc")])


async def _page(pool: Pool, source: str, values: Row, order: Order, limit: int, after: str | None) -> Rows:
    beyond, key = order.beyond(_key(after, order) if after else [], including=True)
    sql = f"select * from {source} where {beyond} order by {order.sql()}"
    answer = await first_rows(pool, sql, values | key, limit)
    last = order.of(answer.rows[-1]) if answer.rows else None
    following = None if answer.following is None else order.of(answer.following)
    names = ", ".join(order.columns)
    if following and (odd := answer.unordered.intersection(order.columns)):
        raise invalid(
            f"{min(odd)} does not compare as it is sorted, so pages would lose rows: cast it in sql"
        )
    if following and (
        following == last
        or packed(following) == after
        or await _is_shared(pool, source, values, order, following)
    ):
        raise invalid(f"two rows have the same {names}: add a column to order_by that distinguishes them")
    nulls = " or ".join(f"{pool.dialect.named(name)} is null" for name in order.columns)
    if following and not after and await pool.ask(f"select 1 from {source} where {nulls} limit 1", **values):
        raise invalid(f"a row has null in {names}, and would be on no page: order by columns without null")
    return _rows(answer, packed(following) if following else None)


async def _is_shared(pool: Pool, source: str, values: Row, order: Order, key: list[Any]) -> bool:
    """Return whether several rows have this key. The database decides, because many collations ignore case."""
    if not any(isinstance(each, str) for each in key):
        return False
    same = " and ".join(f"{pool.dialect.named(name)} = %(key:{at})s" for at, name in enumerate(order.columns))
    _, given = order.beyond(key, including=True)
    return len(await pool.ask(f"select 1 from {source} where {same} limit 2", **values | given)) > 1


def _key(after: str, order: Order) -> list[Any]:
    try:
        key = unpacked(after)
    except ValueError, RecursionError:
        key = None
    if not isinstance(key, list) or len(key) != len(order.columns) or None in key:
        raise invalid("after is not the `next` of a page with this order_by")
    return key


def _rows(answer: Answer, following: str | None) -> Rows:
    return {"rows": answer.rows, "columns": answer.columns, "count": len(answer.rows), "next": following}
