"""One session, on psycopg's layer over libpq: its cursors can send statements together or take rows in chunks, but
not both. With both, a query in its read-only transaction is one round trip, and no large result is held."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

import psycopg
from psycopg.adapt import Transformer
from psycopg.pq import DiagnosticField, ExecStatus, TransactionStatus
from psycopg.pq.abc import PGresult

from thaiyyal import StepFailed
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.sql.sessions import Answer, Call, Lost, Refused
from thaiyyal_kit.sql.statements import Statement
from thaiyyal_postgres.values import JSON_TYPES, type_of, written

batch_calls_max: Final = 500
chunk_rows_max: Final = 32
cancel_timeout_s: Final = 2.0

_CHANGES: Final = (b"INSERT", b"UPDATE", b"DELETE", b"MERGE")
_CODES: Final = {  # by SQLSTATE, or by its class
    "22": "value_refused",
    "23": "constraint_violated",
    "25006": "read_only",
    "3F000": "not_found",
    "40001": "conflict",
    "40P01": "conflict",
    "42501": "permission_denied",
    "42P01": "not_found",
    "53": "database_busy",
    "55P03": "database_busy",
    "57014": "database_busy",
}


class Session:
    def __init__(self, connection: psycopg.AsyncConnection[Any]) -> None:
        self.is_spent = False
        self._connection = connection
        self._wire = connection.pgconn
        self._values = Transformer(connection)
        self._is_running = False
        self._wire.enter_pipeline_mode()

    async def run(self, calls: Sequence[Call]) -> None:
        try:
            as_json: dict[int, set[str]] = {}
            for call in calls:
                has_array = any(isinstance(call.values[name], list) for name in call.statement.names)
                if has_array and id(call.statement) not in as_json:
                    as_json[id(call.statement)] = await self._json_parameters(call)
            for at in range(0, len(calls), batch_calls_max):
                await self._exchange(calls[at : at + batch_calls_max], as_json)
        except psycopg.OperationalError as error:
            raise Lost(error) from error

    async def roll_back(self) -> None:
        if self._wire.transaction_status != TransactionStatus.IDLE:
            await self.run([Call(Statement(("rollback",), (), (), False), {}, Answer())])

    def is_alive(self) -> bool:
        try:
            self._wire.consume_input()  # a server's last words
            self._wire.consume_input()  # and the end behind them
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

    async def _json_parameters(self, call: Call) -> set[str]:
        """Only the server knows whether `[]` is meant as an array of SQL or of JSON."""
        sql, names, types = _numbered(call)
        self._wire.send_prepare(b"", sql, types)
        self._wire.send_describe_prepared(b"")
        described = await self._answers([Answer(), Answer()])
        return {name for at, name in enumerate(names) if described.param_type(at) in JSON_TYPES}

    async def _exchange(self, calls: Sequence[Call], as_json: dict[int, set[str]]) -> None:
        answers, refused = [], None
        for call in calls:
            sql, names, types = _numbered(call)
            json = as_json.get(id(call.statement), ())
            try:
                values = [written(call.values[name], is_json=name in json) for name in names]
            except Refused as error:
                refused = error
                break
            self._wire.send_query_params(sql, values, types)
            answers.append(call.answer)
        if answers:
            await self._answers(answers)
        if refused:
            raise refused

    async def _answers(self, answers: Sequence[Answer]) -> PGresult:
        """Reads all that has been asked for, and gives the last result."""
        self._is_running = True
        self._wire.pipeline_sync()
        failure = last = None
        for answer in answers:
            with suppress(psycopg.OperationalError):  # of what is described, or skipped after an error
                self._wire.set_chunked_rows_mode(chunk_rows_max)
            is_first = True
            while result := await self._result():
                if result.status == ExecStatus.FATAL_ERROR:
                    failure = _refusal(result)
                elif not failure:
                    self._take(result, answer, is_first=is_first)
                last, is_first = result, False
            answer.calls += not failure
        result = await self._result()
        if result and result.status == ExecStatus.FATAL_ERROR:  # of a commit that no statement has asked for
            failure = _refusal(result)
            raise StepFailed(failure.message, code=failure.code, retryable=failure.retryable)
        self._is_running = False
        if failure:
            raise failure
        if last is None or result is None:
            raise Lost("no answer")
        return last

    def _take(self, result: PGresult, answer: Answer, *, is_first: bool) -> None:
        if result.status in (ExecStatus.COPY_IN, ExecStatus.COPY_OUT):
            raise invalid("COPY has no STDIN and no STDOUT here: use a query, or INSERT with rows")
        if is_first and result.nfields:
            answer.name_columns((result.fname(at) or b"").decode() for at in range(result.nfields))
        if result.ntuples:
            self._values.set_pgresult(result, set_loaders=is_first)
            for row in self._values.load_rows(0, result.ntuples, tuple):
                answer.add(row)
        if (result.command_status or b"").startswith(_CHANGES):
            answer.changed += result.command_tuples or 0

    async def _result(self) -> PGresult | None:
        while self._wire.is_busy():
            loop, ready, socket = asyncio.get_running_loop(), asyncio.Event(), self._wire.socket
            if has_unsent := self._wire.flush():
                loop.add_writer(socket, ready.set)
            loop.add_reader(socket, ready.set)
            try:
                if self._wire.is_busy():  # a flush reads too
                    await ready.wait()
            finally:
                loop.remove_reader(socket)
                if has_unsent:
                    loop.remove_writer(socket)
            self._wire.consume_input()
        return self._wire.get_result()


def _numbered(call: Call) -> tuple[bytes, list[str], list[int]]:
    names = list(dict.fromkeys(call.statement.names))
    sql = call.statement.filled(lambda name: f"${names.index(name) + 1}")
    return sql.encode(), names, [type_of(call.values[name]) for name in names]


def _refusal(result: PGresult) -> Refused:
    """Raises Lost for an error that ends the session."""

    def field(which: DiagnosticField) -> str:
        return (result.error_field(which) or b"").decode(errors="replace")[:1000].rstrip(".")

    state = field(DiagnosticField.SQLSTATE)
    if field(DiagnosticField.SEVERITY_NONLOCALIZED) in ("FATAL", "PANIC") or not state:
        raise Lost(result.get_error_message())
    parts = (DiagnosticField.MESSAGE_PRIMARY, DiagnosticField.MESSAGE_DETAIL, DiagnosticField.MESSAGE_HINT)
    text = ". ".join(filter(None, map(field, parts)))
    return Refused(f"{text} (SQLSTATE {state})", _CODES.get(state) or _CODES.get(state[:2], "sql_failed"))
