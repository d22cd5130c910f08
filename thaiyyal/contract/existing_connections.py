"""The parameter types through which a Python step uses a connection of the type `http`, or of an integration's type.

    @step_type(effect="read")
    async def open_orders(*, connection: PostgresConnection) -> list[int]:
        return [row["id"] for row in await connection.aquery("select id from orders where not paid")]

Each call runs an `http` step or a step of the integration, so the function needs neither a driver nor the credentials.
"""

from __future__ import annotations

import hashlib
import threading
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, ClassVar, Final, NamedTuple, Protocol, TypedDict, Unpack
lazy import asyncio
lazy from concurrent.futures import Future

from thaiyyal.contract.serialization import NotPlain, pack, unpack
from thaiyyal.step_types import NAME_PATTERN, StepFailed, StepTypeError

request_bytes_max: Final = 8 * 1024 * 1024
"""The size limit for the arguments of one call."""
concurrent_calls_max: Final = 32
"""The most async calls that one step has in progress. Further calls wait."""


class ConnectionCall(NamedTuple):
    """One call of a step type on a connection. `may_write` is whether the calling step is a write."""

    connection: str
    type: str
    step_type: str
    fields: dict[str, Any]
    idempotency_key: str
    may_write: bool
    attempt: int


class ConnectionCaller(Protocol):
    """The members of a step's context that a connection uses."""

    @property
    def step_id(self) -> str: ...

    @property
    def attempt(self) -> int: ...

    @property
    def idempotency_key(self) -> str: ...

    def call_connection(self, request: bytes) -> Future[bytes]:
        """Start a packed `ConnectionCall`. The future gets the packed result, or a `StepFailed`."""
        ...


class ExistingConnection:
    """A connection whose type an integration defines. It is valid until the step returns.

    A subclass names the type: `class Redis(ExistingConnection, type="redis")`. `name` is the connection's name.
    """

    type_name: ClassVar[str] = ""

    def __init_subclass__(cls, *, type: str = "") -> None:
        cls.type_name = type or cls.type_name
        if not NAME_PATTERN.match(cls.type_name) and not cls.__name__.startswith("_"):
            raise StepTypeError(
                f'name the connection type, as in `class {cls.__name__}(ExistingConnection, type="redis")`'
            )

    def __init__(self, name: str, caller: ConnectionCaller, *, may_write: bool) -> None:
        self.name: Final = name
        self._caller = caller
        self._may_write = may_write
        self._repeats: Counter[str] = Counter()
        self._failed: dict[str, list[str]] = {}
        self._lock = threading.Lock()
        self._turns = asyncio.Semaphore(concurrent_calls_max)

    def __repr__(self) -> str:
        return f"<connection {self.name} of type {self.type_name}>"

    def call(self, step_type: str, /, **fields: Any) -> Any:
        """Run a step of the integration on this connection, and return its result. Raises `StepFailed`."""
        if asyncio._get_running_loop() is not None:
            text = (
                "in an `async def` step, await the connection's async methods, such as `aquery` or `arequest`"
            )
            raise StepFailed(text, code="request_invalid", retryable=False)
        with self._request(step_type, fields) as request:
            return unpack(self._caller.call_connection(request).result())

    async def acall(self, step_type: str, /, **fields: Any) -> Any:
        """The async version of `call`."""
        with self._request(step_type, fields) as request:
            async with self._turns:
                response = asyncio.wrap_future(self._caller.call_connection(request))
                if response.done():  # Suspend even for a mock, so that a test notices a missing `await`.
                    await asyncio.sleep(0)
                return unpack(await response)

    @contextmanager
    def _request(self, step_type: str, fields: dict[str, Any]) -> Iterator[bytes]:
        """Pack a call. Its key depends on its arguments, because a retry may skip or reorder calls.

        Equal calls are numbered. If one fails, the next gets its number, because the failed one may have written.
        """
        caller, identity = self._caller, hashlib.sha256()
        try:
            packed = pack(fields)
        except NotPlain as error:
            text = f"{step_type}: the arguments cannot contain {error}"
            raise StepFailed(text, code="invalid_data", retryable=False) from None
        if len(packed) > request_bytes_max:
            text = f"{step_type}: the arguments have {len(packed)} bytes (limit: {request_bytes_max}); split them"
            raise StepFailed(text, code="invalid_data", retryable=False)
        plain = unpack(packed)  # The packed bytes have random placeholders.
        identity.update(repr([caller.idempotency_key, caller.step_id, step_type, _ordered(plain)]).encode())
        digest = identity.digest()[:20].hex()
        with self._lock:
            failed = self._failed.get(digest)
            self._repeats[digest] += not failed
            key = failed.pop() if failed else f"{digest}-{self._repeats[digest]}"
        call = ConnectionCall(
            self.name, self.type_name, step_type, plain, key, self._may_write, caller.attempt
        )
        try:
            yield pack(call)
        except BaseException as error:
            with self._lock:
                self._failed.setdefault(digest, []).append(key)
            if isinstance(error, StepFailed):
                raise _in_doubt(error) from error
            raise


