"""The interface of a database session, with its requests, results, errors and pool."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any, Protocol

from thaiyyal import StepFailed
from thaiyyal_kit.bounds import Room
from thaiyyal_kit.pools import Kept, Sessions
from thaiyyal_kit.sockets import Unanswered
from thaiyyal_kit.sql.columns import find_unsupported
from thaiyyal_kit.sql.statements import Dialect, Statement, read

Row = dict[str, Any]


class Refused(StepFailed):
    """The database returned an error. The session is still usable."""

    def __init__(self, message: str, code: str) -> None:
        super().__init__(message, code=code, retryable=code in ("conflict", "database_busy"))


class Lost(Unanswered):
    """The session has ended, and its open transaction with it."""

    def __init__(self, reason: object) -> None:
        said = " ".join(str(reason).split())
        super().__init__(f"the connection to the database was lost: {said}")


class Full(Exception):
    """A statement returned more rows than the result can hold."""


class Answer:
    """Collects the results of statements. `following` is the first row that did not fit."""

    def __init__(self, limit: int | None = None) -> None:
        self.columns: list[str] = []
        self.unordered: set[str] = set()  # Columns whose comparison order differs from their sort order.
        self.rows: list[Row] = []
        self.following: Row | None = None
        self.changed = 0
        self.calls = 0  # The number of successful calls.
        self.last_id: int | None = None
        self._room = Room(limit)

    def name_columns(self, names: Iterable[str]) -> None:
        """Set the column names. A duplicate gets a suffix, as in `name_2`."""
        given = list(names)
        found: dict[str, None] = {}
        for name in given:
            free, count = name, 1
            while free in found or (count > 1 and free in given):
                count += 1
                free = f"{name}_{count}"
            found[free] = None
        self.columns = list(found)

    def add(self, values: Iterable[Any], dialect: Dialect) -> None:
        if self.following is not None:
            raise Full
        row = dict(zip(self.columns, values, strict=True))
        if unsupported := find_unsupported([*row.values()]):
            column = next(name for name, value in row.items() if find_unsupported([value]))
            raise unsupported.error(column, dialect)
        if self._room.takes(row):
            self.rows.append(row)
        else:
            self.following = row


@dataclass(slots=True)
class Call:
    statement: Statement
    values: Mapping[str, Any]
    answer: Answer
    may_take_json: bool = True  # False saves the round trip that asks the server for the parameter types.


class Session(Kept, Protocol):
    is_spent: bool  # True if the session must not be reused.

    async def run(self, calls: Sequence[Call]) -> None:
        """Run the calls in order, and stop at the first failure. Raises Refused, Lost or Full."""

    async def roll_back(self) -> None:
        """End the transaction, if one is open, and undo the changes to the session."""


class Pool(Sessions[Session]):
    def __init__(self, dialect: Dialect, connect: Callable[[], Awaitable[Session]], size: int) -> None:
        super().__init__(connect, size)
        self.dialect = dialect

    def call(self, sql: str, /, **values: Any) -> Call:
        return Call(read(sql, self.dialect, whole=True)[0], values, Answer())

    async def ask(self, sql: str, /, **values: Any) -> list[Row]:
        """Run an internal query that has a small result, and return its rows."""
        call = self.call(sql, **values)
        await self.read(call)
        return call.answer.rows

    async def read(self, call: Call) -> None:
        """Run the call in a read-only transaction."""
        with suppress(Full):
            async with self.session() as session:
                session.is_spent = call.statement.may_last
                end = ("rollback", *(self.dialect.tidy if session.is_spent else ()))
                await session.run([*map(self.call, self.dialect.begin_reading), call, *map(self.call, end)])

    @asynccontextmanager
    async def session(self) -> AsyncIterator[Session]:
        """Lend a session, and end its transaction after an error. Raises ConnectionFailed."""
        session, is_clean = await self.take(), False
        try:
            yield session
            is_clean = True
        except Refused as error:
            if error.code == "read_only":
                # The server may have been demoted. Disconnecting without a rollback also makes a connection pooler
                # close its session with that server.
                await self.drop_idle()
                raise
            with suppress(Refused, Lost):
                await session.roll_back()
                is_clean = True
            raise
        except Lost:
            await self.drop_idle()
            raise
        finally:
            await self.give_back(session, is_clean=is_clean and not session.is_spent)
