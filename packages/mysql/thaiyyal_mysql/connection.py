"""Connects to MySQL or MariaDB, and maps connection errors to the field that caused them."""

from __future__ import annotations

import socket
import ssl
from typing import Any, Final

import pymysql
from pymysql.constants import CLIENT, CR

from thaiyyal import Connection, ConnectionFailed, Secret
from thaiyyal_kit.bounds import result_bytes_max
from thaiyyal_kit.sql.sessions import Pool
from thaiyyal_kit.tls import SAID, Tls, context, not_offered, not_trusted
from thaiyyal_kit.values import zone_named
from thaiyyal_mysql.dialect import MYSQL
from thaiyyal_mysql.session import Session, readers
from thaiyyal_mysql.writer import MysqlWriter

_NOTHING_CUT: Final = (
    "sql_mode = concat_ws(',', nullif(@@sql_mode, ''), 'STRICT_TRANS_TABLES'), "
    f"group_concat_max_len = {2 * result_bytes_max}, sql_select_limit = {2**64 - 1}"
)
_FIELDS: Final = {
    1044: "database",
    1045: "password",
    1049: "database",
    1130: "user",
    1298: "time_zone",
    1698: "password",
    3159: "tls",
}


class Mysql(Connection):
    """A MySQL or MariaDB database.

    Attributes:
        host: The server's host name or IP address.
        port: The server's port.
        database: The name of the database.
        user: The user name.
        password: The user's password.
        tls: `verify` checks the server's certificate, `unverified` only encrypts, and `off` disables TLS.
        ca: The CA certificate to trust, as PEM text. Defaults to the system's CAs.
        timeout_s: The connection timeout, in seconds.
        time_zone: The time zone of the session and of DATETIME values. Except for UTC, the server needs time zone
            tables.
        sessions_max: The maximum number of sessions per node. Additional steps wait.
        keys_table: The table that stores idempotency keys. It is created on the first write.
        keys_days: How many days idempotency keys are retained to detect a repeated write.
    """

    host: str
    port: int = 3306
    database: str
    user: str
    password: Secret = ""
    tls: Tls = "verify"
    ca: str = ""
    timeout_s: float = 10
    time_zone: str = "UTC"
    sessions_max: int = 8
    keys_table: str = "thaiyyal_keys"
    keys_days: int = 30

    async def open(self) -> None:
        for name in ("host", "database", "user"):
            if not getattr(self, name):
                raise ConnectionFailed(f"{name} is empty", field=name, retryable=False)
        self._tls, self._zone = context(self.tls, self.ca), zone_named(self.time_zone)
        self.pool = Pool(MYSQL, self._connect, self.sessions_max)
        self.writer = MysqlWriter(self.pool, self.keys_table, self.keys_days)
        await self.pool.open()

    async def close(self) -> None:
        await self.pool.close()

    async def test(self) -> str:
        (row,) = await self.pool.ask("select version() as version")
        number, _, rest = row["version"].partition("-")
        return f"{'MariaDB' if 'MariaDB' in rest else 'MySQL'} {number}, {SAID[self.tls]}"

    async def _connect(self) -> Session:
        failures = []
        for address in await self.reach(self.host, self.port):
            session = Session(self._log_in, self._zone)
            try:
                await session.open((address, self.port), max(self.timeout_s, 0.1))
            except (OSError, pymysql.Error) as error:
                failures.append(self._failure(getattr(error, "original_exception", error)))
                if not failures[-1].retryable:
                    break
            else:
                return session
        raise failures[-1]

    def _log_in(self, dialled: socket.socket) -> Any:
        zone = "+00:00" if self.time_zone == "UTC" else self.time_zone
        connection = pymysql.Connection(
            host=self.host,
            database=self.database,
            user=self.user,
            password=self.password.encode(),
            ssl=self._tls,
            ssl_disabled=self._tls is None,
            charset="utf8mb4",
            conv=readers(self._zone),
            autocommit=True,
            client_flag=CLIENT.FOUND_ROWS,  # UPDATE counts matched rows, as in other databases.
            # Without the timeout, a disconnected node would hold its key's lock and block the next attempt.
            init_command=f"set time_zone = '{zone}', wait_timeout = 60, {_NOTHING_CUT}",
            program_name="thaiyyal",
            defer_connect=True,
        )
        connection.connect(dialled)
        return connection

    def _failure(self, error: Exception) -> ConnectionFailed:
        if isinstance(error, ssl.SSLCertVerificationError):
            return not_trusted(self.host, error.verify_message)
        where = f"{self.host}, port {self.port}"
        if isinstance(error, TimeoutError):
            return ConnectionFailed(
                f"{where}: no response from MySQL within {self.timeout_s:g} s", field="host"
            )
        kind, said = error.args[0], error.args[-1]
        if kind == CR.CR_SSL_CONNECTION_ERROR:
            return not_offered(self.host)
        if kind in _FIELDS:
            return ConnectionFailed(
                f"the server refuses the login: {said}", field=_FIELDS[kind], retryable=False
            )
        return ConnectionFailed(f"{where}: {said}", field="port" * isinstance(error, ConnectionRefusedError))
