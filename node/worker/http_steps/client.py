"""The HTTP client that workers lend to steps: aiohttp, fenced by the address rules of `workflow.steps.url_rules`.

How a request cannot get where it must not:
- the URL is checked as it stands and as aiohttp will read its host, at every redirect again;
- names are resolved here, every address is checked, and one bad address refuses the name;
- the socket is made only for an address that passes, so a name that changes its mind gains nothing;
- connections are pooled per set of rules: a request never rides on a connection that laxer rules opened;
- where a tenant has rules about connections, its door is asked before each hop (`Admit`), and the request goes only to
  an address that the door has named, on a new connection or one of the pool.

Path and query go out as they were written, since a signature may cover them: `workflow.steps.uris`.
Behind a proxy, which connects by itself, the address that is asked for is checked as far as it can be told here.
Behind a wall all names lead to the door, which checks the addresses and takes the proxy itself.

No cookies, no `.netrc`; what may write is sent once. Error texts follow the original's
where they are its own.
"""

from __future__ import annotations

import asyncio
import errno
import os
import re
import socket
from collections.abc import Awaitable, Callable, Mapping
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult
from aiohttp.connector import Connection
from yarl import URL

from node.language.steps import uris
from node.language.steps.base import HttpFailed, HttpRequest, HttpResponse, Settings
from node.language.steps.url_rules import (
    UrlRefused,
    check_address,
    check_url,
    parse_address,
    refusal_without_secrets,
)
from node.language.v2.steps.http import READ_METHODS
from node.worker.connections.resolver import (
    AddressLookup,
    addresses_behind_proxy,
    addresses_of,
    check_addresses,
    lookup_addresses,
)
from node.worker.http_steps.content_codings import ContentDecoder
from node.worker.http_steps.proxies import NO_PROXIES, Proxies, basic_auth_header

connections_max: Final = 100  # open connections per set of rules; further requests wait for one
connections_per_host_max: Final = 100  # as the original's client
idle_s: Final = 90.0
header_bytes_max: Final = 64 * 1024  # one header line of an answer
headers_max: Final = 1024  # header lines of an answer; browsers take more than any server sends

_REDIRECTS: Final = frozenset((301, 302, 303, 307, 308))
_BECOMES_GET: Final = {301: ("POST",), 302: ("POST",), 303: ("POST", "PUT", "PATCH", "DELETE", "OPTIONS")}
"""What GET follows behind a redirect (RFC 9110, section 15.4); all else goes there as it is, with its body."""
_CROSS_ORIGIN_HEADERS: Final = frozenset(
    ("accept", "accept-language", "content-type", "idempotency-key", "traceparent", "tracestate")
)
"""What goes along to another host by a redirect; any other header may hold a secret meant for the first."""
_FRAMING_HEADERS: Final = frozenset(("content-length", "transfer-encoding", "trailer", "expect"))
"""What aiohttp says of the body itself: a wrong length would cut it off, or take bytes of the next request."""
_HEADERS: Final = {"User-Agent": "thaiyyal-node", "Accept-Encoding": "gzip"}
_PROXY_ADDRESS_RULES: Final = Settings(
    allow_localhost=True, allow_private_ips=True, allow_link_local=True, allow_cloud_metadata=True
)
"""The operator has named it, wherever it is; so too the door."""
_PLAIN_HOST: Final = re.compile(r"(?:[A-Za-z0-9._~-]+|\[[0-9A-Fa-f:.]+\])(?::[0-9]*)?")
"""Host and port that may stand in a header as they are; aiohttp writes the others."""
_READ_BYTES: Final = 64 * 1024

EgressCheck = Callable[[str, str, int], Awaitable[list[str] | None]]
"""(scheme, host, port) -> the addresses at which it may be reached; None: any that the settings allow. Raises
HttpFailed, UrlRefused, and OSError for a host that is not found."""


@dataclass(slots=True)
class _Admitted:
    """The addresses of the present hop, and whether a connection was made for it."""

    addresses: list[str]
    was_dialed: bool = False


_admitted: Final[ContextVar[_Admitted | None]] = ContextVar("admitted", default=None)
_current_exchange: Final[ContextVar[_Exchange]] = ContextVar("current_exchange")


class _Rules(NamedTuple):
    """What decides whether an address may be reached; the key of a pool."""

    allow_localhost: bool
    allow_private_ips: bool
    allow_link_local: bool
    allow_cloud_metadata: bool

    @classmethod
    def of(cls, settings: Settings) -> _Rules:
        return cls(*(getattr(settings, name) for name in cls._fields))