def _ordered(value: Any) -> Any:
    """Return plain data in a form whose `repr` is complete, and independent of the order of keys."""
    if isinstance(value, dict):
        return {key: _ordered(value[key]) for key in sorted(value)}
    if isinstance(value, bytes):
        return hashlib.sha256(value).digest()
    return [*map(_ordered, value)] if isinstance(value, list) else value


def _in_doubt(error: StepFailed) -> StepFailed:
    """Copy an error without its `no_effect`, because the calling step may have written before this call."""
    return StepFailed(
        error.message, code=error.code, retryable=error.retryable, retry_after_s=error.retry_after_s
    )


class HttpOptions(TypedDict, total=False):
    """The optional parts of a request, which are fields of the `http` step. A `timeout` is like `"30s"`."""

    query: Mapping[str, Any]
    headers: Mapping[str, str]
    body: Any
    form: Mapping[str, Any]
    multipart: Mapping[str, Any]
    expected_statuses: Sequence[int | str]
    timeout: str


@dataclass(frozen=True, slots=True)
class HttpResult:
    """An HTTP response. The header names are in lower case, and `body` is parsed JSON, text or a `File`."""

    status: int
    headers: dict[str, str]
    body: Any


class HttpConnection(ExistingConnection, type="http"):
    """A connection of the built-in type `http`."""

    def request(self, method: str, url: str, **options: Unpack[HttpOptions]) -> HttpResult:
        """Send a request to a path below the base URL. An unexpected status raises `StepFailed`."""
        found = self.call("http", method=method, url=url, **options)
        return HttpResult(found["status"], found["headers"], found["body"])

    async def arequest(self, method: str, url: str, **options: Unpack[HttpOptions]) -> HttpResult:
        """The async version of `request`."""
        found = await self.acall("http", method=method, url=url, **options)
        return HttpResult(found["status"], found["headers"], found["body"])


class SqlResult(TypedDict):
    """The result of SQL statements, as the integration's `execute` step returns it."""

    count: int
    counts: list[int]
    rows: list[dict[str, Any]]
    last_id: int | None


_Row = Mapping[str, Any]


class _SqlConnection(ExistingConnection):
    def query(self, sql: str, parameters: _Row | None = None) -> list[dict[str, Any]]:
        """Run one read-only statement, with a `%(name)s` placeholder for each value, and return its rows."""
        return list(self.call(f"{self.type_name}.query", sql=sql, parameters=parameters or {})["rows"])

    async def aquery(self, sql: str, parameters: _Row | None = None) -> list[dict[str, Any]]:
        """The async version of `query`."""
        found = await self.acall(f"{self.type_name}.query", sql=sql, parameters=parameters or {})
        return list(found["rows"])

    def execute(
        self, sql: str, parameters: _Row | None = None, *, rows: Sequence[_Row] | None = None
    ) -> SqlResult:
        """Run statements in one transaction. A statement that uses the fields of `rows` runs once for each."""
        found: SqlResult = self.call(
            f"{self.type_name}.execute", sql=sql, parameters=parameters or {}, rows=rows
        )
        return found

    async def aexecute(
        self, sql: str, parameters: _Row | None = None, *, rows: Sequence[_Row] | None = None
    ) -> SqlResult:
        """The async version of `execute`."""
        found: SqlResult = await self.acall(
            f"{self.type_name}.execute", sql=sql, parameters=parameters or {}, rows=rows
        )
        return found


class PostgresConnection(_SqlConnection, type="postgres"):
    """A connection of the postgres integration."""


class MysqlConnection(_SqlConnection, type="mysql"):
    """A connection of the mysql integration."""


class SqliteConnection(_SqlConnection, type="sqlite"):
    """A connection of the sqlite integration."""
