"""A PyMySQL session that runs in its own thread."""

from __future__ import annotations

import asyncio
import re
import select
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import datetime, tzinfo
from typing import Any, Final

import pymysql
from pymysql.constants import FIELD_TYPE, FLAG
from pymysql.cursors import SSCursor

from thaiyyal_kit.sql.columns import read_decimal, read_timestamp
from thaiyyal_kit.sql.json_values import dump_json, load_json
from thaiyyal_kit.sql.sessions import Call, Lost, Refused
from thaiyyal_kit.sql.threads import Thread
from thaiyyal_kit.values import json_text
from thaiyyal_mysql.dialect import MYSQL

cancel_timeout_s: Final = 2.0

_BEHIND_IN: Final = re.compile(r"\bin\s*\Z", re.IGNORECASE)
# A Galera node that has left its cluster rejects every statement with error 1047.
_ENDED: Final = (0, 1047, 1053, 1153, 1927, 4031, *range(2000, 2100))
_WRONG_CONVERSION: Final = 1292
_CODES: Final = {
    "conflict": (1020, 1213),
    "constraint_violated": (1048, 1062, 1364, 1451, 1452, 3819, 4025),
    "database_busy": (1205, 1317, 1969, 3024),
    "not_found": (1049, 1146),
    "permission_denied": (1044, 1142, 1143, 1227, 1370),
    "read_only": (1036, 1290, 1792, 1836, 1874),
    "value_refused": (1264, 1265, 1292, 1365, 1366, 1406, 1690),
}


def readers(zone: tzinfo) -> dict[Any, Any]:
    """Return the converters by column type. Other types are read as strings or bytes."""
    kinds: dict[str, Callable[[Any], Any]] = {
        "TINY SHORT INT24 LONG LONGLONG YEAR": int,
        "FLOAT DOUBLE": float,
        "DECIMAL NEWDECIMAL": read_decimal,
        "DATETIME TIMESTAMP": lambda text: read_timestamp(text, zone),
        "BIT": int.from_bytes,
        "JSON": lambda text: load_json(text, wrap_strings=True),
    }
    return {getattr(FIELD_TYPE, name): reader for names, reader in kinds.items() for name in names.split()}