async def _lookup_in_sandbox(host: str, port: int) -> list[str]:
    loop = asyncio.get_running_loop()
    found = await loop.getaddrinfo(host, port, family=socket.AF_INET, type=socket.SOCK_STREAM)
    return [str(entry[4][0]) for entry in found]


class AiohttpClient:
    """Makes the requests of http steps; see HttpClient. Owns its connections: close() ends them.

    Belongs to the event loop of its first request.
    """

    def __init__(
        self,
        *,
        lookup: AddressLookup = lookup_addresses,
        ssl: Any = True,
        proxies: Proxies = NO_PROXIES,
        is_sandboxed: bool = False,
    ) -> None:
        self._lookup = _lookup_in_sandbox if is_sandboxed else lookup
        self._proxies = NO_PROXIES if is_sandboxed else proxies
        self._is_sandboxed = is_sandboxed
        self._ssl = ssl
        self._sessions: dict[_Rules, aiohttp.ClientSession] = {}
        self._closed = False

    async def __call__(self, request: HttpRequest, admit: EgressCheck | None = None) -> HttpResponse:
        """Make the request, follow its redirects, read its body. Raises HttpFailed when there is no answer."""
        exchange = _Exchange(request)
        token = _current_exchange.set(exchange)
        try:
            async with asyncio.timeout(request.timeout_s):
                return await self._exchange(exchange, admit)
        except HttpFailed as error:
            error.in_doubt = exchange.has_connected
            raise
        except TimeoutError:
            raise HttpFailed(exchange.timeout_text(), in_doubt=exchange.has_connected) from None
        except UrlRefused as error:
            raise HttpFailed(
                exchange.refusal_text(error), retryable=False, in_doubt=exchange.has_connected
            ) from None
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise HttpFailed(
                exchange.failure_text(_describe_failure(error)), in_doubt=exchange.has_connected
            ) from error
        finally:
            _current_exchange.reset(token)

    async def close(self) -> None:
        """Ends all connections. Requests under way fail; later ones are refused."""
        self._closed = True
        sessions, self._sessions = list(self._sessions.values()), {}
        for session in sessions:
            await session.close()

    async def _exchange(self, exchange: _Exchange, admit: EgressCheck | None) -> HttpResponse:
        while True:
            url = exchange.checked_url()
            host, port, settings = url.raw_host or "", url.port or 0, exchange.request.settings
            addresses = None if admit is None else await admit(url.scheme, host, port)
            proxy = self._proxies.for_host(url.scheme, host, port)
            if proxy and addresses is None:
                check_addresses(host, await addresses_behind_proxy(host, port, self._lookup), settings)
            is_proxied = bool(proxy) or self._is_sandboxed
            is_pinned = addresses is not None and not is_proxied and parse_address(host) is None
            _admitted.set(_Admitted(addresses or []) if is_pinned else None)
            session = self._session(_PROXY_ADDRESS_RULES if is_proxied else settings)
            async with session.request(
                exchange.method,
                url,
                headers=exchange.sent_headers(),
                data=exchange.body,
                allow_redirects=False,
                middlewares=() if exchange.method in READ_METHODS else (_send_without_retry,),
                **_proxy_arguments(proxy),
            ) as response:
                location = response.headers.get("Location", "")
                if response.status in _REDIRECTS and location:
                    exchange.redirect(response.status, location)
                    continue
                return await _read_response(exchange, response)

    def _session(self, settings: Settings) -> aiohttp.ClientSession:
        if self._closed:
            raise HttpFailed("HTTP request failed: the HTTP client of this process is closed")
        rules = _Rules.of(settings)
        session = self._sessions.get(rules)
        if session is None:
            session = self._sessions[rules] = self._new_session(Settings(**rules._asdict()))
        return session

    def _new_session(self, rules: Settings) -> aiohttp.ClientSession:
        connector = _Connector(
            limit=connections_max,
            limit_per_host=connections_per_host_max,
            keepalive_timeout=None if self._is_sandboxed else idle_s,
            force_close=self._is_sandboxed,  # there a connection ends with its attempt, under any other that has it
            use_dns_cache=False,
            resolver=_CheckedResolver(rules, self._lookup),
            socket_factory=lambda info: _checked_socket(info, rules),
            ssl=self._ssl,
        )
        return aiohttp.ClientSession(
            connector=connector,
            cookie_jar=aiohttp.DummyCookieJar(),
            headers=_HEADERS,
            skip_auto_headers=("Accept", "Content-Type"),
            timeout=aiohttp.ClientTimeout(),  # the deadline covers redirects and body, so it is not aiohttp's
            trust_env=False,
            auto_decompress=False,
            max_headers=headers_max,
            max_line_size=header_bytes_max,
            max_field_size=header_bytes_max,
        )


