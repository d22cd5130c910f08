"""Connects to PostgreSQL, and maps connection errors to the field that caused them."""

from __future__ import annotations

import asyncio
import math
import re
import ssl
import tempfile
from typing import Any, Final

import psycopg

from thaiyyal import Connection, ConnectionFailed, Secret, StepFailed
from thaiyyal_kit.sockets import unreached
from thaiyyal_kit.sql.sessions import Pool
from thaiyyal_kit.sql.writing import Writer
from thaiyyal_kit.tls import SAID, Tls, authorities, context, not_offered, not_trusted
from thaiyyal_kit.values import zone_named
from thaiyyal_postgres.dialect import APPLICATION_NAME, PostgresDialect
from thaiyyal_postgres.session import Session
from thaiyyal_postgres.values import adapters

_NO_FILE: Final = "/dev/null/none"
_FIXED: Final[dict[str, Any]] = {
    "application_name": APPLICATION_NAME,
    "client_encoding": "UTF8",
    # Detect an unreachable server within a minute.
    "keepalives_idle": 30,
    "keepalives_interval": 10,
    "keepalives_count": 3,
    "tcp_user_timeout": 60_000,
    # Without these, libpq would use the passwords, keys and Kerberos tickets of the operating system user.
    "passfile": _NO_FILE,
    "sslcert": _NO_FILE,
    "sslcrl": _NO_FILE,
    "gssencmode": "disable",
    "require_auth": "none,password,md5,scram-sha-256",
}
_FIELDS: Final = (  # libpq gives no SQLSTATE for a failed login
    (r"(?i)passwor|mot de passe|SASL authentication failed", "password"),
    (r"no encryption|SSL off", "tls"),
    (r'pg_hba|role "|no such user', "user"),
    (r'database "|no such database', "database"),
)


class Postgres(Connection):
    """A PostgreSQL database.

    Attributes:
        host: The server's host name or IP address.
        port: The server's port.
        database: The name of the database.
        user: The user name.
        password: The user's password.
        tls: `verify` checks the server's certificate, `unverified` only encrypts, and `off` disables TLS.
        ca: The CA certificate to trust, as PEM text. Defaults to the system's CAs.
        timeout_s: The connection timeout, in seconds.
        time_zone: The time zone of the session, and of timestamps without a time zone.
        sessions_max: The maximum number of sessions per node. Additional steps wait.
        keys_table: The table that stores idempotency keys. It is created on the first write.
        keys_days: How many days idempotency keys are retained to detect a repeated write.
    """

    host: str
    port: int = 5432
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
            if not getattr(self, name) or "\0" in getattr(self, name):
                raise ConnectionFailed(
                    f"{name} is empty, or has a NUL character", field=name, retryable=False
                )
        if "\0" in self.password:
            raise ConnectionFailed("password has a NUL character", field="password", retryable=False)
        if self.ca:
            context(self.tls, self.ca)
        self._adapters = adapters(zone_named(self.time_zone))
        self.pool = Pool(PostgresDialect(self.time_zone), self._connect, self.sessions_max)
        self.writer = Writer(self.pool, self.keys_table, self.keys_days)
        await self.pool.open()

    async def close(self) -> None:
        await self.pool.close()

    async def test(self) -> str:
        (row,) = await self.pool.ask("select current_setting('server_version') as version")
        return f"PostgreSQL {row['version'].split()[0]}, {SAID[self.tls]}"

    async def _connect(self) -> Session:
        if self.tls != "verify":
            return await self._dial("disable" if self.tls == "off" else "require", _NO_FILE)
        if not self.ca:  # The OpenSSL in psycopg's wheel cannot find the system's CA certificates.
            return await self._dial("verify-full", ssl.get_default_verify_paths().cafile or "system")
        with tempfile.NamedTemporaryFile("w", suffix=".pem") as file:
            file.write(authorities(self.ca))
            file.flush()
            return await self._dial("verify-full", file.name)

    async def _dial(self, mode: str, ca_file: str) -> Session:
        failures = []
        for address in await self.reach(self.host, self.port):
            try:
                connection = await psycopg.AsyncConnection.connect(
                    context=self._adapters,
                    host=self.host,
                    hostaddr=address,
                    port=self.port,
                    dbname=self.database,
                    user=self.user,
                    password=self.password,
                    sslmode=mode,
                    sslrootcert=ca_file,
                    connect_timeout=max(2, math.ceil(self.timeout_s)),
                    **_FIXED,
                )
            except psycopg.Error as error:
                failures.append(self._failure(error))
                if not failures[-1].retryable:
                    break
            else:
                return await self._set_up(Session(connection, self.pool.dialect))
        raise failures[-1]

    async def _set_up(self, session: Session) -> Session:
        """Check that the server accepts the settings, and that a connection pooler can reach the server."""
        try:
            async with asyncio.timeout(max(2, self.timeout_s)):
                await session.run([*map(self.pool.call, (*self.pool.dialect.begin_reading, "rollback"))])
        except BaseException as error:
            await session.close()
            if isinstance(error, StepFailed) and "TimeZone" in error.message:
                raise ConnectionFailed(error.message, field="time_zone", retryable=False) from error
            if isinstance(error, StepFailed | TimeoutError):
                raise unreached(self.host, self.port, error, field="host") from error
            raise
        return session

    def _failure(self, error: psycopg.Error) -> ConnectionFailed:
        said = re.sub(r"^.*?port \d+ failed: (FATAL: +)?", "", str(error).partition("\n")[0])
        if "does not support SSL" in said:
            return not_offered(self.host)
        if re.search("certificate verify|server certificate|root certificate", said):
            return not_trusted(self.host, said)
        for pattern, field in _FIELDS:
            if re.search(pattern, said) and "too many" not in said:
                return ConnectionFailed(f"PostgreSQL refuses the login: {said}", field=field, retryable=False)
        field = "port" if "refused" in said else "host" if "timeout" in said else ""
        return ConnectionFailed(f"{self.host}, port {self.port}: {said}", field=field)
