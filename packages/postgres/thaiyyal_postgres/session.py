"""A PostgreSQL session on psycopg's low-level libpq wrapper.

psycopg's cursors support pipelining or chunked rows, but not both. This session uses both, so it sends a query together
with its read-only transaction, and never buffers a large result.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Any, Final

import psycopg
from psycopg.adapt import Transformer
from psycopg.pq import ExecStatus, TransactionStatus
from psycopg.pq.abc import PGresult

from thaiyyal import StepFailed
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.sql.sessions import Answer, Call, Lost, Refused
from thaiyyal_kit.sql.statements import Dialect, Statement
from thaiyyal_postgres.errors import TypeMismatch, error_of
from thaiyyal_postgres.values import JSON_TYPES, type_of, written

batch_calls_max: Final = 500
chunk_rows_max: Final = 32
cancel_timeout_s: Final = 2.0

_CHANGES: Final = (b"INSERT", b"UPDATE", b"DELETE", b"MERGE")
_FIRST_USER_OID: Final = 16384
_BASE_TYPE: Final = """
with recursive chain(type) as (
    select {:d}::oid union all select typbasetype from pg_type, chain where oid = type and typtype = 'd')
select type from chain
"""


class Session:
    def __init__(self, connection: psycopg.AsyncConnection[Any], dialect: Dialect) -> None:
        self.is_spent = False
        self._connection = connection
        self._dialect = dialect
        self._base_types: dict[int, int] = {}
        self._wire = connection.pgconn
        self._values = Transformer(connection)
        self._is_running = False
        self._wire.enter_pipeline_mode()

    async def run(self, calls: Sequence[Call]) -> None:
        try:
            as_json: dict[int, dict[str, int]] = {}
            for call in calls:
                if call.may_take_json and call.statement.names and id(call.statement) not in as_json:
                    as_json[id(call.statement)] = await self._json_parameters(call)
            for at in range(0, len(calls), batch_calls_max):
                await self._exchange(calls[at : at + batch_calls_max], as_json)
        except psycopg.OperationalError as error:
            raise Lost(error) from error

    async def roll_back(self) -> None:
        await self.run([*map(_call, ("rollback",) * self._is_in_transaction() + self._dialect.tidy)])

    def is_alive(self) -> bool:
        try:
            self._wire.consume_input()  # Reads any final message from the server.
            self._wire.consume_input()  # Detects the end of the stream after that message.
        except psycopg.OperationalError:
            return False
        return True

    async def close(self) -> None:
        try:
            if self._is_running:
                with suppress(psycopg.Error):
                    await self._connection.cancel_safe(timeout=cancel_timeout_s)
        finally:
            await self._connection.close()

    def _is_in_transaction(self) -> bool:
        return self._wire.transaction_status != TransactionStatus.IDLE

    async def _json_parameters(self, call: Call) -> dict[str, int]:
        """Return the parameters that the statement expects as JSON, with their types. Only the server knows them."""
        names = list(dict.fromkeys(call.statement.names))
        typed = [name for name in names if type_of(call.values[name])]
        savepoint = ["savepoint thaiyyal_types"] if typed and self._is_in_transaction() else []
        release = [f"release {each}" for each in savepoint]
        try:
            types = await self._describe(call, savepoint, release)
        except TypeMismatch as error:
            if not typed:
                raise
            # PostgreSQL converts no number or boolean to JSON, so these are sent without a type where JSON is expected.
            try:
                types = await self._describe(
                    call, [f"rollback to {each}" for each in savepoint], release, typed
                )
            except Refused:
                raise error from None
        base_types = [await self._base_type(each) for each in types]
        return {name: each for name, each in zip(names, base_types, strict=False) if each in JSON_TYPES}

    async def _describe(
        self, call: Call, before: list[str], after: list[str], untyped: Collection[str] = ()
    ) -> list[int]:
        """Return the parameter types of a statement without running it."""
        sql, _, types = _numbered(call, untyped)
        for each in before:
            self._wire.send_query_params(each.encode(), None)
        self._wire.send_prepare(b"", sql, types)
        self._wire.send_describe_prepared(b"")
        for each in after:
            self._wire.send_query_params(each.encode(), None)
        steps = [Call(call.statement, call.values, Answer()) for _ in range(2)]
        described = (await self._answers([*map(_call, before), *steps, *map(_call, after)]))[len(before) + 1]
        return [described.param_type(at) for at in range(described.nparams)]

    async def _base_type(self, oid: int) -> int:
        """Return the type that a domain is based on, or the type itself."""
        if oid >= _FIRST_USER_OID and oid not in self._base_types:
            chain = _call(_BASE_TYPE.format(oid))
            await self._exchange([chain], {})
            self._base_types[oid] = chain.answer.rows[-1]["type"]
        return self._base_types.get(oid, oid)

    async def _exchange(self, calls: Sequence[Call], as_json: dict[int, dict[str, int]]) -> None:
        sent, refused = [], None
        for call in calls:
            json = as_json.get(id(call.statement), {})
            sql, names, types = _numbered(call, json)
            try:
                values = [written(name, call.values[name], json.get(name)) for name in names]
            except Refused as error:
                refused = error
                break
            self._wire.send_query_params(sql, values, types)
            sent.append(call)
        if sent:
            await self._answers(sent)
        if refused:
            raise refused

    async def _answers(self, calls: Sequence[Call]) -> list[PGresult]:
        """Read the responses to the calls that were sent, and return the last result of each."""
        self._is_running = True
        self._wire.pipeline_sync()
        failure, results = None, []
        for call in calls:
            # This fails for a statement that is only described, or is skipped after an error.
            with suppress(psycopg.OperationalError):
                self._wire.set_chunked_rows_mode(chunk_rows_max)
            last = None
            while result := await self._result():
                if result.status == ExecStatus.FATAL_ERROR:
                    failure = error_of(result, call)
                elif not failure:
                    self._take(result, call.answer, is_first=last is None)
                last = result
            if last is None:
                raise Lost("no answer")
            results.append(last)
            call.answer.calls += not failure
        result = await self._result()
        if result and result.status == ExecStatus.FATAL_ERROR:  # An implicit commit failed.
            failure = error_of(result, None)
            raise StepFailed(failure.message, code=failure.code, retryable=failure.retryable)
        self._is_running = False
        if failure:
            raise failure
        if result is None:
            raise Lost("no answer")
        return results

    def _take(self, result: PGresult, answer: Answer, *, is_first: bool) -> None:
        if result.status in (ExecStatus.COPY_IN, ExecStatus.COPY_OUT):
            raise invalid("COPY has no STDIN and no STDOUT here: use a query, or INSERT with rows")
        if is_first and result.nfields:
            answer.name_columns((result.fname(at) or b"").decode() for at in range(result.nfields))
        if result.ntuples:
            self._values.set_pgresult(result, set_loaders=is_first)
            for row in self._values.load_rows(0, result.ntuples, tuple):
                answer.add(row, self._dialect)
        if (result.command_status or b"").startswith(_CHANGES):
            answer.changed += result.command_tuples or 0

    async def _result(self) -> PGresult | None:
        while self._wire.is_busy():
            loop, ready, socket = asyncio.get_running_loop(), asyncio.Event(), self._wire.socket
            if has_unsent := self._wire.flush():
                loop.add_writer(socket, ready.set)
            loop.add_reader(socket, ready.set)
            try:
                if self._wire.is_busy():  # A flush can also read input.
                    await ready.wait()
            finally:
                loop.remove_reader(socket)
                if has_unsent:
                    loop.remove_writer(socket)
            self._wire.consume_input()
        return self._wire.get_result()


def _call(sql: str) -> Call:
    return Call(Statement((sql,), (), (), False), {}, Answer())


def _numbered(call: Call, untyped: Collection[str]) -> tuple[bytes, list[str], list[int]]:
    names = list(dict.fromkeys(call.statement.names))
    sql = call.statement.filled(lambda name: f"${names.index(name) + 1}")
    return sql.encode(), names, [0 if name in untyped else type_of(call.values[name]) for name in names]