def _proxy_arguments(proxy: str) -> dict[str, Any]:
    """Further arguments of a request."""
    if not proxy:
        return {}
    url = URL(proxy)
    login = (
        {"Authorization": basic_auth_header(url.raw_user, url.raw_password or "")} if url.raw_user else None
    )
    return {"proxy": url.origin(), "proxy_headers": login}


class _Exchange:
    """Where one request stands: its next hop, and how its failures are worded."""

    def __init__(self, request: HttpRequest) -> None:
        self.request = request
        self.method = request.method
        self.headers: dict[str, str] = dict(request.headers)
        self.body = request.body
        self.url = request.url
        self._shown_url = request.url  # for error texts: a redirect's as the server wrote it
        self._origin: tuple[str, str | None, int | None] | None = None  # scheme, host, port
        self.redirects = 0
        self.has_connected = (
            False  # Nothing is sent before a connection is ready, including its TLS handshake.
        )
        self._has_head = False

    def checked_url(self) -> URL:
        """The URL of the next hop, without the credentials in it. Raises UrlRefused."""
        check_url(self.url, self.request.settings)
        parts = uris.split(self.url)
        # without the user: yarl's errors repeat what they are about
        _, _, host = (parts.authority or "").rpartition("@")
        try:
            origin = URL(f"{parts.scheme}://{host}/")
        except ValueError as error:
            raise UrlRefused(f"invalid URL: {error}") from None
        # aiohttp connects to what it reads there, which Unicode rules may have made another host
        check_url(f"{origin.scheme}://{_bracketed(origin.raw_host or '')}/", self.request.settings)
        origin_key = (origin.scheme, origin.raw_host, origin.port)
        if self._origin not in (None, origin_key):
            self.headers = {
                name: value for name, value in self.headers.items() if name.lower() in _CROSS_ORIGIN_HEADERS
            }
        self._origin = origin_key
        # all as one path: a query that is empty would lose its `?`
        return origin.with_path(uris.request_target(self.url, strict=self.request.strict), encoded=True)

    def sent_headers(self) -> dict[str, str]:
        """With the host as the URL writes it, and the credentials that stand before it unless there are others."""
        headers = {
            name: value for name, value in self.headers.items() if name.lower() not in _FRAMING_HEADERS
        }
        given = {name.lower() for name in headers}
        user, at, host = (uris.split(self.url).authority or "").rpartition("@")
        if "host" not in given and _PLAIN_HOST.fullmatch(host):
            headers["Host"] = host.removesuffix(":")
        if at and "authorization" not in given:
            name, _, password = user.partition(":")
            headers["Authorization"] = basic_auth_header(name, password)
        return headers

    def redirect(self, status: int, location: str) -> None:
        """Turns to the URL of a redirect. Raises HttpFailed after too many."""
        self.redirects += 1
        self._shown_url = location
        if self.redirects >= self.request.redirects_max:
            text = f"too many redirects (max {self.request.redirects_max})"
            raise HttpFailed(self.failure_text(text), retryable=False)
        self.url = uris.resolve(self.url, uris.escape_lone_percents(location))
        if self.method in _BECOMES_GET.get(status, ()):
            self.method, self.body = "GET", None
            self.headers = {
                name: value for name, value in self.headers.items() if not name.lower().startswith("content-")
            }

    def head_received(self) -> None:
        """From here on a timeout concerns the body."""
        self._has_head = True

    def timeout_text(self) -> str:
        if self._has_head:
            return (
                "failed to read response body: context deadline exceeded "
                "(Client.Timeout or context cancellation while reading body)"
            )
        return self.failure_text("context deadline exceeded (Client.Timeout exceeded while awaiting headers)")

    def refusal_text(self, error: UrlRefused) -> str:
        problem = refusal_without_secrets(error, self.url) if self.request.strict else str(error)
        if self.redirects:
            return self.failure_text(f"redirect URL validation failed: {problem}")
        return f"URL validation failed: {problem}"

    def failure_text(self, problem: str) -> str:
        if self._has_head:
            return f"failed to read response body: {problem}"
        shown = uris.redact_url(self._shown_url, strict=self.request.strict)
        return f'HTTP request failed: {self.method.capitalize()} "{shown}": {problem}'


