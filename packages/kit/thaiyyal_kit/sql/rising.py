"""Polls a table for new rows, using a column whose values increase.

Values can be committed in a different order than they were allocated. Each poll therefore notes the highest visible
value, waits until no transaction can still commit a lower one, and only then reads up to it.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

from thaiyyal import Event, Progress, StepFailed
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.sql.reading import Order, first_rows
from thaiyyal_kit.sql.sessions import Pool, Row
from thaiyyal_kit.sql.statements import read
from thaiyyal_kit.values import packed, unpacked

page_rows_max: Final = 1000
behind_max: Final = 100_000  # The backlog is counted only up to this number.


@dataclass(frozen=True)
class Rising:
    """Describes a table and how to poll it safely.

    Attributes:
        key: The increasing column, followed by the columns that break ties.
        columns: The names of all columns.
        is_integer: Whether the increasing column has an integer type.
        check_primary: Raises StepFailed if the server is no longer the primary.
        present: The condition for rows that `latest` skips.
        closed: The condition for values that no future transaction can allocate.
        waits: Takes the last value that was read (or None) and a higher one. Yields delays in seconds until all
            rows between the two have been committed or rolled back.
    """

    table: str
    key: list[str]
    columns: list[str]
    is_time: bool = False
    present: str = "1 = 1"
    closed: str = "1 = 1"
    waits: Callable[[Any, Any], AsyncIterator[float]] | None = None
    is_integer: bool = True
    check_primary: Callable[[], Awaitable[None]] | None = None


def no_column(table: str, column: str, columns: list[str]) -> StepFailed:
    text = f"{table} has no column {column}; it has {', '.join(columns)}"
    if not columns:
        text = f"there is no table {table} that this user can see; names are case-sensitive"
    return StepFailed(text, code="not_found", retryable=False)


class Follower:
    """Yields the new rows of a table, and tracks the trigger's position."""

    def __init__(
        self,
        pool: Pool,
        rising: Rising,
        columns: list[str] | None,
        where: str | None,
        text_columns: list[str] | None,
    ) -> None:
        self._pool, self._rising = pool, rising
        self._order = Order(pool.dialect, rising.key)
        self._table, self._column = pool.dialect.table(rising.table), pool.dialect.named(rising.key[0])
        self._text_columns = text_columns or []
        for name in self._text_columns:
            if name not in rising.columns:
                raise no_column(rising.table, name, rising.columns)
            if name == rising.key[0] and rising.is_integer:
                raise invalid(f"{name} is the trigger's integer position: remove it from text_columns")
        names = [*dict.fromkeys(rising.key + columns)] if columns else rising.columns
        self._columns = self._select_list(names) if columns or text_columns else "*"
        self._wanted = f"(\n{where}\n)" if where else "1 = 1"
        condition, *others = read(self._wanted, pool.dialect)
        if others or condition.names:
            raise invalid("where is one condition without parameters, such as status = 'paid'")
        self._key: list[Any] = []
        self._including = False
        self._highest: float | None = None  # The table's highest value at the last poll without new rows.

    async def events(
        self, position: str | None, begin: str, every_s: float
    ) -> AsyncIterator[Event | Progress]:
        if not 0.01 <= every_s <= 86400:
            raise invalid(f"every_s is {every_s}: give seconds from 0.01 to 86400")
        if position is None:
            await self._begin(begin)
        else:
            self._go_on(position)
        yield Progress(position=None if position else self._position(), behind=await self._behind())
        while True:
            if self._rising.check_primary is not None:
                await self._rising.check_primary()
            top = await self._last([self._rising.key[0]], self._rising.closed)
            if top:
                self._highest = None
                if self._rising.waits is not None:
                    low = self._key[0] if self._key and not self._including else None
                    async for wait_s in self._rising.waits(low, top[0]):
                        if wait_s >= 0.2:
                            yield Progress(behind=await self._behind())
                        await asyncio.sleep(wait_s)
                async for event in self._up_to(top[0]):
                    yield event
            elif await self._has_restarted():
                yield Progress(
                    warning=f"New rows of {self._rising.table} are below the trigger's position, as after a restart "
                    "of its numbering, and start nothing. To read them, run `thaiyyal-node schedules seek`."
                )
            await asyncio.sleep(every_s)

    async def _has_restarted(self) -> bool:
        """Return whether the table's highest value has risen, but not beyond the position.

        Starting over automatically could repeat every execution, because the rows may come from a restored backup.
        """
        if not self._rising.is_integer or not self._key or self._including:
            return False
        [row] = await self._pool.ask(f"select max({self._column}) as n from {self._table}")
        before, self._highest = self._highest, -math.inf if row["n"] is None else row["n"]
        return before is not None and bool(before < self._highest < self._key[0])

    async def _up_to(self, top: Any) -> AsyncIterator[Event | Progress]:
        has_more = True
        while has_more:
            rest, values = self._rest(f"{self._column} <= %(top)s and {self._wanted}")
            sql = f"select {self._columns} {rest} order by {self._order.sql(self._table + '.')}"
            values["top"] = self._pool.dialect.as_key(top)
            answer = await first_rows(self._pool, sql, values, page_rows_max)
            has_more = answer.following is not None
            behind = max(len(answer.rows), await self._behind() if has_more else 0)
            for count, row in enumerate(answer.rows, 1):
                self._key, self._including = self._order.of(row), False
                yield Event(row, position=self._position(), behind=behind - count)
        if self._key != [top] or self._including:  # Advance past the rows that `where` excluded.
            self._key, self._including = [top], False
            yield Progress(position=self._position(), behind=0)

    def _select_list(self, names: list[str]) -> str:
        """Return the columns to select. ORDER BY must qualify its columns, or it would sort by their text."""
        dialect, selected = self._pool.dialect, []
        for name in names:
            column = f"{self._table}.{dialect.named(name)}"
            as_text = f"cast({column} as {dialect.text_type}) as {dialect.named(name)}"
            selected.append(as_text if name in self._text_columns else column)
        return ", ".join(selected)

    def _rest(self, condition: str) -> tuple[str, Row]:
        beyond, values = self._order.beyond(self._key, including=self._including)
        return f"from {self._table} where {self._column} is not null and {beyond} and {condition}", values

    async def _last(self, columns: list[str], condition: str) -> list[Any]:
        rest, values = self._rest(condition)
        up, down = Order(self._pool.dialect, columns), Order(self._pool.dialect, columns, columns)
        sql = f"select {self._select_list(columns)} {rest} order by {down.sql(self._table + '.')} limit 1"
        rows = await self._pool.ask(sql, **values)
        return up.of(rows[0]) if rows else []

    async def _behind(self) -> int:
        rest, values = self._rest(self._wanted)
        sql = f"select count(*) as n from (select 1 {rest} limit {behind_max}) as rest"
        return int((await self._pool.ask(sql, **values))[0]["n"])

    async def _begin(self, begin: str) -> None:
        if begin == "latest":
            self._key = await self._last(self._rising.key, self._rising.present)
        elif begin != "earliest":
            try:
                first = datetime.fromisoformat(begin) if self._rising.is_time else int(begin)
            except ValueError:
                example = "2026-01-31T08:00:00Z" if self._rising.is_time else "1000"
                text = f"cannot begin at {begin!r}: use earliest, latest, or a first value such as {example}"
                raise invalid(text) from None
            self._key, self._including = [first], True

    def _position(self) -> str:
        columns = self._rising.key[: len(self._key)]
        return packed([self._rising.table, columns, ">=" if self._including else ">", self._key])

    def _go_on(self, position: str) -> None:
        table, columns, sign, self._key = unpacked(position)
        self._including = sign == ">="
        if self._position() != position:
            raise invalid(
                f"the stored position is for {table} by {', '.join(columns)}: set a new start position"
            )
