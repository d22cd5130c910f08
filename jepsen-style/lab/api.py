"""The HTTP client for workloads. It tries once, on one node, and separates definite failures from unknown outcomes."""

from __future__ import annotations

import json
import secrets
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any, Final

import aiohttp

from lab.record import Failed, Unknown

TIMEOUT_S: Final = 5.0
DEFINITE_503: Final = frozenset({"not_leader", "unavailable"})
"""Error codes that guarantee that the request had no effect. Other 5xx errors do not (docs/reference/api.md)."""


class ApiFailed(Failed):
    """The request definitely failed. `code` is the API's error code."""

    def __init__(self, status: int, code: str, detail: str) -> None:
        super().__init__(f"{status} {code}: {detail}")
        self.status = status
        self.code = code


class Api:
    """Calls nodes by their number, for one tenant."""

    def __init__(self, address: Callable[[int], str], token: Callable[[int], str], tenant: str) -> None:
        self.connect_s = 1.0  # a host that is cut off does not answer at all
        self._tenant = tenant
        self._address = address
        self._token = token
        self._session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0))
        # Otherwise aiohttp retries a PUT, and a refused connection would not prove that nothing was sent.
        self._session._retry_connection = False

    async def close(self) -> None:
        """Close all connections."""
        await self._session.close()

    async def call(
        self,
        node: int,
        method: str,
        path: str,
        body: Any = None,
        *,
        query: Mapping[str, str] | None = None,
        timeout_s: float = TIMEOUT_S,
        key: str = "",
        is_strong: bool = False,
        answer_headers: dict[str, str] | None = None,
    ) -> Any:
        """Return the parsed response. Raises `ApiFailed` if the call certainly had no effect, otherwise `Unknown`.

        `key` is the idempotency key. `answer_headers`, if given, receives the response headers with lowercase names.
        """
        headers = {"Authorization": f"Bearer {self._token(node)}", "X-Thaiyyal-Tenant": self._tenant}
        if method in ("PUT", "DELETE"):
            headers["Idempotency-Key"] = key or secrets.token_hex(12)
        if is_strong:
            headers["X-Thaiyyal-Consistency"] = "strong"
        if body is not None:
            headers["Content-Type"] = "application/json"
        timeout = aiohttp.ClientTimeout(total=timeout_s, sock_connect=self.connect_s)
        try:
            async with self._session.request(
                method,
                f"{self._address(node)}{path}",
                params=query,
                data=None if body is None else json.dumps(body),
                headers=headers,
                timeout=timeout,
            ) as response:
                if answer_headers is not None:
                    answer_headers |= {name.lower(): value for name, value in response.headers.items()}
                content = await response.read()
                answer = json.loads(content) if content else None
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
            raise ApiFailed(0, "unreachable", str(error)) from None
        except (aiohttp.ClientError, TimeoutError, OSError, ValueError) as error:
            raise Unknown(f"{type(error).__name__}: {error}") from None
        return _check_response(response.status, answer)

    async def stream(self, node: int, path: str, *, after: int) -> AsyncIterator[dict[str, Any]]:
        """Yield server-sent events after the id `after` until the node ends the stream. Raises `ApiFailed` or
        `Unknown`.
        """
        headers = {
            "Authorization": f"Bearer {self._token(node)}",
            "X-Thaiyyal-Tenant": self._tenant,
            "Last-Event-ID": str(after),
        }
        timeout = aiohttp.ClientTimeout(total=None, sock_connect=self.connect_s)
        try:
            async with self._session.get(
                f"{self._address(node)}{path}", headers=headers, timeout=timeout
            ) as response:
                if response.status >= 400:
                    _check_response(response.status, await response.json(content_type=None))
                async for line in response.content:
                    if line.startswith(b"event: problem"):
                        raise Unknown((await response.content.readline()).decode())
                    if line.startswith(b"data:"):
                        yield json.loads(line[5:])
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise Unknown(f"{type(error).__name__}: {error}") from None


def _check_response(status: int, answer: Any) -> Any:
    """Return the body of a successful response, or raise `ApiFailed` or `Unknown`."""
    if status < 400:
        return answer
    problem = answer if isinstance(answer, dict) else {}
    code, detail = problem.get("code", ""), problem.get("detail", "")
    if status in (500, 503) and code not in DEFINITE_503:
        raise Unknown(f"{status} {code}: {detail}")
    raise ApiFailed(status, code, detail)
