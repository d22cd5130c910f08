"""The HTTP client for steps: aiohttp, restricted by the address rules of `node.language.steps.url_rules`.

These measures keep a request from reaching a forbidden address:
- The URL is checked both as written and as aiohttp will parse its host, and again at every redirect.
- Host names are resolved here. If any of a name's addresses is forbidden, the name is refused.
- A socket is created only for an allowed address, so DNS rebinding has no effect.
- Connections are pooled per set of rules, so a request never reuses one that was opened under laxer rules.
- If the tenant has an egress policy, the access broker is consulted before each hop (`EgressCheck`). The request goes
  only to an address that the broker returned, whether the connection is new or pooled.

The path and query are sent as written, because a signature may cover them (`node.language.steps.uris`). An HTTP proxy
makes its own connections, so the target address is checked only as far as it can be determined here. In a sandbox, all
names resolve to the egress proxy, which checks the addresses and applies the HTTP proxy.

Cookies and `.netrc` are not used. A request that may write is sent only once. Error messages match those that the
original implementation defines.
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
    with_node_option,
)
from node.language.v2.steps.http import READ_METHODS, redirect_drops_write
from node.worker.connections.resolver import (
    AddressLookup,
    addresses_behind_proxy,
    addresses_of,
    check_addresses,
    lookup_addresses,
)
from node.worker.http_steps.content_codings import ContentDecoder
from node.worker.http_steps.proxies import NO_PROXIES, Proxies, basic_auth_header
from thaiyyal._tls import system_context

connections_max: Final = 100  # open connections per set of rules; further requests wait for one
connections_per_host_max: Final = 100  # as in the original implementation
idle_s: Final = 90.0
header_bytes_max: Final = 64 * 1024  # per header line of a response
headers_max: Final = 1024  # Header lines per response. Browsers also accept more than any server sends.

_REDIRECTS: Final = frozenset((301, 302, 303, 307, 308))
_CROSS_ORIGIN_HEADERS: Final = frozenset(
    ("accept", "accept-language", "content-type", "idempotency-key", "traceparent", "tracestate")
)
"""The headers that follow a redirect to another host. Any other may hold a secret for the first host."""
_FRAMING_HEADERS: Final = frozenset(("content-length", "transfer-encoding", "trailer", "expect"))
"""The headers that only aiohttp may set. A wrong length would cut the body or consume the next request."""
_HEADERS: Final = {"User-Agent": "thaiyyal-node", "Accept-Encoding": "gzip"}
_PROXY_ADDRESS_RULES: Final = Settings(
    allow_localhost=True, allow_private_ips=True, allow_link_local=True, allow_cloud_metadata=True
)
"""Rules that allow any address, because the operator's HTTP proxy and the egress proxy are trusted."""
_PLAIN_HOST: Final = re.compile(r"(?:[A-Za-z0-9._~-]+|\[[0-9A-Fa-f:.]+\])(?::[0-9]*)?")
"""Matches a host and port that can be used verbatim as the Host header. aiohttp encodes the others."""
_READ_BYTES: Final = 64 * 1024

EgressCheck = Callable[[str, str, int], Awaitable[list[str] | None]]
"""A function (scheme, host, port) that returns the IP addresses that a request may connect to.

None means any address that the settings allow. Raises `HttpFailed`, `UrlRefused`, or `OSError` for an unknown host.
"""


@dataclass(slots=True)
class _Admitted:
    """The allowed addresses of the current hop, and whether a new connection was opened for it."""

    addresses: list[str]
    was_dialed: bool = False


_admitted: Final[ContextVar[_Admitted | None]] = ContextVar("admitted", default=None)
_current_exchange: Final[ContextVar[_Exchange]] = ContextVar("current_exchange")


class _Rules(NamedTuple):
    """The settings that decide whether an address is allowed. Used as the key of a connection pool."""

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
    """Implements `HttpClient` for `http` steps. Call `close` to release its connections.

    The client is bound to the event loop of its first request.
    """

    def __init__(
        self,
        *,
        lookup: AddressLookup = lookup_addresses,
        ssl: Any = None,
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
        """Send the request, follow redirects, and read the body. Raises `HttpFailed` if there is no response."""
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
        """Close all connections. Running requests fail, and later ones are refused."""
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
            has_tls = url.scheme == "https" or (proxy or "").lower().startswith("https:")
            async with session.request(
                exchange.method,
                url,
                headers=exchange.sent_headers(),
                data=exchange.body,
                allow_redirects=False,
                ssl=(self._ssl or system_context()) if has_tls else True,
                middlewares=() if exchange.method in READ_METHODS else (_send_without_retry,),
                **_proxy_arguments(proxy),
            ) as response:
                location = response.headers.get("Location", "")
                if (
                    response.status in _REDIRECTS
                    and location
                    and exchange.redirect(response.status, location)
                ):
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
            # In a sandbox, a connection is closed when its attempt ends, even if another attempt is using it.
            force_close=self._is_sandboxed,
            use_dns_cache=False,
            resolver=_CheckedResolver(rules, self._lookup),
            socket_factory=lambda info: _checked_socket(info, rules),
        )
        return aiohttp.ClientSession(
            connector=connector,
            cookie_jar=aiohttp.DummyCookieJar(),
            headers=_HEADERS,
            skip_auto_headers=("Accept", "Content-Type"),
            # Our own deadline applies instead, because it must cover redirects and the body.
            timeout=aiohttp.ClientTimeout(),
            trust_env=False,
            auto_decompress=False,
            max_headers=headers_max,
            max_line_size=header_bytes_max,
            max_field_size=header_bytes_max,
        )