class Session:
    """A MySQL session. `log_in` creates a PyMySQL connection on a connected socket."""

    def __init__(self, log_in: Callable[[socket.socket], Any], zone: tzinfo) -> None:
        self.is_spent = False
        self._log_in, self._zone = log_in, zone
        self._thread = Thread()
        self._connection: Any = None
        # A second handle, which the event loop shuts down to wake the thread.
        self._socket: socket.socket | None = None

    async def open(self, address: tuple[str, int], timeout_s: float) -> None:
        """Connect and log in. Raises OSError or pymysql.Error."""
        self._address = address
        try:
            async with asyncio.timeout(timeout_s):
                await self._thread.run(self._dial, timeout_s)
                await self._thread.run(self._enter)
        except BaseException:
            await self._end()
            raise

    async def run(self, calls: Sequence[Call]) -> None:
        await self._ask(self._run, calls)

    async def roll_back(self) -> None:
        await self._ask(self._connection.rollback)

    def is_alive(self) -> bool:
        """Return whether the socket is quiet. The server sends unsolicited data only when it disconnects."""
        assert self._socket is not None
        watched = select.poll()
        watched.register(self._socket, select.POLLIN)
        return not watched.poll(0)

    async def close(self) -> None:
        try:
            if self._thread.is_busy and self._connection is not None:
                await self._stop_at_server()
        finally:
            await self._end()

    async def _end(self) -> None:
        if self._thread.is_busy and self._socket is not None:
            with suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)
        await self._thread.end(self._leave)

    async def _stop_at_server(self) -> None:
        other = Session(self._log_in, self._zone)
        with suppress(OSError, pymysql.Error):
            await other.open(self._address, cancel_timeout_s)
            try:
                async with asyncio.timeout(cancel_timeout_s):
                    await other._thread.run(other._connection.query, f"kill {self._connection.thread_id():d}")
            finally:
                await other._end()

    async def _ask(self, function: Callable[..., None], *arguments: Any) -> None:
        try:
            await self._thread.run(function, *arguments)
        except pymysql.Error as error:
            kind, text = error.args[0], str(error.args[-1])
            if kind in _ENDED or not isinstance(kind, int):
                raise Lost(text) from error
            code = next((code for code, kinds in _CODES.items() if kind in kinds), "sql_failed")
            raise Refused(f"{text} (error {kind})", code) from error

    def _dial(self, timeout_s: float) -> None:
        made = self._socket = socket.create_connection(self._address, timeout_s)
        made.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        options = {"NODELAY": 1, "KEEPIDLE": 30, "KEEPINTVL": 10, "KEEPCNT": 3, "USER_TIMEOUT": 60_000}
        for name, value in options.items():  # Detect an unreachable server within a minute.
            if hasattr(socket, f"TCP_{name}"):
                made.setsockopt(socket.IPPROTO_TCP, getattr(socket, f"TCP_{name}"), value)

    def _enter(self) -> None:
        assert self._socket is not None
        self._connection = self._log_in(self._socket.dup())

    def _leave(self) -> None:
        if self._connection is not None:
            with suppress(pymysql.Error):
                self._connection.close()
        if self._socket is not None:
            self._socket.close()

    def _run(self, calls: Sequence[Call]) -> None:
        cursor = self._connection.cursor(SSCursor)
        try:
            for call in calls:
                cursor.execute(self._filled(call))
                _take(cursor, call)
                while cursor.nextset():
                    _take(cursor, call)
                if self._connection._result.warning_count:
                    self._check_conversions(call)
                call.answer.calls += 1
        finally:  # Prevent PyMySQL from reading the rest of an abandoned result, which can be huge.
            cursor.connection = None
            if self._connection._result is not None:
                self._connection._result.unbuffered_active = False

    def _check_conversions(self, call: Call) -> None:
        """Fail a statement in which the server has converted a value wrongly, such as any text to the number 0."""
        words = call.statement.words
        if words[0] == "show" or "ignore" in words[1:3]:
            return
        if any(code == _WRONG_CONVERSION for _, code, _ in self._connection.show_warnings()):
            raise pymysql.DataError(  # The server's message is omitted, because it quotes another row's value.
                _WRONG_CONVERSION,
                "a value does not fit the type that it is compared with or converted to, so the result may be wrong: "
                "compare a text column with a string, a numeric column with a number, and a date with a valid date",
            )

    def _filled(self, call: Call) -> str:
        before = iter(call.statement.texts)

        def place(name: str) -> str:
            value, text = call.values[name], next(before)
            if isinstance(value, list) and _BEHIND_IN.search(text):
                return f"({', '.join(map(self._literal, value)) or 'select null from dual where false'})"
            return self._literal(value)

        return call.statement.filled(place)

    def _literal(self, value: Any) -> str:
        if value is None or isinstance(value, int | float):
            return json_text(value)
        if isinstance(value, bytes):
            return f"_binary X'{value.hex()}'"
        if isinstance(value, datetime):
            value = str(value.astimezone(self._zone).replace(tzinfo=None))
        text = value if isinstance(value, str) else dump_json(value)
        if "\\" in text or "\0" in text:  # The meaning of a backslash depends on the SQL mode.
            return f"_utf8mb4 X'{text.encode().hex()}'"
        return "'" + text.replace("'", "''") + "'"


def _take(cursor: Any, call: Call) -> None:
    answer = call.answer
    if not cursor.description:
        answer.changed += cursor.rowcount
        answer.last_id = cursor.lastrowid or answer.last_id
        return
    answer.name_columns(column[0] for column in cursor.description)
    answer.unordered = {
        field.name
        for field in cursor._result.fields
        if field.type_code == FIELD_TYPE.FLOAT or field.flags & (FLAG.ENUM | FLAG.SET)
    }
    for row in cursor:
        answer.add(row, MYSQL)
        answer.changed += call.statement.words[0] in ("insert", "update", "delete", "replace")
