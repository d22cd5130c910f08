"""Connects to Redis, directly or through its sentinels."""

from __future__ import annotations

import time
from typing import Any, Final

from thaiyyal import Connection, ConnectionFailed, Secret, StepFailed
from thaiyyal_kit.keys import kept_s
from thaiyyal_kit.pools import Sessions
from thaiyyal_kit.sockets import Unanswered, dial, unreached
from thaiyyal_kit.tls import SAID, Tls, context
from thaiyyal_redis.session import Refused, Session
from thaiyyal_redis.values import pairs

# After this time, the sentinels are queried again, because an isolated former primary still responds.
primary_known_s: Final = 5.0


class Redis(Connection):
    """A Redis or Valkey server.

    Attributes:
        host: The host name or IP address of the server, or of a sentinel.
        port: The server's port.
        database: The number of the database.
        user: The user name, if the server uses ACLs.
        password: The user's password, or the server's password if there is no user.
        tls: `verify` checks the server's certificate, `unverified` only encrypts, and `off` disables TLS.
        ca: The CA certificate to trust, as PEM text. Defaults to the system's CAs.
        timeout_s: The timeout for connecting and for each response, in seconds.
        sentinel_service: The service name of the server in Sentinel. If it is set, `host` must be a sentinel.
        sentinels: Additional sentinels, each as `host:port`.
        sentinel_password: The password of the sentinels, if they have one.
        sessions_max: The maximum number of sessions for steps, per node. Additional steps wait.
        keys_prefix: The prefix of the Redis keys that store idempotency keys.
        keys_days: How many days idempotency keys are retained to detect a repeated write.
    """

    host: str
    port: int = 6379
    database: int = 0
    user: str = ""
    password: Secret = ""
    tls: Tls = "verify"
    ca: str = ""
    timeout_s: float = 10
    sentinel_service: str = ""
    sentinels: list[str] | None = None
    sentinel_password: Secret = ""
    sessions_max: int = 8
    keys_prefix: str = "thaiyyal:keys:"
    keys_days: int = 7

    async def open(self) -> None:
        self._tls, self.kept_s = context(self.tls, self.ca), kept_s(self.keys_days)
        self._sentinels = [(self.host, self.port), *map(_address, self.sentinels or ())]
        self.reading_commands: set[str] = set()
        self._sessions = Sessions(self.connect, self.sessions_max)
        await self._sessions.open()

    def addresses(self) -> list[tuple[str, int]]:
        """Return the addresses to check in advance. Sentinels are checked on use, as a stopped one may not resolve."""
        return [] if self.sentinel_service else [(self.host, self.port)]

    async def close(self) -> None:
        await self._sessions.close()

    async def test(self) -> str:
        about = pairs(await self.ask("HELLO"))
        return f"{about['server'].title()} {about['version']}, {SAID[self.tls]}"

    async def ask(self, *words: bytes | str | int) -> Any:
        session, is_clean = await self._sessions.take(), False
        try:
            answer = await session.ask(*words)
            is_clean = True
        except Refused as error:
            is_clean = not error.retryable
            raise
        except Unanswered:
            await self._sessions.drop_idle()
            raise
        finally:
            await self._sessions.give_back(session, is_clean=is_clean)
        return answer

    async def connect(self) -> Session:
        """Open a session with the server, or with the primary that the sentinels report. Raises ConnectionFailed."""
        host, port = await self._primary() if self.sentinel_service else (self.host, self.port)
        session, about = await self._log_in(host, port, self.user, "password")
        try:
            self._check(about, f"{host}:{port}")
            if self.database:
                await session.ask("SELECT", self.database)
        except BaseException as error:
            await session.close()
            if isinstance(error, Refused | Unanswered):
                raise ConnectionFailed(error.message, field="database", retryable=error.retryable) from error
            raise
        if self.sentinel_service:
            session.good_until = time.monotonic() + primary_known_s
        return session

    def _check(self, about: dict[str, Any], where: str) -> None:
        if about["mode"] == "sentinel":
            text = f"{where} is a sentinel: set sentinel_service to the server's service name"
            raise ConnectionFailed(text, field="sentinel_service", retryable=False)
        if about["mode"] == "cluster":
            text = f"{where} is part of a Redis Cluster: only single servers and sentinels are supported"
            raise ConnectionFailed(text, field="host", retryable=False)
        if self.sentinel_service and about["role"] != "master":
            raise ConnectionFailed(
                f"the sentinels name {where}, which is a replica: try again after the failover"
            )

    async def _primary(self) -> tuple[str, int]:
        failures = []
        for each in tuple(self._sentinels):
            try:
                found = await self._ask_sentinel(*each)
            except ConnectionFailed as error:
                failures.append(error)
            else:
                self._sentinels.sort(key=each.__ne__)  # Try this sentinel first next time.
                return found
        raise min(failures, key=lambda error: error.retryable)

    async def _ask_sentinel(self, host: str, port: int) -> tuple[str, int]:
        session, _ = await self._log_in(host, port, "", "sentinel_password")
        try:
            found = await session.ask("SENTINEL", "get-master-addr-by-name", self.sentinel_service)
        except StepFailed as error:
            text = f"{host}:{port} does not answer as a sentinel: {error.message}"
            raise ConnectionFailed(text, field="port", retryable=error.retryable) from error
        finally:
            await session.close()
        if not found:
            text = f"the sentinel at {host}:{port} knows no {self.sentinel_service}: SENTINEL MASTERS lists its names"
            raise ConnectionFailed(text, field="sentinel_service", retryable=False)
        return found[0].decode(), int(found[1])

    async def _log_in(self, host: str, port: int, user: str, field: str) -> tuple[Session, dict[str, Any]]:
        """Log in, and return the session and the HELLO response. `field` names the field that holds the password."""
        session, password = Session(self.timeout_s), getattr(self, field)
        try:
            await session.open(await dial(self, host, port, self.timeout_s), host, self._tls)
        except OSError as error:
            raise unreached(host, port, error, field="tls") from error
        try:
            login = ("AUTH", user or "default", password) if user or password else ()
            return session, pairs(await session.ask("HELLO", 2, *login))
        except BaseException as error:
            await session.close()
            if isinstance(error, Unanswered):
                raise unreached(host, port, error, field="port" if self._tls else "tls") from error
            if isinstance(error, Refused):
                raise _login_failure(error, f"{host}:{port}", field) from None
            raise


def _login_failure(error: Refused, where: str, field: str) -> ConnectionFailed:
    if error.kind in ("NOAUTH", "WRONGPASS"):
        why = "requires a password" if error.kind == "NOAUTH" else "rejected this user name or password"
        return ConnectionFailed(f"{where} {why}", field=field, retryable=False)
    if "unknown command" in error.message:  # The rest of this message would reveal the password.
        return ConnectionFailed(
            f"{where} is too old: Redis 7 or Valkey is needed", field="host", retryable=False
        )
    return ConnectionFailed(f"{where}: {error.message}")


def _address(text: str) -> tuple[str, int]:
    host, _, port = text.rpartition(":")
    if not host or not port.isdecimal():
        raise ConnectionFailed(
            f"{text!r} is not a host:port such as example.com:26379", field="sentinels", retryable=False
        )
    return host.strip("[]"), int(port)