async def _send_without_retry(
    request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """aiohttp sends PUT and DELETE again by itself when the connection breaks, but not after this error. The server may
    have acted by then: whether a write goes again is for its policy to say."""
    try:
        return await send(request)
    except aiohttp.ClientConnectorError:
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        raise aiohttp.ClientConnectionError(_describe_failure(error)) from error


async def _read_response(exchange: _Exchange, response: aiohttp.ClientResponse) -> HttpResponse:
    exchange.head_received()
    limit = exchange.request.response_bytes_max
    decoder = ContentDecoder(", ".join(response.headers.getall("Content-Encoding", ())))
    body = bytearray()
    async for chunk in response.content.iter_chunked(_READ_BYTES):
        body += decoder.feed(chunk, limit - len(body))
        if len(body) > limit:
            raise HttpFailed(f"response too large (exceeds {limit} bytes limit)", retryable=False)
    decoder.end()
    cookies = tuple(map(_replace_invalid_utf8, response.headers.getall("Set-Cookie", ())))
    version = response.version
    return HttpResponse(
        response.status,
        _header_map(response.headers),
        bytes(body),
        cookies,
        exchange.method,
        exchange.url,
        exchange.redirects,
        f"{version.major}.{version.minor}" if version is not None else "",
    )


def _header_map(headers: Mapping[str, str]) -> dict[str, str]:
    merged: dict[str, str] = {}
    for name, value in headers.items():
        key, text = name.lower(), _replace_invalid_utf8(value)
        merged[key] = f"{merged[key]}, {text}" if key in merged else text
    return merged


def _replace_invalid_utf8(value: str) -> str:
    """Without bytes that are no UTF-8: they are halves of characters, which no value may hold."""
    return value if value.isascii() else value.encode("utf-8", "surrogateescape").decode("utf-8", "replace")


class _Connector(aiohttp.TCPConnector):
    """Its pool knows names. A connection in it may be another tenant's, from when the name led elsewhere."""

    async def connect(self, *arguments: Any, **named: Any) -> Connection:
        while True:
            connection = await super().connect(*arguments, **named)
            admitted, transport = _admitted.get(), connection.transport
            if admitted is None or admitted.was_dialed:
                break
            peer = transport.get_extra_info("peername") if transport is not None else None
            if peer and peer[0] in admitted.addresses:
                break
            connection.close()
        _current_exchange.get().has_connected = True
        return connection


class _CheckedResolver(AbstractResolver):
    """Resolves names to addresses that all passed the rules, or raises UrlRefused."""

    def __init__(self, rules: Settings, lookup: AddressLookup) -> None:
        self._rules = rules
        self._lookup = lookup

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_UNSPEC
    ) -> list[ResolveResult]:
        if admitted := _admitted.get():
            addresses, admitted.was_dialed = admitted.addresses, True
        else:
            addresses = await addresses_of(host, port, self._lookup)
        check_addresses(host, addresses, self._rules)
        return [
            ResolveResult(
                hostname=host,
                host=address,
                port=port,
                family=socket.AF_INET6 if ":" in address else socket.AF_INET,
                proto=socket.IPPROTO_TCP,
                flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV,
            )
            for address in addresses
        ]

    async def close(self) -> None:
        """Holds nothing."""


def _checked_socket(info: Any, rules: Settings) -> socket.socket:
    """A socket for an address that passes the rules: the last gate, for literal addresses too."""
    family, kind, protocol, _name, sockaddr = info
    try:
        check_address(str(sockaddr[0]), str(sockaddr[0]), rules)
    except UrlRefused as error:
        raise PermissionError(errno.EACCES, str(error)) from None
    return socket.socket(family, kind, protocol)


def _bracketed(host: str) -> str:
    return f"[{host}]" if ":" in host else host


def _describe_failure(error: Exception) -> str:
    """The cause in the words of the original's network library, where it has them."""
    if isinstance(error, aiohttp.ClientHttpProxyError):
        return f"the proxy answered {error.status} {error.message[:200]}"
    if isinstance(error, aiohttp.ClientConnectorDNSError):
        return f"dial tcp: lookup {error.host}: no such host"
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return f"tls: failed to verify certificate: {error.certificate_error}"
    if isinstance(error, aiohttp.ClientConnectorError):
        why = error.os_error
        text = os.strerror(why.errno).lower() if why.errno and why.errno > 0 else str(why)
        what = "the proxy: " if isinstance(error, aiohttp.ClientProxyConnectionError) else ""
        return f"{what}dial tcp {_bracketed(error.host)}:{error.port}: connect: {text}"
    if isinstance(error, aiohttp.ServerDisconnectedError):
        return "EOF"
    if isinstance(error, aiohttp.ClientPayloadError):
        return "unexpected EOF"
    if isinstance(error, aiohttp.ClientResponseError):
        return f"malformed HTTP response: {' '.join(error.message.split())[:200].rstrip(' ^')}"
    return str(error) or type(error).__name__