def _proxy_arguments(proxy: str) -> dict[str, Any]:
    """Return the aiohttp arguments that send a request through `proxy`."""
    if not proxy:
        return {}
    url = URL(proxy)
    login = (
        {"Authorization": basic_auth_header(url.raw_user, url.raw_password or "")} if url.raw_user else None
    )
    return {"proxy": url.origin(), "proxy_headers": login}


class _Exchange:
    """Tracks one request across its redirects, and formats its error messages."""

    def __init__(self, request: HttpRequest) -> None:
        self.request = request
        self.method = request.method
        self.headers: dict[str, str] = dict(request.headers)
        self.body = request.body
        self.url = request.url
        # For error messages. After a redirect, this is the location as the server wrote it.
        self._shown_url = request.url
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
        # Strip the credentials, because yarl's errors include their input.
        _, _, host = (parts.authority or "").rpartition("@")
        try:
            origin = URL(f"{parts.scheme}://{host}/")
        except ValueError as error:
            raise UrlRefused(f"invalid URL: {error}") from None
        # Check the host that aiohttp will connect to, which Unicode normalization may have changed.
        check_url(f"{origin.scheme}://{_bracketed(origin.raw_host or '')}/", self.request.settings)
        origin_key = (origin.scheme, origin.raw_host, origin.port)
        if self._origin not in (None, origin_key):
            is_upgrade = (self._origin, origin_key) == (
                ("http", origin.raw_host, 80),
                ("https", origin.raw_host, 443),
            )
            if self.body and self.request.has_secret_body and not is_upgrade:
                raise UrlRefused(
                    "the body contains a secret, so it is not sent to another host or port; if you trust the new "
                    "URL, set url to it"
                )
            self.headers = {
                name: value for name, value in self.headers.items() if name.lower() in _CROSS_ORIGIN_HEADERS
            }
        self._origin = origin_key
        # Pass the whole target as the path, because an empty query would otherwise lose its `?`.
        return origin.with_path(uris.request_target(self.url, strict=self.request.strict), encoded=True)

    def sent_headers(self) -> dict[str, str]:
        """Return the headers to send. Host and Authorization default to the values in the URL."""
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

    def redirect(self, status: int, location: str) -> bool:
        """Advance to the target of a redirect, or return False if the request would lose its method and body.

        Raises `HttpFailed` after too many redirects.
        """
        if self.redirects + 1 >= self.request.redirects_max:
            self._shown_url = location
            text = f"too many redirects (max {self.request.redirects_max})"
            raise HttpFailed(self.failure_text(text), retryable=False)
        if redirect_drops_write(self.method, status):
            return False
        self.redirects += 1
        self._shown_url = location
        self.url = uris.resolve(self.url, uris.escape_lone_percents(location))
        if status == 303 and self.method not in ("GET", "HEAD"):
            self.method, self.body = "GET", None
            self.headers = {
                name: value for name, value in self.headers.items() if not name.lower().startswith("content-")
            }
        return True

    def head_received(self) -> None:
        """Record that the headers have arrived, so that later failures are attributed to the body."""
        self._has_head = True

    def timeout_text(self) -> str:
        if self._has_head:
            return (
                "failed to read response body: context deadline exceeded "
                "(Client.Timeout or context cancellation while reading body)"
            )
        return self.failure_text("context deadline exceeded (Client.Timeout exceeded while awaiting headers)")

    def refusal_text(self, error: UrlRefused) -> str:
        problem = str(error)
        if self.request.strict:
            problem = with_node_option(refusal_without_secrets(error, self.url))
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
    """Send a request, and prevent aiohttp from retrying it.

    aiohttp resends PUT and DELETE when the connection breaks, but not after the error that is raised here. The server
    may already have acted, so only the step's policy may decide to repeat a write.
    """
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
    """Replace bytes that are not valid UTF-8. They decode to lone surrogates, which values must not contain."""
    return value if value.isascii() else value.encode("utf-8", "surrogateescape").decode("utf-8", "replace")


class _Connector(aiohttp.TCPConnector):
    """A connector that discards pooled connections to addresses that the current hop may not use.

    The pool is keyed by host name. Another tenant may have opened a connection when the name resolved differently.
    """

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
        """Do nothing, because the resolver has no resources."""


def _checked_socket(info: Any, rules: Settings) -> socket.socket:
    """Create a socket if the address is allowed. This last check also covers literal IP addresses."""
    family, kind, protocol, _name, sockaddr = info
    try:
        check_address(str(sockaddr[0]), str(sockaddr[0]), rules)
    except UrlRefused as error:
        raise PermissionError(errno.EACCES, str(error)) from None
    return socket.socket(family, kind, protocol)


def _bracketed(host: str) -> str:
    return f"[{host}]" if ":" in host else host


def _describe_failure(error: Exception) -> str:
    """Describe an error, in the words of the original implementation's network library where possible."""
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
